"""A group's condition, Event and state tell lost members from succeeded ones, also once the members are deleted."""

import pytest

from berth_server.api.paging import ListQuery
from berth_server.framework.kinds import Kinds
from berth_server.groups.status import MIN_COUNT_SATISFIED
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.run.kind import run_kind
from berth_server.objects.conditions import read_conditions
from berth_server.objects.stored_texts import GROUP_EVICTION, eviction_mark, eviction_message
from testkit.builders import runtime_pod
from testkit.groups.declared_gangs import LABEL
from testkit.groups.gang_owners import job_json, pods_of
from testkit.groups.group_objects import (
    ENGINES,
    FOLLOWED,
    SCHEDULING,
    composite,
    member_pod,
    member_run,
    pod_group,
    stage,
)
from testkit.groups.progress import quiet
from testkit.harness import Harness
from testkit.kinds import pod_kind
from testkit.pods import node_json, pod_json

NODE = node_json("n1", cpu="8")
LOST = ("False", "Degraded")
DONE = ("True", "Finished")
RUNS = ("True", "Scheduled")


class Events:
    """Implements `Recorder`, and keeps the reason of each Event."""

    def __init__(self):
        self.reasons = []

    def record(self, _regarding, reason, *_, **__):
        self.reasons.append(reason)


def members(*names, group="g"):
    return [member_pod(name, group, on="n1") for name in names]


GROUPS = {
    "one": [pod_group("g", 1), *members("a")],
    "basic": [pod_group("g", None), *members("a", "b")],
    "gang": [pod_group("g", 2), *members("a", "b")],
    "job": [pod_group("g", 2), job_json("j", 2, 2, None), *pods_of("j", 2, 2, None, on="n1")],
    "tree": [
        composite("g"),
        *(pod_group(name, 1, parent="g") for name in "xy"),
        *members("a", group="x"),
        *members("b", group="y"),
    ],
}
each_group = pytest.mark.parametrize("things", GROUPS.values(), ids=GROUPS)


def pods_in(things):
    return [thing["metadata"]["name"] for thing in things if thing["kind"] == "Pod"]


async def status(harness):
    """Let all writes land, and return the condition and the state of the group g."""
    for _ in range(3):
        harness.pump()
        await quiet(harness)
    (row,) = (await harness.inspector.list_groups(ListQuery(namespace="ns", names=frozenset({"g"})))).rows
    return read_conditions(row.group.conditions)[MIN_COUNT_SATISFIED].status, row.state.value


async def running(*things):
    events = Events()
    harness = await stage(NODE, *things, recorder=events)
    assert await status(harness) == RUNS
    return harness, events


async def restarted(harness, **more):
    harness.kill()
    return await stage(store=harness.store, clock=harness.clock, **more)


async def end(harness, names, phase):
    for name in names:
        await harness.set_status("Pod", name, phase=phase)


