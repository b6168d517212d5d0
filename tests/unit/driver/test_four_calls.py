"""Over gRPC, the driver with the four calls decides as the driver with Plan does."""

import asyncio
from collections import Counter
from random import Random

import pytest

import berth
from berth_server.config.file import QueueConfig
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from berth_server.objects.item import PLACED_BY
from berth_server.rpc.remote import RemotePlacing
from testkit.builders import avoids, joins, runtime_pod, term, workspace
from testkit.harness import Harness
from testkit.queueing.shares import priority_class, team_run
from testkit.rpc.remote_driver import CHANNELS, LEASE, drive
from testkit.rpc.served_harness import connected

COUNTERS = (
    "kruntimes_scheduler_filter_rejections_total",
    "kruntimes_scheduler_sync_total",
)


def driver_on(harness, client, driver=FourCallDriver):
    placing = RemotePlacing(client, harness.clock, harness.log, lease=LEASE)
    return driver(placing, harness.log, pipelined=isinstance(client, berth.StreamClient))


class Events:
    def __init__(self):
        self.seen = Counter()

    def record(self, regarding, reason, note, **_):
        self.seen[regarding.name, reason, note] += 1


def random_run(rng, name):
    team = rng.choice("abc")
    shapes = [
        {"requests": {"gpu": rng.choice((1, 2, 9, -1))}},
        {"requests": {"runs": rng.randint(2, 3)}},
        {"mode": {"session": {}}},
        {"workspace": "w"},
        {"affinity": rng.choice((joins, avoids))(term(team=team))},
        *[{}] * 6,
    ]
    made = team_run(name, team, rng.choice((None, None, None, "high")), age=rng.randrange(60), **rng.choice(shapes))
    made["spec"]["cancelRequested"] = rng.random() < 0.03
    if rng.random() < 0.02:
        made["metadata"]["labels"][PLACED_BY] = "somebody"
    return made


async def outcome(seed, count, driver, channel):
    """Submit Runs in ten waves, while others end. Return the statuses, the Events and the counters."""
    rng = Random(seed)
    pods = [runtime_pod(f"p{n}", capacity={"runs": rng.randint(2, 8), "gpu": n % 3}) for n in range(count // 25)]
    events = Events()
    others = priority_class("high", 10), workspace("w", bound="p0")
    harness = await Harness(*pods, *others, recorder=events, queue=QueueConfig()).start()
    names = []
    async with connected(harness, channel) as client:
        driving = driver_on(harness, client, driver)
        for _ in range(10):
            for name in names:
                if harness.status(name)["phase"] == "Scheduled" and rng.random() < 0.7:
                    await harness.set_status("Run", name, phase="Succeeded")
            for _ in range(count // 10):
                names.append(f"r{len(names):04}")
                harness.put(random_run(rng, names[-1]))
            harness.pump()
            await drive(harness, driving)
            await harness.advance(5)
            await drive(harness, driving)
    samples = [sample for metric in harness.metrics._registry.collect() for sample in metric.samples]
    counters = {(each.name, *each.labels.values()): each.value for each in samples if each.name in COUNTERS}
    return {name: harness.status(name) for name in names}, events.seen, counters


@pytest.mark.parametrize(
    "count", [pytest.param(100, marks=pytest.mark.costly), pytest.param(1000, marks=pytest.mark.slow)]
)
@CHANNELS
async def test_both_drivers_give_the_same_results(seed, count, channel):
    want_statuses, want_events, want_counters = await outcome(seed, count, Driver, channel)
    statuses, events, counters = await outcome(seed, count, FourCallDriver, channel)
    assert statuses == want_statuses
    assert events == want_events
    assert counters == want_counters
    assert sum("assignedPod" in status for status in statuses.values()) > count / 5
    assert {"Scheduled", "FailedScheduling"} <= {reason for _, reason, _ in events}
    assert any(value for key, value in counters.items() if "InsufficientCapacity" in key)


async def test_a_stalled_call_does_not_hold_back_the_binds_of_its_batch(monkeypatch):
    harness = await Harness(runtime_pod(), team_run("first", age=9), team_run("second", age=1)).start()
    reserve = harness.service.reserve
    bind = harness.service.bind
    has_bound = asyncio.Event()

    async def stall_the_second(request):
        if request.item.name == "second":
            await asyncio.wait_for(has_bound.wait(), LEASE)
        return await reserve(request)

    async def note_bind(request):
        has_bound.set()
        return await bind(request)

    monkeypatch.setattr(harness.service, "reserve", stall_the_second)
    monkeypatch.setattr(harness.service, "bind", note_bind)
    async with connected(harness, berth.StreamClient) as client:
        await drive(harness, driver_on(harness, client))
    assert harness.placements().keys() == {"ns/first", "ns/second"}
