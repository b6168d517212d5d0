"""The expected start: a range if time limits are declared, otherwise none. The range must hold in a simulation."""

from random import Random
from typing import Any

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import ExistingItem
from testkit.builders import Json, ago, run, runtime_pod
from testkit.explaining.waiting_pods import BESIDE_LOADER
from testkit.harness import Harness, new_metrics
from testkit.pods import node_json, pod_json, stage

ROOM = {"runs": 9, "gpu": 4}
P1, P2, DOWN = (
    runtime_pod("p1", capacity=ROOM),
    runtime_pod("p2", capacity=ROOM),
    runtime_pod("p3", capacity=ROOM, ready="False"),
)


def job(name: str, gpu: int, minutes: int | None, *, ran: int = 0, **more: Any) -> Json:
    """Build a Run with a timeout. Pending Runs are queued in name order."""
    timeout = None if minutes is None else f"{minutes}m"
    return run(name, requests={"gpu": gpu}, timeout=timeout, status={"startTime": ago(ran * 60)}, **more)


async def expected(harness: Harness, name: str = "me", kind: str = "Run") -> tuple[float, float] | None:
    """Return the range in minutes from now."""
    told = await harness.inspector.explain(ExplainRequest(ExistingItem(kind, "ns", name)))
    if (start := told.expected_start) is None:
        return None
    return (start.earliest - told.now).total_seconds() / 60, (start.latest - told.now).total_seconds() / 60


ME, BUSY = job("me", 2, None), job("busy", 4, 30, ran=20, on=P1)


@pytest.mark.parametrize(
    ("objects", "want"),
    [
        pytest.param([ME, BUSY], (10, 10), id="what-is-left-of-the-limit"),
        pytest.param([ME, job("busy", 4, 30, ran=45, on=P1)], (0, 0), id="overdue"),
        pytest.param([ME, job("busy", 4, 30, ran=20, on=P1, phase="Scheduled")], (30, 30), id="not-started"),
        pytest.param(
            [ME, job("x", 1, 5, on=P1), job("y", 1, 8, on=P1), job("z", 2, None, on=P1)], (8, 8), id="two-must-end"
        ),
        pytest.param([ME, BUSY, P2, job("x", 4, 3, on=P2)], (3, 3), id="the-first-candidate"),
        pytest.param([ME, BUSY, DOWN, job("x", 4, 3, on=DOWN)], (10, 10), id="not-one-that-is-down"),
        pytest.param([ME, BUSY, job("a", 4, 60)], (10, 70), id="one-ahead"),
        pytest.param([ME, BUSY, job("a", 2, 60), job("b", 2, 60)], (10, 70), id="two-ahead-run-side-by-side"),
        pytest.param([ME, BUSY, job("z", 2, None)], (10, 10), id="one-behind"),
        pytest.param([ME, BUSY, job("z", 1, 60)], (10, 30), id="a-smaller-one-may-overtake"),
        pytest.param([ME, BUSY, job("z", 3, 60)], (10, 70), id="so-may-a-larger-one"),
        pytest.param([ME, BUSY, job("a", 9, None)], (10, 10), id="one-ahead-that-never-fits"),
        pytest.param([ME, BUSY, job("a", 4, None)], None, id="one-ahead-without-a-limit"),
        pytest.param([ME, job("busy", 4, None, on=P1)], None, id="no-limit"),
        pytest.param([ME, job("busy", 4, 10**8, on=P1)], None, id="centuries"),
        pytest.param([job("me", 5, None), BUSY], None, id="too-large"),
        pytest.param(
            [job("me", 2, None, affinity=BESIDE_LOADER), job("x", 4, 9, on=P1, labels={"app": "loader"})],
            None,
            id="affinity",
        ),
        pytest.param([ME], None, id="fits-now"),
    ],
)
async def test_of_a_run(objects: list[Json], want: tuple[int, int] | None) -> None:
    """The estimate uses `spec.timeout` and `status.startTime`."""
    assert await expected(await Harness(P1, *objects).start()) == want


@pytest.mark.parametrize(("limit", "want"), [(600, (9, 9)), (None, None), ("600", None), (-1, None)])
async def test_of_a_pod(limit: object, want: tuple[int, int] | None) -> None:
    """The estimate uses `spec.activeDeadlineSeconds`."""
    busy = pod_json("busy", cpu="2", on="n1", activeDeadlineSeconds=limit, status={"startTime": ago(60)})
    assert await expected(await stage(node_json(), busy, pod_json("me")), kind="Pod") == want


@pytest.mark.slow
async def test_every_run_starts_within_its_range(seed: int) -> None:
    """The driver schedules random queues in which every Run runs exactly until its timeout."""
    ranges, metrics = 0, new_metrics()
    for number in range(30):
        rng = Random(f"{seed}/start/{number}")
        limits, largest = {f"r{index:02}": rng.randint(1, 30) for index in range(16)}, rng.randint(1, 4)
        jobs = [job(name, rng.randint(1, largest), minutes) for name, minutes in limits.items()]
        harness = await Harness(P1, P2, *jobs, metrics=metrics).start()
        await harness.drive()
        promised = {name: found for name in limits if (found := await expected(harness, name))}
        started = await _played_out(harness, limits)
        for name, (earliest, latest) in promised.items():
            assert earliest <= started[name] <= latest, f"world {number}, {name}"
        ranges += len(promised)
    assert ranges >= 30 * 8


async def _played_out(harness: Harness, limits: dict[str, int]) -> dict[str, int]:
    """Return the minute at which each Run is placed."""
    now, started = 0, dict[str, int]()
    while running := [uid.removeprefix("ns/") for uid in harness.placements()]:
        ends = {name: started.setdefault(name, now) + limits[name] for name in running}
        now = min(ends.values())
        await harness.advance(60)  # past every backoff
        for name in running:
            if ends[name] == now:
                await harness.set_status("Run", name, phase="Timeout")
        harness.pump()
        await harness.drive()
    return started