async def terminate(harness, names):
    for name in names:
        await harness.change("Pod", name, {"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})


async def delete(harness, names, kind="Pod"):
    for name in names:
        await harness.delete(kind, name)


@each_group
@pytest.mark.parametrize("how", ["deleted", "failed", "exit 0 on eviction", "terminating while Berth is down"])
async def test_a_group_that_loses_all_members_at_once_is_below_its_minimum(things, how):
    harness, events = await running(*things)
    names = pods_in(things)
    if how == "failed":
        await end(harness, names, "Failed")
    elif how == "deleted":
        await delete(harness, names)
    elif how == "exit 0 on eviction":
        await terminate(harness, names)
        await end(harness, names, "Succeeded")
    else:
        harness.kill()
        await terminate(harness, names)
        harness = await restarted(harness, recorder=events)
    assert await status(harness) == LOST
    assert "GroupBelowMinCount" in events.reasons
    if how != "deleted":
        await delete(harness, names)
    assert await status(await restarted(harness)) == LOST


@each_group
async def test_a_group_that_loses_its_members_one_by_one_is_below_its_minimum(things):
    harness, _ = await running(*things)
    for name in pods_in(things):
        await delete(harness, [name])
        await status(harness)
    assert await status(harness) == LOST


@each_group
async def test_members_that_succeed_and_go_while_no_berth_runs_are_not_lost(things):
    harness, events = await running(*things)
    harness.kill()
    await end(harness, pods_in(things), "Succeeded")
    await delete(harness, pods_in(things))
    written = harness.store.written
    assert await status(await restarted(harness, recorder=events)) == DONE
    assert harness.store.written == written


@pytest.mark.parametrize("shape", ["one", "basic"])
async def test_the_success_of_a_group_that_needs_one_member_costs_no_write(shape):
    harness, _ = await running(*GROUPS[shape])
    await end(harness, pods_in(GROUPS[shape]), "Succeeded")
    written = harness.store.written
    assert (await status(harness), harness.store.written) == (DONE, written)


LAUNCHED = {
    "basic": [pod_group("g", None), *members("launcher", "a", "b")],
    "gang": [pod_group("g", 3), *members("launcher", "a", "b")],
    "child": [
        composite("c"),
        pod_group("x", 1, parent="c"),
        pod_group("g", 2, parent="c"),
        *members("launcher", group="x"),
        *members("a", "b"),
    ],
    "tree": [
        composite("g"),
        pod_group("x", 1, parent="g"),
        pod_group("y", 2, parent="g"),
        *members("launcher", group="x"),
        *members("a", "b", group="y"),
    ],
}
each_launched_group = pytest.mark.parametrize("things", LAUNCHED.values(), ids=LAUNCHED)


@each_launched_group
@pytest.mark.parametrize("how", ["at once", "with the launcher", "killed", "one by one", "before the launcher ends"])
async def test_workers_that_are_stopped_when_their_launcher_succeeds_are_not_lost(things, how):
    harness, events = await running(*things)
    if how == "before the launcher ends":
        await delete(harness, "ab")
        await status(harness)
    await end(harness, ["launcher"], "Succeeded")
    await status(harness)
    if how == "killed":
        await terminate(harness, "ab")
        assert await status(harness) == DONE
        await end(harness, "ab", "Failed")
    for names in {"one by one": "ab", "with the launcher": [["launcher", "a", "b"]]}.get(how, ["ab"]):
        await delete(harness, names if how != "before the launcher ends" else ())
        await status(harness)

    found = await status(harness)
    if how in ("at once", "with the launcher", "killed"):
        assert (found, "GroupBelowMinCount" in events.reasons) == (DONE, False)
    # Workers that all go while their launcher still runs are lost to a group that has no other members.
    has_lost_all = things is LAUNCHED["child"] and how == "before the launcher ends"
    assert found[1] == ("Degraded" if has_lost_all else "Finished")
    assert await status(await restarted(harness)) == found


@pytest.mark.parametrize("shape", ["gang", "child", "tree"])
async def test_a_gang_that_is_evicted_whole_is_lost_although_a_member_has_succeeded(shape):
    harness, _ = await running(*LAUNCHED[shape])
    await end(harness, ["launcher"], "Succeeded")
    mark = {"type": GROUP_EVICTION, "status": "True", "message": eviction_message(eviction_mark(0, "ab"))}
    for name in "ab":
        await harness.set_status("Pod", name, conditions=[mark])
    await delete(harness, "ab")
    assert await status(harness) == LOST
    assert await status(await restarted(harness)) == LOST


@each_group
@pytest.mark.parametrize("at_once", [False, True], ids=["later", "before the success is recorded"])
async def test_a_group_that_has_succeeded_stays_finished_when_its_pods_are_cleaned_up(things, at_once):
    harness, events = await running(*things)
    await end(harness, pods_in(things), "Succeeded")
    if things is GROUPS["job"]:
        await harness.change("Job", "j", {"status": job_json("j", 2, 2, None, ended=0)["status"]})
    if not at_once:
        assert await status(harness) == DONE
    await delete(harness, pods_in(things))
    assert await status(harness) == DONE
    if things is GROUPS["job"]:
        await harness.delete("Job", "j")
    assert await status(await restarted(harness, recorder=events)) == DONE
    assert "GroupBelowMinCount" not in events.reasons


@pytest.mark.parametrize(("phase", "want"), [("Succeeded", DONE), ("Failed", LOST)])
async def test_a_tree_keeps_its_outcome_when_its_children_are_deleted(phase, want):
    harness, _ = await running(*GROUPS["tree"])
    await end(harness, "ab", phase)
    await status(harness)
    await delete(harness, "ab")
    for child in "xy":
        await harness.delete("PodGroup", child)
        assert await status(harness) == want
    assert await status(await restarted(harness)) == want


@pytest.mark.parametrize(("phase", "want"), [("Succeeded", DONE), ("Failed", LOST)])
async def test_a_declared_gang_keeps_its_outcome_while_its_pods_are_cleaned_up(phase, want):
    harness, _ = await running(*(LABEL.join(pod_json(name, on="n1"), "g", 2) for name in "ab"))
    await end(harness, "ab", phase)
    await status(harness)
    await harness.delete("Pod", "a")
    assert await status(harness) == want


async def test_the_next_member_of_a_finished_group_of_one_still_has_to_be_scheduled():
    harness, _ = await running(*GROUPS["one"])
    await end(harness, "a", "Succeeded")
    await delete(harness, "a")
    assert await status(harness) == DONE
    harness.put(member_pod("next", cpu="99"))
    assert await status(harness) == ("False", "Pending")


async def test_an_earlier_success_does_not_hide_the_loss_of_the_next_member():
    harness, _ = await running(*GROUPS["one"])
    await end(harness, "a", "Succeeded")
    await delete(harness, "a")
    harness.put(*members("next"))
    assert await status(harness) == RUNS
    await delete(harness, ["next"])
    assert await status(harness) == LOST


@pytest.mark.parametrize("gang_of", ["Runs", "Pods"])
async def test_a_berth_that_watches_another_kind_takes_no_running_gang_for_lost(gang_of):
    pod = runtime_pod("p1")
    runs = [pod, pod_group(), *(member_run(name, phase="Running", on=pod) for name in "ab")]
    harness, _ = await running(*(runs if gang_of == "Runs" else GROUPS["gang"]))
    harness.kill()
    await harness.advance(60)
    kinds = Kinds([pod_kind(SCHEDULING) if gang_of == "Runs" else run_kind()], FOLLOWED)
    other = await Harness(kinds=kinds, engines=ENGINES, store=harness.store, clock=harness.clock).start()
    condition, state = await status(other)
    assert (condition, state == "Degraded") == ("True", False)


async def test_the_loss_of_another_schedulers_members_is_not_written():
    harness, _ = await running(*GROUPS["gang"])
    reader = await restarted(harness, claims=Ownership())
    await delete(reader, "ab")
    condition, _state = await status(reader)
    assert condition == "True"


@each_group
async def test_the_condition_follows_a_node_that_is_deleted_and_comes_back(things):
    harness, _ = await running(*things)
    await harness.delete("Node", "n1", namespace="")
    assert await status(harness) == LOST
    harness.put(node_json("n1", uid="again", cpu="8"))
    assert await status(harness) == RUNS


async def test_the_condition_follows_a_runtime_pod_that_is_deleted():
    pods = [runtime_pod("p1"), runtime_pod("p2")]
    runs = [member_run(name, phase="Running", on=pod) for name, pod in zip("ab", pods, strict=True)]
    harness, _ = await running(*pods, pod_group(), *runs)
    await harness.delete("Pod", "p1")
    assert await status(harness) == LOST


async def test_the_deletion_of_another_node_costs_no_write():
    harness, _ = await running(node_json("n2"), *GROUPS["gang"])
    written = harness.store.written
    await harness.delete("Node", "n2", namespace="")
    assert (await status(harness), harness.store.written) == (RUNS, written)
