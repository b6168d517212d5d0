"""A caller gets what it has named, or a refusal before anything is evicted."""

import pytest

from berth_server.api.errors import Reason
from berth_server.api.requests import BindGroupRequest, ReleaseGroupRequest, ReserveGroupRequest, WaitScope
from testkit.calls.holders import ME, MINE, Gang, OnePod, error_of, full, running, waiting
from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import named, node_json, node_of, pod_json
from testkit.victims.preempting import Preempting


@pytest.mark.parametrize(
    ("holder", "more", "scope", "want"),
    [
        pytest.param(Gang, [], WaitScope.ITEM, Reason.MEMBER_OF_GROUP, id="a member as an item"),
        pytest.param(OnePod, [], WaitScope.GROUP, Reason.INVALID_FIELD, id="an item as a group"),
        pytest.param(
            Gang, [member_pod("x", scheduler="other")], WaitScope.GROUP, Reason.NOT_ELIGIBLE, id="a foreign member"
        ),
    ],
)
async def test_a_wait_has_the_checks_of_a_plain_call(holder, more, scope, want):
    h = await full(holder(), *more, priority=0)
    assert ((await error_of(await waiting(h, scope=scope))).reason, h.evicted) == (want, [])


@pytest.mark.parametrize(
    ("things", "want_reason", "want_words"),
    [
        pytest.param([pod_json("mine", gates=["kueue"], **MINE)], "SchedulingGated", "kueue", id="a gate"),
        pytest.param(Gang().objects(gates=["kueue"]), "Gated", "scheduling gates", id="a gated gang"),
        pytest.param(Gang().objects()[:2], "WaitingForGroupMembers", "1 of 2", id="a missing member"),
        pytest.param([member_pod("mine", **MINE)], "GroupNotFound", "does not exist", id="a missing group"),
        pytest.param([pod_json("mine", cpu="9", **MINE)], "Unschedulable", "Insufficient cpu", id="no capacity"),
    ],
)
async def test_a_wait_that_runs_out_names_its_obstacle(things, want_reason, want_words):
    h = await Preempting(node_json(), *things).start()
    await h.drive()
    answer = (await waiting(h, seconds=1)).result()
    assert answer.reason == want_reason
    assert want_words in answer.message


async def test_a_wait_that_runs_out_just_before_an_attempt_names_the_last_rejection(caller):
    h = await full(caller)
    call = await waiting(h, seconds=3)
    h.service.queue.activate(next(iter(h.service.reader.waiters.with_open_call)), h.clock.monotonic(), reset=True)
    await h.advance(2)
    answer = await call
    assert answer.reason == "Unschedulable"
    assert "cpu" in answer.message


# --- a member is replaced -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("reconnects", [False, True], ids=["one call", "a repeated call"])
@pytest.mark.parametrize("binds", [True, False], ids=["bind", "release"])
@pytest.mark.parametrize(
    "heir", [member_pod("heir", **MINE), member_pod("mine", uid="new", **MINE)], ids=["Job", "Set"]
)
async def test_a_gang_keeps_the_name_of_a_replaced_member(heir, binds, reconnects):
    h = await full(Gang())
    call = await waiting(h)
    await h.delete("Pod", "mine")
    h.put(heir)
    await h.run_for(1)
    if reconnects:
        call.cancel()
        await h.rest()
        call = await waiting(h)
    await h.delete("Pod", "running")
    await h.run_for(2)
    assert len(call.result().reservations) == 2
    if binds:
        await h.service.bind_group(BindGroupRequest(named("mine"), ME))
    else:
        await h.service.release_group(ReleaseGroupRequest(named("mine"), ME))
    await h.run_for(1)
    assert (bool(node_of(h, "peer")), h.reservations, h.service.reader.waiters.named_by) == (binds, [], {})


# --- two runs overlap in one PodGroup -------------------------------------------------------------------------------


def owned_by(kind, name):
    return [{"apiVersion": "batch/v1", "kind": kind, "name": name, "uid": f"uid-{name}", "controller": True}]


