"""A run of a gang keeps its UID, its hold and its own verdict, whatever the other runs do."""

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import BindGroupRequest, GroupRef, PlanGroupRequest, ReserveGroupRequest
from testkit.calls.holders import ME, successor
from testkit.calls.replays import check_replay
from testkit.groups.arrivals import FIRST, SECOND, add, placed, start
from testkit.groups.declared_gangs import LABEL, VOLCANO
from testkit.groups.gang_owners import job_json, pods_of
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


async def test_the_uid_of_a_deleted_run_does_not_name_the_next():
    harness = await start(node_json("a", cpu="4"), *run(FIRST, LABEL, **CALLERS))
    ref = await hold(harness)
    await add(harness, *run(SECOND, LABEL, age=9, **CALLERS))
    for name in sorted(pod_names(FIRST)):
        await harness.delete("Pod", name)
    harness.pump()
    with pytest.raises(PlacementError) as raised:
        await harness.service.reserve_group(ReserveGroupRequest(ref, ME))
    assert raised.value.reason is Reason.STALE_ITEM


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
