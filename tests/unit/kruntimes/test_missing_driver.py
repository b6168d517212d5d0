"""Every answer names a missing driver, and none blames one that waits for work or is back soon."""

import asyncio

import pytest

from berth.no_driver import DRIVER_IS_MISSING
from berth_server.api.requests import PlanRequest
from berth_server.inspection.pools import gauges
from berth_server.placement.context.drivers import MISSING_SECONDS
from testkit.builders import ago, run, runtime_pod
from testkit.cli import Terminal
from testkit.harness import Harness
from testkit.rpc.served_harness import connected

POOL = {"runtime_namespace": "ns", "runtime": "py"}


async def after_the_last_pop(seconds, *, driver="remote", is_full=False):
    pod = runtime_pod(capacity={"runs": 1}, stamp=ago(-20))
    harness = await Harness(pod, *([run("busy", on=pod)] if is_full else [])).start()
    await harness.service.pop(max_items=1, wait=0, driver=driver)
    for name in "abc":
        harness.put(run(name))
    harness.pump()
    await harness.clock.run_for(seconds)
    return harness


@pytest.mark.costly
@pytest.mark.parametrize("is_full", [False, True], ids=["a free slot", "a full pool"])
@pytest.mark.parametrize("command", ["why run/a", "why -A", "doctor", "get runtimes", "version"])
async def test_each_command_names_it(command, is_full):
    async with connected(await after_the_last_pop(MISSING_SECONDS, is_full=is_full)) as client:
        said = (await Terminal(client.target)(*command.split())).output
    assert DRIVER_IS_MISSING in " ".join(said.split())
    assert "waiting in the queue" not in said


@pytest.mark.parametrize(
    ("seconds", "driver", "want_pods"),
    [
        pytest.param(MISSING_SECONDS, "remote", 1, id="missing"),
        pytest.param(MISSING_SECONDS - 1, "remote", 3, id="restarting"),
        pytest.param(MISSING_SECONDS, "", 3, id="built in"),
    ],
)
async def test_the_scaler_gets_only_pods_that_would_help(seconds, driver, want_pods):
    harness = await after_the_last_pop(seconds, driver=driver)
    await gauges.refresh(harness.service, 1)
    assert harness.metric("berth_pool_wanted_pods", **POOL) == want_pods
    assert harness.metric("berth_pool_waiting_runs", **POOL) == 3


CALLS = {
    "Reserve": lambda harness: harness.reserve("a"),
    "Plan": lambda harness: harness.plan("a"),
    "PlanBatch": lambda harness: harness.service.plan_batch([PlanRequest(harness.run("a"), "me")]),
}


async def without_a_driver(*objects):
    harness = await Harness(*objects).start()
    harness.service.driver_presence.expect()
    await harness.clock.run_for(MISSING_SECONDS)
    return harness


@pytest.mark.parametrize("had_driver", [False, True], ids=["only callers", "beside a driver that has gone"])
@pytest.mark.parametrize("call", CALLS)
async def test_a_caller_stands_in_only_for_a_driver_that_never_called(call, had_driver):
    if had_driver:
        harness = await after_the_last_pop(MISSING_SECONDS)
    else:
        harness = await without_a_driver(runtime_pod(capacity={"runs": 1}, stamp=ago(-20)), *map(run, "abc"))
    await harness.plan("a", dry_run=True)
    assert harness.service.driver_presence.why_missing()

    await CALLS[call](harness)
    await gauges.refresh(harness.service, 1)
    assert bool(harness.service.driver_presence.why_missing()) == had_driver
    assert harness.metric("berth_pool_wanted_pods", **POOL) == (1 if had_driver else 3)


async def test_an_idle_server_misses_no_driver_and_its_first_caller_gets_a_pod():
    harness = await without_a_driver()
    assert not harness.service.driver_presence.why_missing()

    harness.put(run("a"))
    harness.pump()
    await gauges.refresh(harness.service, 1)
    assert harness.metric("berth_pool_wanted_pods", **POOL) == 1


async def test_a_driver_that_waits_for_work_is_present_until_it_disconnects():
    harness = await Harness().start()
    await harness.service.pop(max_items=1, wait=0, driver="remote")
    presence = harness.service.driver_presence
    await harness.clock.run_for(MISSING_SECONDS)
    assert presence.why_missing()

    popping = asyncio.create_task(harness.service.pop(max_items=1, wait=3 * MISSING_SECONDS, driver="remote"))
    await harness.clock.run_for(2 * MISSING_SECONDS)
    assert not presence.why_missing()

    popping.cancel()
    await asyncio.wait([popping])
    assert not presence.why_missing()
    await harness.clock.run_for(MISSING_SECONDS)
    assert presence.why_missing()