def pod_of(job, name):
    pod = member_pod(name, **MINE)
    pod["metadata"]["ownerReferences"] = owned_by("Job", job)
    return pod


def run_of(name, minute):
    """Build a Job of one CronJob, with its Pods NAME-0 and NAME-1."""
    job_name = f"train-{29000000 + minute}"
    metadata = {"name": job_name, "namespace": "ns", "uid": f"uid-{job_name}", "resourceVersion": "1"}
    metadata |= {"ownerReferences": owned_by("CronJob", "train"), "creationTimestamp": f"2026-01-01T00:0{minute}:00Z"}
    spec = {"parallelism": 2, "completions": 2, "template": {"spec": member_pod("")["spec"]}}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec}
    return [job, pod_of(job_name, f"{name}-0"), pod_of(job_name, f"{name}-1")]


async def overlapping(*more, cpu="4"):
    things = node_json(cpu=cpu), pod_group("g", 2, priority=10), *run_of("old", 0), *run_of("new", 1), *more
    h = await Preempting(*things).start()
    await h.drive()
    return h


def names_of(reservations):
    return sorted(held.name for held in reservations)


@pytest.mark.parametrize("run", ["old", "new"])
async def test_a_wait_reserves_the_run_of_its_member(run):
    h = await overlapping()
    assert names_of((await waiting(h, f"{run}-0")).result().reservations) == [f"{run}-0", f"{run}-1"]


@pytest.mark.parametrize("is_replaced", [True, False], ids=["replaced", "its Job has no Pods left"])
async def test_a_wait_stays_with_the_run_of_a_deleted_member(is_replaced):
    h = await overlapping(running(10), cpu="2")
    call = await waiting(h, "new-0", seconds=6)
    await h.delete("Pod", "new-0")
    if is_replaced:
        h.put(pod_of("train-29000001", "new-2"))
    else:
        await h.delete("Pod", "new-1")
    await h.delete("Pod", "running")
    await h.run_for(6)
    assert names_of(call.result().reservations) == (["new-1", "new-2"] if is_replaced else [])
    assert len(h.reservations) == 2 * is_replaced


async def waits_for(h, name):
    return await (await waiting(h, name))


OTHER_CALLS = {
    "reserve": lambda h, name: h.service.reserve_group(ReserveGroupRequest(named(name), ME)),
    "wait": waits_for,
    "bind": lambda h, name: h.service.bind_group(BindGroupRequest(named(name), ME)),
}


@pytest.mark.parametrize("call", OTHER_CALLS.values(), ids=OTHER_CALLS)
@pytest.mark.parametrize(("held", "other"), [("old", "new"), ("new", "old")])
async def test_a_call_for_one_run_leaves_the_hold_of_another(held, other, call):
    h = await overlapping()
    await h.service.reserve_group(ReserveGroupRequest(named(f"{held}-0"), ME))
    assert (await error_of(call(h, f"{other}-0"))).metadata["why"] == "OtherRun"
    assert await h.service.release_group(ReleaseGroupRequest(named(f"{other}-0"), ME)) == 0
    await h.service.bind_group(BindGroupRequest(named(f"{held}-1"), ME))
    await h.run_for(1)
    assert (node_of(h, f"{held}-0"), node_of(h, f"{other}-0")) == ("n1", "")
    assert (await error_of(OTHER_CALLS["bind"](h, f"{other}-0"))).reason is Reason.UNKNOWN_RESERVATION
    assert (await error_of(waits_for(h, f"{held}-0"))).metadata["why"] == "AlreadyAssigned"


async def test_a_call_for_one_run_leaves_the_turn_of_another():
    h = await overlapping(running(10), cpu="2")
    call = await waiting(h, "new-0")
    assert (await error_of(waits_for(h, "old-0"))).metadata["why"] == "OtherRun"
    await h.service.release_group(ReleaseGroupRequest(named("old-0"), ME))
    await h.delete("Pod", "running")
    await h.run_for(2)
    assert names_of(call.result().reservations) == ["new-0", "new-1"]
