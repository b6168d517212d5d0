"""Backoff between the informer's list and watch requests."""

import pytest

from berth_server.kube.informer.backoff import CAP_SECONDS, HEALTHY_SECONDS, RequestBackoff

NOW = 500.0


@pytest.mark.parametrize(
    ("failures", "chance", "want"),
    [
        pytest.param(1, 0.0, 0.1, id="first, least"),
        pytest.param(1, 1.0, 0.2, id="first, most"),
        pytest.param(2, 1.0, 0.4, id="second"),
        pytest.param(5, 1.0, 3.2, id="fifth"),
        pytest.param(7, 1.0, CAP_SECONDS, id="cap"),
        pytest.param(5000, 1.0, CAP_SECONDS, id="many"),
        pytest.param(5000, 0.0, CAP_SECONDS / 2, id="many, least"),
    ],
)
def test_failures_in_a_row(failures: int, chance: float, want: float) -> None:
    """The delay doubles up to 10 s, and jitter picks a value between half and all of it."""
    reconnect = RequestBackoff()
    for _ in range(failures):
        reconnect.record_failure(NOW, chance=chance)
    assert reconnect.seconds_left(NOW) == pytest.approx(want)


def test_the_wait_passes() -> None:
    """The delay is measured from the time of the failure."""
    reconnect = RequestBackoff()
    reconnect.record_failure(NOW, chance=1.0)
    assert reconnect.seconds_left(NOW + 0.15) == pytest.approx(0.05)
    assert reconnect.seconds_left(NOW + 1) == 0


def test_the_server_is_given_the_time_that_it_asks_for() -> None:
    """Retry-After is a lower bound."""
    reconnect = RequestBackoff()
    reconnect.record_failure(NOW, chance=0.0, retry_after=7.0)
    assert reconnect.seconds_left(NOW) == 7.0


def test_a_watch_that_lived_ends_the_row() -> None:
    """A watch that stayed healthy resets the backoff."""
    reconnect = RequestBackoff()
    for _ in range(6):
        reconnect.record_failure(NOW, chance=1.0)
    reconnect.record_failure(NOW, chance=1.0, lived=HEALTHY_SECONDS)
    assert reconnect.seconds_left(NOW) == pytest.approx(0.2)


def test_an_orderly_end_waits_for_nothing() -> None:
    """The API server routinely closes watches, so a clean close resets the backoff."""
    reconnect = RequestBackoff()
    reconnect.record_failure(NOW, chance=1.0)
    reconnect.record_closed_watch(NOW + 30, chance=1.0, lived=30.0)
    assert reconnect.seconds_left(NOW + 30) == 0
    assert reconnect.failures == 0


def test_watches_that_end_at_once_do_not_spin() -> None:
    """A clean close right after the start counts as a failure."""
    reconnect = RequestBackoff()
    for _ in range(3):
        reconnect.record_closed_watch(NOW, chance=1.0, lived=0.1)
    assert reconnect.seconds_left(NOW) == pytest.approx(0.8)


def test_a_list_between_failing_watches_does_not_make_them_spin() -> None:
    """If lists succeed but every watch fails, the backoff still grows."""
    reconnect, waits = RequestBackoff(), []
    for _ in range(3):
        reconnect.record_failure(NOW, chance=1.0)
        waits.append(reconnect.seconds_left(NOW))
        reconnect.record_list()
        assert reconnect.seconds_left(NOW) == 0
    assert waits == pytest.approx([0.2, 0.4, 0.8])


OUTAGE = [("record_failure", 0.0)] * 8
EXPIRY = [("record_expired_version", 0.0)]


@pytest.mark.parametrize(
    ("history", "want"),
    [
        pytest.param(OUTAGE + EXPIRY, 0.2, id="a restart"),
        pytest.param(EXPIRY * 3, 0.8, id="every watch expires"),
        pytest.param([*EXPIRY, ("record_failure", 0.0), *EXPIRY], 0.8, id="errors and expiries in turn"),
        pytest.param([*EXPIRY, ("record_failure", 30.0), *OUTAGE, *EXPIRY], 0.2, id="a second restart"),
        pytest.param(
            [*EXPIRY, ("record_closed_watch", 30.0), *OUTAGE, *EXPIRY], 0.2, id="a restart after an orderly end"
        ),
        pytest.param([*EXPIRY * 3, ("record_expired_version", 30.0)], 0.2, id="a healthy watch expires"),
    ],
)
def test_the_list_after_an_expired_version_does_not_pay_for_an_outage_that_is_over(history, want):
    reconnect = RequestBackoff()
    for ending, lived in history:
        getattr(reconnect, ending)(NOW, chance=1.0, lived=lived)
    assert reconnect.seconds_left(NOW) == pytest.approx(want)
