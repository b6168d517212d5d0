"""WAKE: an item is retried on the event that makes it fit, not by a slow timer. Other events do not requeue it."""

from random import Random

import pytest

from berth_server.api.requests import ReleaseRequest
from berth_server.driver.loop import BATCH
from berth_server.queue.entry import EntryState
from testkit.builders import Json, ago, run, runtime_pod
from testkit.harness import Harness, activations, new_metrics
from testkit.invariants import Bounds, check_one, check_same, misses
from testkit.oracle.worlds import random_world
from testkit.property.engine_worlds import micros
from testkit.property.wake_cases import AFFINE, DB, ELSEWHERE, ENGINES, HINTS, P1, P2, WAITS
from testkit.property.wake_events import Event, gone, spec, status
from testkit.property.weather import Weather


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("reason", "objects", "event"),
    [
        pytest.param(reason, objects, event, id=f"{reason}: {name}")
        for reason, objects, events in HINTS
        for name, event in events.items()
    ],
)
async def test_cures(reason: str, objects: list[Json], event: Event) -> None:
    """Run `a` is rejected for that reason. The event alone requeues it, and it is placed."""
    harness = await Harness(*objects, standing=False, engine=ENGINES["wait" if reason in WAITS else "ignore"]).start()
    await harness.drive()
    assert "ns/a" not in harness.placements()
    (row,) = [row for row in harness.service.queue.rows() if row.entry.uid == "ns/a"]
    assert row.state is EntryState.UNSCHEDULABLE
    assert reason in row.reasons
    await harness.drive()
    await event(harness)
    harness.pump()
    await harness.drive()
    assert harness.placements().get("ns/a"), harness.status("a")
    check_one(harness)


RESERVATION_ENDS: dict[str, Event] = {
    "released": lambda h: h.service.release(ReleaseRequest(h.reservations[0].id, "client")),
    "expired": lambda h: h.advance(31.0),
    "its Run is deleted": gone("Run", "b"),
    "its Run is cancelled": spec("Run", "b", cancelRequested=True),
    "its Run is terminal": status("Run", "b", phase="Failed"),
    "its Run is terminating": lambda h: h.change("Run", "b", {"metadata": {"deletionTimestamp": ago(0)}}),
    "its Run is in another attempt": status("Run", "b", attempt=2),
    "its Run is assigned elsewhere": status("Run", "b", phase="Running", assignedPod="q1", assignedPodUID="ns/q1"),
}


@pytest.mark.parametrize("event", [pytest.param(event, id=name) for name, event in RESERVATION_ENDS.items()])
async def test_reservation_ends(event: Event) -> None:
    """The end of a reservation releases its capacity and requeues the waiting Run at once, without another event."""
    harness = await Harness(run("a"), run("b", version=2), P1, ELSEWHERE).start()
    await harness.reserve("b", owner="client")
    await harness.drive()
    assert harness.service.queue.state_of("ns/a") is EntryState.UNSCHEDULABLE
    await event(harness)
    harness.pump()
    assert harness.service.queue.state_of("ns/a") in {EntryState.ACTIVE, EntryState.BACKOFF}
    assert not misses(harness)


async def test_target_is_assumed() -> None:
    """A Run with affinity to another Run is placed as soon as that Run is bound, without waiting for a timer."""
    b = run("b", labels=DB, annotations={"berth.dev/pod-group-name": "g"})
    harness = await Harness(AFFINE, b, P2).start()
    await harness.drive()
    assert harness.service.queue.state_of("ns/a") is EntryState.UNSCHEDULABLE
    await harness.change("Run", "b", {"metadata": {"annotations": {"berth.dev/pod-group-name": None}}})
    harness.pump()
    await harness.drive()
    assert harness.placements() == {"ns/a": "ns/p2", "ns/b": "ns/p2"}
    assert harness.clock.monotonic() == 1000.0


# --- events that requeue nothing -----------------------------------------------------------------------------------


