"""The timeout of a write grows only when the API server needs it, and only as far as the Lease covers it."""

import pytest

from berth_server.kube.write_timeout import MEMORY_SECONDS, WriteTimeout
from testkit.fakes.clock import FakeClock

TIMED_OUT = (5, 5.0, True)


@pytest.mark.parametrize(
    ("responses", "covered", "want_seconds"),
    [
        pytest.param([(5, 0.01, False)], 29, 5, id="a quick write"),
        pytest.param([(5, 0.01, True)], 29, 5, id="a quick 500"),
        pytest.param([(5, 12.0, False)], 29, 5, id="the process was paused"),
        pytest.param([TIMED_OUT], 29, 34, id="the API server ran out of time"),
        pytest.param([TIMED_OUT], 0, 5, id="the Lease is not longer yet"),
        pytest.param([TIMED_OUT], 11, 16, id="the Lease covers a part"),
        pytest.param([TIMED_OUT, (34, 0.01, False)], 29, 34, id="another tenant's quick write"),
        pytest.param([TIMED_OUT, (34, 10.1, False), (34, 0.01, False)], 29, 16, id="a webhook of 10 s"),
        pytest.param([TIMED_OUT, (34, 30.1, False), (34, 0.01, False)], 29, 34, id="a webhook of 30 s"),
        pytest.param([TIMED_OUT, (34, 0.01, False), (34, 0.01, False)], 29, 5, id="the webhook is repaired"),
    ],
)
def test_the_next_timeout(responses, covered, want_seconds):
    """Each response is (timeout, duration, whether it is a 5xx). They are half the memory apart."""
    clock = FakeClock()
    timeout = WriteTimeout(clock.monotonic)
    timeout.covered = lambda: covered
    for given, took, failed in responses:
        clock.advance(MEMORY_SECONDS / 2)
        timeout.answered(given, took, failed=failed)
    assert timeout.seconds() == want_seconds


def test_a_timeout_counts_as_a_failure_only_if_no_more_time_can_be_had():
    timeout = WriteTimeout(FakeClock().monotonic)
    assert [timeout.answered(given, given, failed=True) for given in (5, 16, 34)] == [True, True, False]
