"""Thousands of heartbeats wake no item. Availability that changes with time alone takes effect on time."""

import pytest

from berth_server.kinds.run.messages import Availability
from berth_server.objects.candidate import PoolKey
from berth_server.queue.entry import EntryState
from testkit.builders import ago, run, runtime_pod
from testkit.harness import Harness, activations

PODS = 1_000
PERIOD = 5


def available(harness: Harness) -> int:
    """Return how many Pods are available in the pool's columns, without running timers."""
    columns = harness.service.state.pools[PoolKey("Run", "ns", "py")].columns()
    return int((columns.availability == Availability.AVAILABLE).sum())


@pytest.mark.costly
async def test_a_thousand_pods() -> None:
    """Heartbeats activate no entry. When they stop, all Pods become unavailable within a second of the 15 s limit."""
    full = [runtime_pod(f"p{number}", capacity={"runs": 0}, stamp=ago(0)) for number in range(PODS)]
    harness = await Harness(run("a"), *full, standing=False).start()
    await harness.drive()
    assert harness.service.queue.state_of("ns/a") is EntryState.UNSCHEDULABLE
    before = activations(harness)
    for beat in range(1, 5):
        await harness.advance(PERIOD)
        for number in range(PODS):
            await harness.set_ready(f"p{number}", stamp=ago(-PERIOD * beat))
        assert harness.pump() == PODS
        assert available(harness) == PODS
    assert activations(harness) == before
    await harness.advance(15.0)
    assert available(harness) == PODS
    await harness.advance(1.0)
    assert available(harness) == 0


async def test_a_clock_that_is_ahead_is_caught_up_with() -> None:
    """The only Pod's last heartbeat is 40 s in the future. Ten seconds later it accepts the Run, without any event."""
    harness = await Harness(runtime_pod("p1", stamp=ago(0)), standing=False).start()
    await harness.advance(1.0)
    await harness.set_ready("p1", stamp=ago(-41))
    harness.put(run("a"))
    harness.pump()
    await harness.drive()
    await harness.advance(9.0)
    await harness.drive()
    assert not harness.placements()
    await harness.advance(2.0)
    await harness.drive()
    assert harness.placements() == {"ns/a": "ns/p1"}
