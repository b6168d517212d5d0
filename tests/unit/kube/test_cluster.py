"""What a 429 pauses, and when Events must wait."""

from types import SimpleNamespace

import pytest

from berth_server.api.ports import ObjectRef, ThrottledError
from berth_server.kube.cluster import BUSY_SECONDS, BUSY_WRITES, KubernetesStore
from testkit.builders import SCHEME
from testkit.fakes.clock import FakeClock
from testkit.fakes.connection import FakeConnection
from testkit.fakes.log import NullLog
from testkit.harness import new_metrics


@pytest.mark.parametrize(
    ("kind", "namespace", "want_pauses"),
    [
        pytest.param("Pod", "throttled", [1.0], id="the same kind of write"),
        pytest.param("Pod", "other", [], id="another namespace"),
        pytest.param("Run", "throttled", [], id="another kind"),
    ],
)
async def test_a_429_pauses_only_what_got_it(monkeypatch, kind, namespace, want_pauses):
    connection, pauses = FakeConnection(), []

    async def sleep(seconds):
        pauses.append(seconds)

    monkeypatch.setattr("asyncio.sleep", sleep)
    store = KubernetesStore(connection, SCHEME, new_metrics(), NullLog(), FakeClock())
    connection.codes = [429]
    with pytest.raises(ThrottledError):
        await store.bind(ObjectRef("Pod", "throttled", "a"), "n1", version=1)
    await store.bind(ObjectRef(kind, namespace, "b"), "n1", version=1)
    assert pauses == want_pauses


@pytest.mark.parametrize(("pause", "want_busy"), [(0.005, True), (0.1, False)], ids=["a burst", "a trickle"])
async def test_the_rate_of_writes_makes_the_store_busy(pause, want_busy):
    now = 0.0
    store = KubernetesStore(FakeConnection(), SCHEME, new_metrics(), NullLog(), SimpleNamespace(monotonic=lambda: now))
    for number in range(2 * BUSY_WRITES):
        now += pause
        await store.bind(ObjectRef("Pod", "ns", f"p{number}"), "n1", version=1)
    assert store.busy() is want_busy
    now += BUSY_SECONDS
    assert not store.busy()
