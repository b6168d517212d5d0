"""A run of a gang keeps its UID, its hold and its own verdict, whatever the other runs do."""

from contextlib import suppress
from functools import partial

import pytest

from berth_server.api.errors import PlacementError
from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import BindGroupRequest, GroupRef, PlanGroupRequest, ReserveGroupRequest
from testkit.calls.holders import ME, successor
from testkit.calls.replays import check_replay
from testkit.groups.arrivals import FIRST, SECOND, add, placed, start
from testkit.groups.declared_gangs import LABEL, VOLCANO
from testkit.groups.gang_owners import job_json, joined, pods_of
from testkit.groups.group_objects import pod_group
from testkit.pods import named, node_json, pod_json

CALLERS = {"labels": {"berth.dev/placed-by": "me"}}


def run(name, way, *, size=2, age=100, **fields):
    return [job_json(name, size, 2, way, age=age), *pods_of(name, size, 2, way, **fields)]


def pod_names(job):
    return {f"new-{job}-0", f"new-{job}-1"}


def uids(harness):
    return {group.name: group.uid for group in harness.service.state.groups}


async def hold(harness):
    ref = GroupRef("PodGroup", "ns", "g", uids(harness)["g"])
    assert (await harness.service.reserve_group(ReserveGroupRequest(ref, ME, hold=120))).held
    await add(harness)
    return ref


async def bind(harness, ref):
    await harness.service.bind_group(BindGroupRequest(ref, ME))
    await harness.drive()
    return set(placed(harness))


@pytest.mark.parametrize("then", ["nothing", "failover", "deleted"])
@pytest.mark.parametrize("way", [LABEL, VOLCANO, None], ids=["label", "volcano", "workload-api"])
async def test_a_hold_outlasts_the_next_run(way, then, tmp_path):
    groups = way.groups("g", 2) if way else [pod_group("g", 2)]
    harness = await start(node_json("a", cpu="4"), *groups, *run(FIRST, way, **CALLERS))
    ref = await hold(harness)
    await add(harness, *run(SECOND, way, age=9, **CALLERS))
    assert (await check_replay(harness, tmp_path))["identical"]
    if then == "failover":
        before, harness = uids(harness), await successor(harness)
        assert uids(harness) == before
    elif then == "deleted":
        for name in sorted(pod_names(SECOND)):
            await harness.delete("Pod", name)
        harness.pump()
        assert uids(harness) == {"g": ref.uid}
    assert await bind(harness, ref) == pod_names(FIRST)


async def test_the_uid_outlasts_changes_of_the_first_workload():
    harness = await start(node_json("a", cpu="4"), *run("b", LABEL, size=1, **CALLERS))
    before = uids(harness)
    await add(harness, *run("a", LABEL, age=200, **CALLERS))
    await harness.delete("Pod", "new-b-0")
    await harness.delete("Job", "b")
    harness.pump()
    assert uids(harness) == before
    ref = await hold(harness)
    assert await bind(await successor(harness), ref) == pod_names("a")


def plain_pods(name):
    return [joined(pod_json(pod, **CALLERS), 2, LABEL) for pod in sorted(pod_names(name))]


def pods_of_deployment(name):
    """Both gangs have the same Deployment and ReplicaSet by name."""
    labels = CALLERS["labels"] | {"pod-template-hash": "abc"}
    return pods_of("web-abc", 2, 2, kind="ReplicaSet", uid=name, labels=labels)


GANGS = {"plain Pods": plain_pods, "a Deployment": pods_of_deployment, "a Job": partial(run, way=LABEL, **CALLERS)}


async def end_object(harness, kind, name, end):
    if end == "deleted" or kind == "Job":
        await harness.delete(kind, name)
    elif end == "failed":
        await harness.set_status(kind, name, phase="Failed")
    else:
        await harness.change(kind, name, {"metadata": {"deletionTimestamp": "2030-01-01T00:00:00Z"}})


@pytest.mark.parametrize("is_failover", [False, True], ids=["same leader", "next leader"])
@pytest.mark.parametrize("end", ["deleted", "terminating", "failed"])
@pytest.mark.parametrize(
    ("first", "second"), [*zip(GANGS, GANGS, strict=True), ("plain Pods", "a Job"), ("a Job", "plain Pods")]
)
async def test_the_uid_of_a_gang_that_is_over_does_not_reserve_the_next(first, second, end, is_failover):
    objects = GANGS[first](FIRST)
    harness = await start(node_json("a", cpu="4"), *objects)
    ref = GroupRef("PodGroup", "ns", "g", uids(harness)["g"])
    for each in objects:
        await end_object(harness, each["kind"], each["metadata"]["name"], end)
    await add(harness, *GANGS[second](SECOND))
    if is_failover:
        harness = await successor(harness)

    with suppress(PlacementError):
        await harness.service.reserve_group(ReserveGroupRequest(ref, ME))
    assert not harness.service.state.reserved
    (own_uid,) = {group.uid for group in harness.service.state.groups} - {ref.uid}
    assert await harness.service.reserve_group(ReserveGroupRequest(GroupRef("PodGroup", "ns", "g", own_uid), ME))
    assert len(harness.service.state.reserved) == 2


