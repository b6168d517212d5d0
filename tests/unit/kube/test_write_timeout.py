"""The timeout of a write grows only where the API server needs it."""

from types import SimpleNamespace

import pytest

from berth_server.api.ports import ObjectRef, OutcomeUnknownError
from berth_server.kube.client.errors import UnavailableError
from berth_server.kube.client.exchange import Response
from berth_server.kube.cluster import KubernetesStore
from berth_server.kube.scheme import Scheme
from berth_server.kube.write_timeout import MEMORY_SECONDS, WriteScope, WriteTimeout
from testkit.builders import KINDS
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.harness import new_metrics

POD = WriteScope("Pod", "binding", "ns", "a")
SIBLING, FOREIGN = POD._replace(name="b"), POD._replace(namespace="other")
TIMED_OUT, QUICK = (POD, 5, 5.0, True), (POD, 34, 0.01, False)


@pytest.mark.parametrize(
    ("responses", "want_seconds"),
    [
        pytest.param([(POD, 5, 0.01, False)], [5, 5, 5], id="a quick write"),
        pytest.param([(POD, 5, 0.01, True)], [5, 5, 5], id="a quick 500"),
        pytest.param([(POD, 5, 12.0, False)], [5, 5, 5], id="the process was paused"),
        pytest.param([TIMED_OUT], [34, 34, 34], id="the API server ran out of time"),
        pytest.param([TIMED_OUT, (FOREIGN, 34, 0.01, False)], [34, 34, 5], id="another tenant's quick write"),
        pytest.param([TIMED_OUT, (SIBLING, 34, 0.01, False)], [34, 34, 34], id="another Pod's quick write"),
        pytest.param([TIMED_OUT, (POD, 34, 10.1, False)], [16, 16, 16], id="a webhook of 10 s"),
        pytest.param([TIMED_OUT, (POD, 34, 30.1, False), QUICK], [34, 34, 34], id="a webhook of 30 s"),
        pytest.param([(POD, 34, 20.0, False), (SIBLING, 25, 6.0, False)], [25, 25, 25], id="a less slow write"),
        pytest.param([(POD, 34, 20.0, False), (SIBLING, 25, 6.0, False), QUICK], [11, 11, 11], id="which lasts longer"),
        pytest.param([(FOREIGN, 34, 0.01, False), (FOREIGN, 5, 5.0, True)], [34, 34, 34], id="a quick tenant slows"),
        pytest.param([TIMED_OUT, QUICK, QUICK], [5, 5, 5], id="the webhook is repaired"),
    ],
)
def test_the_next_timeout(responses, want_seconds):
    """Each response is (target, timeout, duration, whether it is a 5xx). They are half the memory apart."""
    clock = FakeClock()
    timeout = WriteTimeout(clock.monotonic)
    for target, given, took, failed in responses:
        clock.advance(MEMORY_SECONDS / 2)
        timeout.record_write(target, given, took, failed=failed)
    assert [timeout.seconds(target) for target in (POD, SIBLING, FOREIGN)] == want_seconds
    assert timeout.seconds(POD._replace(subresource="status")) == 5


@pytest.mark.parametrize("scope", [POD, WriteScope("Run", "status")], ids=["binds", "Runs"])
@pytest.mark.parametrize(
    ("slow_in", "quick_in"),
    [("a", "a"), ("a", "b"), ("a{}", "b")],
    ids=["one namespace", "two namespaces", "ever new namespaces"],
)
def test_only_the_first_slow_write_among_quick_ones_times_out(scope, slow_in, quick_in):
    clock = FakeClock()
    timeout = WriteTimeout(clock.monotonic)
    timed_out = []
    for number in range(40):
        for name, namespace, needs in (("slow", slow_in, 8.0), ("quick", quick_in, 0.01)):
            target = scope._replace(namespace=namespace.format(number), name=f"{name}-{number}")
            given = timeout.seconds(target)
            clock.advance(min(needs, given))
            if timeout.record_write(target, given, min(needs, given), failed=needs > given):
                timed_out.append(target.name)
    assert timed_out == ["slow-0"]


def test_a_timeout_counts_as_a_failure_only_if_no_more_time_can_be_had():
    timeout = WriteTimeout(FakeClock().monotonic)
    assert [timeout.record_write(POD, given, given, failed=True) for given in (5, 16, 34)] == [True, True, False]


@pytest.mark.parametrize(
    ("took", "end", "want_status", "want_seconds"),
    [
        pytest.param(5.0, Response(504, b""), "", 34, id="504"),
        pytest.param(5.0, UnavailableError("closed"), "", 34, id="the API server closes the connection"),
        pytest.param(1.0, UnavailableError("closed"), "", 5, id="the connection is lost early"),
        pytest.param(8.0, UnavailableError("no answer"), "", 5, id="the client's own timeout"),
        pytest.param(0.1, Response(500, b'{"reason": "InternalError"}'), "500 InternalError", 5, id="500"),
    ],
)
async def test_the_store_learns_from_a_failed_write(took, end, want_status, want_seconds):
    """The API server and the fence are both told the timeout of the next write."""
    clock, requests = FakeClock(), []

    async def request(_method, path, **options):
        requests.append((path, options["extra_seconds"]))
        clock.advance(took)
        if isinstance(end, Exception):
            raise end
        return end

    scheme = Scheme(KINDS.followed, KINDS.decoder)
    store = KubernetesStore(SimpleNamespace(request=request), scheme, new_metrics(), NullLog(), clock)
    for _ in range(2):
        with pytest.raises(OutcomeUnknownError) as failure:
            await store.patch_status(ObjectRef("Run", "ns", "a"), {}, version=1)
        assert len(requests) > 1 or failure.value.status == want_status
    path, extra = requests[1]
    assert (f"timeout={want_seconds}s" in path, extra) == (True, want_seconds - 5)
