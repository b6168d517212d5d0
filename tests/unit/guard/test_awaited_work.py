"""How long a rollout and a drain wait for Runs that state their end, and for a job whose step was deleted."""

import asyncio

import msgspec
import pytest

from berth_server.api.ports import Listing
from berth_server.guard.admission import LACKS_RIGHT, PROBE_ANSWER
from berth_server.kinds.run.objects import WorkflowRun
from berth_server.objects.followed import Absence
from testkit.builders import workflow_awaiting
from testkit.fakes.guarded_pod import DELETION, EVICTION, UNINSTALL, guarded_step, in_virtual_time

BOTH = pytest.mark.parametrize("removal", [EVICTION, DELETION], ids=["eviction", "deletion"])
PROBE = {"operation": "CREATE", "resource": {"resource": "leases"}, "dryRun": True}
ENDLESS = {"mode": {"function": {}}}
IDLING = {"mode": {"function": {"idleTimeoutSeconds": 300}}}
TWICE = {"maxAttempts": 2}


@pytest.fixture
def world():
    """Only a placeholder, which `in_virtual_time` replaces."""


async def minutes_until_gone(world, removal):
    """Ask as kubectl or a ReplicaSet does."""
    began = world.clock.monotonic()
    while world.state != "deleted":
        is_asking = removal is EVICTION or world.state == "open"
        if is_asking and not await world.ask(removal):
            await world.delete()
        else:
            await asyncio.sleep(15)
    return round((world.clock.monotonic() - began) / 60)


@pytest.mark.parametrize(
    ("spec", "attempt", "want_rollout", "want_drain"),
    [
        pytest.param({"timeout": "2h"}, 1, "2h", "10m", id="a long task"),
        pytest.param({"timeout": "5m"}, 1, "1h", "10m", id="a short timeout shortens nothing"),
        pytest.param({"timeout": "720h"}, 1, "1d", "10m", id="a month"),
        pytest.param({"timeout": "soon"}, 1, "1h", "10m", id="no duration"),
        pytest.param({"timeout": "4h", "mode": {"session": {}}}, 1, "4h", "10m", id="a session"),
        pytest.param(IDLING, 1, "1h", "", id="a function with an idle timeout"),
        pytest.param(ENDLESS | {"timeout": "3h"}, 1, "3h", "", id="a function with a timeout"),
        pytest.param(ENDLESS, 1, "", "", id="an endless function"),
        pytest.param(IDLING | {"retryPolicy": TWICE}, 1, "", "", id="a function that starts again"),
        pytest.param(IDLING | {"retryPolicy": TWICE}, 2, "1h", "", id="its last attempt"),
        pytest.param(
            IDLING | {"retryPolicy": TWICE | {"retryableReasons": ["Timeout"]}}, 1, "1h", "", id="other retries"
        ),
    ],
)
@BOTH
@in_virtual_time
async def test_only_a_rollout_awaits_the_end_that_a_run_states(world, removal, spec, attempt, want_rollout, want_drain):
    world.restart(timeout=None)
    world.set_spec(spec, attempt=attempt)
    refusal = await world.ask(removal)
    assert refusal.rpartition(" in ")[2] == (want_drain if removal is EVICTION else want_rollout)


@pytest.mark.parametrize(("spec", "want_minutes"), [(IDLING, 0), ({"timeout": "4h"}, 10)], ids=["function", "task"])
@in_virtual_time
async def test_a_rollout_does_not_lengthen_a_later_drain(world, spec, want_minutes):
    world.restart(timeout=None)
    world.set_spec(spec)
    assert await world.ask(DELETION)
    assert await minutes_until_gone(world, EVICTION) == want_minutes


@in_virtual_time
async def test_the_operators_timeout_replaces_that_of_a_run(world):
    world.set_spec({"timeout": "4h"})
    assert await minutes_until_gone(world, DELETION) == 5


@pytest.mark.parametrize(
    ("bystander", "limit", "want_minutes", "want_writes"),
    [
        pytest.param({}, None, 60, 2, id="a hung task"),
        pytest.param(IDLING, None, 60, 2, id="a function in use"),
        pytest.param({"timeout": "90m"}, None, 90, 2, id="a shorter timeout"),
        pytest.param({"timeout": "2h"}, None, 120, 1, id="the same timeout"),
        pytest.param({}, 5400, 90, 1, id="the operator's timeout"),
        pytest.param(ENDLESS, None, 0, 1, id="nothing to await"),
    ],
)
@in_virtual_time
async def test_the_timeout_of_a_finished_run_keeps_no_pod(world, bystander, limit, want_minutes, want_writes):
    world.restart(timeout=limit)
    world.set_spec({"timeout": "2h"})
    world.set_spec(bystander, "b")
    assert await world.ask(DELETION)
    world.set_spec({"timeout": "2h"}, phase="Succeeded")
    assert (await minutes_until_gone(world, DELETION), world.writes) == (want_minutes, want_writes)


@in_virtual_time
async def test_a_replica_whose_watch_lacks_the_long_run_leaves_the_deadline_alone(world):
    world.restart(timeout=None)
    world.set_run("b")
    world.set_spec({"timeout": "2h"})
    assert await world.ask(DELETION)
    world.set_spec({"timeout": "2h"}, phase="Pending")
    world.behind = {"Run"}
    await asyncio.sleep(60)
    world.set_spec({"timeout": "2h"})
    world.behind = set()
    assert await minutes_until_gone(world, DELETION) == 119


