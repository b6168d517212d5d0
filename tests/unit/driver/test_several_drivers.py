"""Several drivers keep the order of the queue, and a frozen one holds up the others for only a second."""

import asyncio

import pytest

from berth_server.api.errors import PlacementError
from berth_server.api.requests import PlanRequest
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import BATCH, OWNER, Driver
from berth_server.queue.entry_info import DRIVER_RESPONSE_SECONDS
from testkit.builders import run, runtime_pod
from testkit.groups.group_objects import member_pod, pod_group, stage
from testkit.harness import Harness
from testkit.pods import node_json, pod_json
from testkit.queueing.racing import RacingDrivers
from testkit.queueing.shares import BY_TEAM, priority_class, team_run
from testkit.rpc.remote_driver import CHANNELS
from testkit.rpc.served_harness import served

PRIORITIES = {f"{name}{n}": priority for name, priority in (("late", 0), ("first", 10)) for n in range(BATCH)}
MOMENT = DRIVER_RESPONSE_SECONDS / 4


async def runs():
    waiting = [team_run(name, priority="high" if value else None) for name, value in PRIORITIES.items()]
    return await Harness(priority_class("high", 10), runtime_pod(capacity={"runs": BATCH}), *waiting).start()


async def shares():
    pod = runtime_pod(capacity={"runs": 2 * BATCH})
    running = [team_run(f"old{n}", "large", on=pod) for n in range(BATCH)]
    waiting = [team_run(name, "small" if value else "large") for name, value in PRIORITIES.items()]
    return await Harness(pod, *running, *waiting, kinds=BY_TEAM).start()


async def pods():
    return await stage(node_json(cpu=str(BATCH)), *(pod_json(name, priority=n) for name, n in PRIORITIES.items()))


async def gangs():
    groups = [pod_group(name, priority=value) for name, value in PRIORITIES.items()]
    members = [member_pod(f"{name}-{n}", name) for name in PRIORITIES for n in range(2)]
    return await stage(node_json(cpu=str(BATCH)), *groups, *members)


@pytest.mark.costly
@pytest.mark.parametrize("world", [runs, shares, pods, gangs])
@pytest.mark.parametrize(
    "types",
    [
        pytest.param([Driver] * 2, id="Plan"),
        pytest.param([FourCallDriver] * 2, id="four calls"),
        pytest.param([Driver, Driver, FourCallDriver], id="three unequal drivers"),
    ],
)
async def test_the_first_entries_get_all_places(world, types):
    harness = await world()
    harness.driver = RacingDrivers(harness.service, harness.log, monotonic=harness.clock.monotonic, types=types)
    await harness.drive()
    placed = [each.name for decision in harness.service.decisions for each in decision.result.placements]
    assert [name.startswith("first") for name in placed] == [True] * BATCH


def pop(harness, driver, count=1, wait=0):
    return asyncio.create_task(harness.service.pop(max_items=count, wait=wait, driver=driver))


async def plan(harness, key):
    return await harness.service.plan(PlanRequest(key.item, OWNER, attempt_id=key.attempt_id))


async def give_up(harness, key):
    await harness.service.done(key.attempt_id)


async def disconnect(harness, key):
    harness.service.abandon([key.attempt_id])


async def freeze(harness, _key):
    await harness.advance(MOMENT)


@pytest.mark.parametrize("last_step", [plan, give_up, disconnect, freeze])
async def test_a_pop_waits_while_another_driver_makes_progress(last_step):
    harness = await runs()
    *keys, last = await pop(harness, "a", 4)
    waiting = pop(harness, "b", wait=20)
    for key in keys:
        await plan(harness, key)
        await harness.advance(DRIVER_RESPONSE_SECONDS - MOMENT)
    assert not waiting.done()
    await last_step(harness, last)
    await harness.rest()
    assert waiting.result()


async def test_a_pop_keeps_its_deadline():
    harness = await runs()
    await pop(harness, "a")
    waiting = pop(harness, "b", wait=MOMENT)
    await harness.advance(MOMENT)
    assert waiting.result() == []


@CHANNELS
async def test_a_connection_waits_for_others_but_not_for_itself(channel):
    async with served(runtime_pod(), *map(run, "abc")) as (_, server):
        address = str(server.addresses[0])
        own_connection = [("grpc.use_local_subchannel_pool", 1)]
        async with channel(address) as one, channel(address, options=own_connection) as other:
            assert [len(await client.pop()) for client in (one, other, one)] == [1, 0, 1]