@pytest.mark.parametrize("replaced", [0, 1, 2], ids=["no Pod", "one Pod", "all Pods"])
@pytest.mark.parametrize("has_same_names", [False, True], ids=["new names", "same names"])
@pytest.mark.parametrize("gang", ["plain Pods", "a Deployment"])
async def test_a_gang_that_was_replaced_while_the_watch_was_down_has_a_new_uid(gang, has_same_names, replaced):
    old_pods = GANGS[gang](FIRST)
    harness = await start(node_json("a", cpu="4"), *old_pods)
    before = uids(harness)
    for old, new in zip(old_pods[:replaced], GANGS[gang](SECOND), strict=False):
        await harness.delete("Pod", old["metadata"]["name"])
        if has_same_names:
            new["metadata"]["name"] = old["metadata"]["name"]
        harness.api.load([new])

    await harness.relist("Pod")

    assert uids(harness).keys() == before.keys()
    assert (uids(harness) == before) == (replaced < len(old_pods))


@pytest.mark.parametrize("gang", ["plain Pods", "a Deployment"])
async def test_a_gang_without_a_uid_of_its_own_keeps_one_while_it_lasts(gang):
    """The next leader lists the Pods in another order, and the first Pod is replaced."""
    first, second = GANGS[gang](FIRST)
    harness = await start(node_json("a", cpu="4"))
    await add(harness, second, first)
    ref = GroupRef("PodGroup", "ns", "g", uids(harness)["g"])
    harness = await successor(harness)
    assert (await harness.service.reserve_group(ReserveGroupRequest(ref, ME))).held

    before = uids(harness)
    await harness.delete("Pod", first["metadata"]["name"])
    await add(harness, GANGS[gang](SECOND)[0])
    assert uids(harness) == before


@pytest.mark.parametrize(("stuck", "sound"), [(FIRST, SECOND), (SECOND, FIRST)], ids=["older", "newer"])
@pytest.mark.parametrize(
    ("mistake", "want_message"),
    [({"nodeSelector": {"no": "such"}}, "selector"), ({"size": 1}, "1 of 2 members")],
    ids=["selector", "incomplete"],
)
async def test_each_run_of_a_pod_group_is_tried_and_has_its_own_reason(stuck, sound, mistake, want_message, tmp_path):
    full = node_json("a", cpu="2"), pod_json("other", on="a")
    harness = await start(*full, pod_group("g", 2), *run(stuck, None, **mistake), *run(sound, None))
    await add(harness)
    for job, want in ((stuck, want_message), (sound, "cpu")):
        assert want in harness.condition(f"new-{job}-0")["message"]
        assert want in repr(await harness.inspector.explain(ExplainRequest(named(f"new-{job}-0"))))

    await harness.delete("Pod", "other")
    harness.pump()
    plan = await harness.service.plan_group(PlanGroupRequest(GroupRef("PodGroup", "ns", "g")))
    assert not plan.verdict.is_negative
    await add(harness)
    assert set(placed(harness)) == pod_names(sound)
    assert (await check_replay(harness, tmp_path))["identical"]


async def test_a_run_preempts_behind_one_that_never_fits():
    runs = *run(FIRST, None, cpu="100", priority=9), *run(SECOND, None, priority=9)
    harness = await start(node_json("a", cpu="2"), pod_json("low", on="a"), pod_group("g", 2, priority=9), *runs)
    assert harness.evicted == ["low"]
    await harness.terminate("low")
    await add(harness)
    assert set(placed(harness)) == pod_names(SECOND)


async def test_a_caller_holds_the_run_of_the_member_that_it_names():
    runs = *run(FIRST, None, **CALLERS), *run(SECOND, None, **CALLERS)
    harness, member = await start(node_json("a", cpu="4"), pod_group("g", 2), *runs), named(f"new-{SECOND}-0")
    await harness.service.reserve_group(ReserveGroupRequest(member, ME, hold=120))
    await add(harness, node_json("b"))
    assert await bind(harness, member) == pod_names(SECOND)