@pytest.mark.parametrize(
    ("spec", "removal", "want_events"),
    [
        pytest.param(IDLING, DELETION, ["WaitingForRuns", "RunsLost"], id="it was awaited"),
        pytest.param(IDLING, EVICTION, [], id="a drain"),
        pytest.param(ENDLESS, DELETION, [], id="it never ends"),
        pytest.param(IDLING | {"retryPolicy": TWICE}, DELETION, [], id="it starts again"),
    ],
)
@in_virtual_time
async def test_a_function_counts_as_lost_if_the_guard_has_waited_for_it(world, spec, removal, want_events):
    world.set_spec(spec)
    await minutes_until_gone(world, removal)
    await asyncio.sleep(2)
    assert (world.events, world.lost) == (want_events, want_events.count("RunsLost"))


@in_virtual_time
async def test_a_released_pod_goes_when_its_function_has_ended(world):
    world.set_spec(IDLING)
    await world.ask(DELETION)
    await asyncio.sleep(100)
    assert world.state == "released"
    assert await world.ask(UNINSTALL)
    world.set_spec(IDLING, phase="Timeout")
    await asyncio.sleep(4)
    assert (world.state, world.events, world.lost) == ("deleted", ["WaitingForRuns"], 0)


@BOTH
@pytest.mark.parametrize(
    ("events", "want_minutes"),
    [
        pytest.param("s0 Running, s0 Running deleted", 0, id="a running step"),
        pytest.param("s0 Succeeded, s1 Pending, s1 Pending deleted", 0, id="a waiting step"),
        pytest.param("s0 Succeeded, s0 Succeeded deleted", 5, id="a finished step is cleaned up"),
        pytest.param("s0 Running, s0 Succeeded deleted", 5, id="only its deletion shows its end"),
        pytest.param("s0 Succeeded, s1 Running, s1 Pending", 5, id="a step waits for a retry"),
        pytest.param("s0 Succeeded, s1 Pending, s0 Running deleted", 5, id="late news of an earlier step"),
        pytest.param("s0 Succeeded, s1 Pending deleted, s1 Pending", 5, id="the step is created again"),
    ],
)
@in_virtual_time
async def test_deleting_an_unfinished_step_ends_its_job(world, removal, events, want_minutes):
    world.set_workflow()
    for event in events.split(", "):
        step, phase, *deleted = event.split()
        world.set_step(step, phase, is_gone=bool(deleted))
    assert await minutes_until_gone(world, removal) == want_minutes
    assert world.lost == bool(want_minutes)


async def list_again(world, awaited, **steps):
    workflow = msgspec.convert(workflow_awaiting(awaited), WorkflowRun)
    world.view.apply(workflow)
    world.listed = {"WorkflowRun": [workflow], "Run": [guarded_step(*each) for each in steps.items()]}
    world.watches_end.set()
    await asyncio.sleep(1)


@BOTH
@pytest.mark.parametrize("was_watching", [False, True], ids=["a new replica", "a broken watch"])
@pytest.mark.parametrize(
    ("awaited", "steps", "want_refused"),
    [
        pytest.param("s1", {"s0": "Succeeded"}, False, id="the awaited Run is gone"),
        pytest.param("s1", {"s0": "Succeeded", "s1": "Pending"}, True, id="it waits"),
        pytest.param("s0", {"s0": "Succeeded"}, True, id="the status has yet to show its end"),
    ],
)
@in_virtual_time
async def test_a_list_shows_a_deletion_that_the_guard_has_missed(
    world, removal, was_watching, awaited, steps, want_refused
):
    if was_watching:
        world.set_workflow()
        world.set_step(awaited, "Running")
    await list_again(world, awaited, **steps)
    assert bool(await world.ask(removal)) == want_refused


@in_virtual_time
async def test_a_job_goes_on_if_its_run_was_cleaned_up_before_the_status_showed_its_end(world):
    world.set_workflow()
    world.set_step("s0", "Succeeded")
    await list_again(world, "s0", s1="Pending")
    assert await world.ask(EVICTION)


@in_virtual_time
async def test_a_job_goes_on_if_the_run_that_a_list_lacked_is_restored(world):
    await list_again(world, "s0")
    for phase in ("Running", "Succeeded"):
        world.set_step("s0", phase)
        assert await world.ask(EVICTION)


@in_virtual_time
async def test_a_job_goes_on_if_a_list_was_compared_with_an_outdated_status(world):
    world.set_workflow()
    world.set_step("s0", "Running")
    await list_again(world, "s0")
    world.behind = {"WorkflowRun"}
    assert await world.ask(EVICTION)
    world.behind = set()
    world.set_workflow(s0="Succeeded")
    assert await world.ask(EVICTION)


@in_virtual_time
async def test_a_run_that_only_the_status_shows_so_far_is_not_taken_for_deleted(world):
    await list_again(world, "s0", s0="Succeeded")
    world.view.apply(msgspec.convert(workflow_awaiting("s1"), WorkflowRun))
    assert await world.ask(EVICTION)


@in_virtual_time
async def test_the_probe_says_while_the_right_on_workflow_runs_is_missing(world):
    async def forbidding(kind):
        yield Listing(kind, 1, [], absent=Absence.FORBIDDEN if kind == "WorkflowRun" else None)

    for lister, want in [(forbidding, f"{PROBE_ANSWER}, but {LACKS_RIGHT}"), (world.list, PROBE_ANSWER)]:
        world.list = lister
        world.watches_end.set()
        await asyncio.sleep(1)
        assert await world.ask(PROBE) == want