async def test_a_missing_done_postpones_later_runs_for_only_a_second():
    pod = runtime_pod(capacity={"runs": 1})
    harness = await Harness(pod, run("old", on=pod), team_run("a", age=9), team_run("b", age=1)).start()
    await plan(harness, *await pop(harness, "frozen"))
    await harness.delete("Run", "old")
    harness.pump()
    (key,) = await pop(harness, "b")
    with pytest.raises(PlacementError, match="an earlier item"):
        await plan(harness, key)
    await harness.advance(DRIVER_RESPONSE_SECONDS)
    assert (await plan(harness, key)).reservation_id


async def test_only_bystanders_pass_the_long_evaluation_of_a_gang():
    gang = pod_group(priority=10), member_pod("a"), member_pod("b")
    harness = await stage(node_json(), runtime_pod(), *gang, pod_json("rival"), run("apart"))
    (tree,) = await pop(harness, "a")
    evaluate_a_step = harness.service.attempts.lease_renewing_pause(tree.attempt_id)
    for _ in range(8):
        await harness.advance(MOMENT)
        await evaluate_a_step()
    assert [key.item.name for key in await pop(harness, "b", 9)] == ["apart"]


@pytest.mark.parametrize("has_reserved", [False, True], ids=["popped", "reserved"])
async def test_a_run_keeps_its_turn_when_its_driver_dies(has_reserved):
    runs = (team_run("urgent", priority="high"), team_run("ordinary"))
    harness = await Harness(runtime_pod(capacity={"runs": 1}), priority_class("high", 10), *runs).start()
    (popped,) = await harness.service.pop(max_items=1, wait=0)
    if has_reserved:
        await harness.plan("urgent", attempt_id=popped.attempt_id)
    harness.service.abandon([popped.attempt_id])
    await harness.drive()
    assert harness.placements() == {"ns/urgent": "ns/p1"}


async def work_until_crash(harness, batch, odd_names):
    """Place Runs as a driver that has a bug for some of them."""
    while keys := await harness.service.pop(max_items=batch, wait=0):
        for position, key in enumerate(keys):
            if key.item.name in odd_names:
                harness.service.abandon([each.attempt_id for each in keys[position:]])
                return
            planned = await plan(harness, key)
            await harness.bind(planned.reservation_id, attempt_id=key.attempt_id)
            await harness.service.done(key.attempt_id)


@pytest.mark.parametrize("batch", [1, 32], ids="batches of {}".format)
@pytest.mark.parametrize("restart_seconds", [0.5, 60], ids="restarts after {} s".format)
@pytest.mark.parametrize("odd_names", ["a", "c", "ab", "ace"], ids="crashes at {}".format)
async def test_runs_that_break_a_driver_hold_up_no_others(odd_names, restart_seconds, batch):
    harness = await Harness(runtime_pod(capacity={"runs": 8}), *map(run, "abcdef")).start()
    for _ in range(7 * len(odd_names)):
        await work_until_crash(harness, batch, odd_names)
        harness.pump()
        await harness.advance(restart_seconds)
    assert set(harness.placements()) == {f"ns/{name}" for name in "abcdef" if name not in odd_names}
    await harness.drive()  # a repaired driver
    await harness.advance(10)
    await harness.drive()
    assert len(harness.placements()) == 6


@pytest.mark.parametrize(
    ("ends", "want"),
    [
        pytest.param("KK", "a", id="two deaths"),
        pytest.param("KKDKK", "a", id="a driver has finished with it in between"),
        pytest.param("KKK", "b", id="three, for which only the oldest entry is blamed"),
    ],
)
async def test_only_the_third_death_in_a_row_costs_a_run_its_turn(ends, want):
    harness = await Harness(runtime_pod(capacity={"runs": 1}), *map(run, "abc")).start()
    for end in ends:
        keys = await harness.service.pop(max_items=2, wait=0)
        if end == "D":
            await give_up(harness, keys[0])
        harness.service.abandon([key.attempt_id for key in keys])
        await harness.advance(10)
    await harness.drive()
    assert set(harness.placements()) == {f"ns/{want}"}