@pytest.mark.costly
async def test_an_hour_in_which_nothing_changes() -> None:
    """While 100 Runs wait and Pods send heartbeats, no Run is requeued, planned or written after the first round."""
    runs = [run(f"w{number:03}", requests={"runs": 3}) for number in range(100)]
    pods = [runtime_pod(f"p{number}") for number in range(3)]
    harness = await Harness(*runs, *pods, standing=False).start()
    await harness.drive()
    await harness.advance(3.0)
    await harness.drive()
    assert harness.store.written == 100
    before = activations(harness), harness.store.written
    planned = harness.metric("kruntimes_scheduler_sync_total", result="no_pods")
    for tick in range(1, 721):
        harness.clock.advance(5.0)
        for number in range(3):
            await harness.set_ready(f"p{number}", stamp=ago(-5 * tick))
        harness.pump()
        assert await harness.driver.step(wait=0) == 0
    assert (activations(harness), harness.store.written) == before
    assert harness.metric("kruntimes_scheduler_sync_total", result="no_pods") == planned <= BATCH


async def test_own_message_wakes_nobody() -> None:
    """The watch event for a status message that Berth wrote requeues no Run, not even that one."""
    harness = await Harness(run("a"), run("b"), runtime_pod("p1", capacity={"runs": 0})).start()
    assert await harness.driver.step(wait=0) == 2
    await harness.driver.step(wait=0)
    await harness.service.drain()
    before = activations(harness)
    assert harness.pump("Run") == 2
    assert harness.item("a").message == "0/1 runtime pods: 1 InsufficientCapacity"
    assert activations(harness) == before
    assert await harness.driver.step(wait=0) == 0


# --- random worlds -------------------------------------------------------------------------------------------------

WORLDS = 15
CHUNKS = 2
SLOW_CHUNKS = 16
EVENTS = 25
METRICS = new_metrics()


async def one_world(seed: str) -> None:
    """Interleave random events with the driver. Once all is idle, no Run that would fit is still waiting."""
    rng = Random(seed)
    world = random_world(rng.randrange(2**31))
    harness = Harness(
        *world.objects,
        frozen_at=micros(world.as_of),
        wall=micros(world.as_of),
        standing=rng.random() < 0.7,
        engine=ENGINES[world.unbound],
        metrics=METRICS,
    )
    await harness.start()
    bounds, weather, path = Bounds(harness), Weather(rng, harness), list[str]()
    try:
        for _ in range(EVENTS):
            path.append(await weather.blow())
            # Berth may decide on a capacity that has changed again in the API by the time of the check.
            bounds.learn(harness)
            if rng.random() < 0.6:
                harness.pump(count=rng.randrange(4))
            if rng.random() < 0.3:
                await harness.driver.step(wait=0)
                await harness.driver.wait_for_attempts()
                bounds.check(harness)
                check_one(harness)
            if rng.random() < 0.1:
                await harness.advance(rng.choice((0.5, 2.0, 16.0, 31.0)))
        harness.pump()
        await harness.advance(61.0)
        await harness.drive()
        bounds.check(harness)
        check_one(harness)
        if harness.frozen_at is not None:
            check_same(harness)
        assert misses(harness) == []
    except AssertionError as error:
        raise AssertionError(f"{error}\nworld {seed} after {path}") from error


@pytest.mark.costly
@pytest.mark.parametrize("chunk", range(CHUNKS))
async def test_random_events(seed: int, chunk: int) -> None:
    """A brute-force search finds no Run that fits but was not requeued."""
    for number in range(WORLDS):
        await one_world(f"{seed}/{chunk}/{number}")


@pytest.mark.slow
@pytest.mark.parametrize("chunk", range(CHUNKS, SLOW_CHUNKS))
async def test_more_random_events(seed: int, chunk: int) -> None:
    for number in range(WORLDS):
        await one_world(f"{seed}/{chunk}/{number}")
