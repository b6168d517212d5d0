"""A gang is one run of its workload, and its Jobs say how many Pods each wave has."""

from functools import partial
from unittest.mock import patch

import pytest

from berth_server.api.group_results import GroupState
from berth_server.placement.context import execution_groups
from testkit.builders import ago, metadata
from testkit.calls.replays import check_replay
from testkit.groups.arrivals import FIRST, SECOND, add, all_with_metadata, placed, start, state_of
from testkit.groups.declared_gangs import DISRUPTION_MODE, LABEL, TOPOLOGY_KEY, VOLCANO
from testkit.groups.gang_owners import job_json, joined, pods_of
from testkit.groups.group_objects import RACK, pod_group
from testkit.pods import node_json, pod_json

RUNNING, SUCCEEDED, FAILED = ({"on": "full", "phase": phase} for phase in ("Running", "Succeeded", "Failed"))


def lives(way):
    """Yield a name, what exists, and the Pods of the next wave in the order of their creation. The minimum is 3."""
    job, pods = partial(job_json, minimum=3, way=way), partial(pods_of, minimum=3, way=way)
    resumed = job("a", 3, completions=6, status={"succeeded": 3})
    yield "resumed", [resumed, *pods("a", 3, **SUCCEEDED)], pods("a", 3)
    yield "last-wave", [job("a", 3, completions=5, status={"succeeded": 3})], pods("a", 2)
    yield "failed-indexes", [job("a", 3, completions=5, status={"failedIndexes": "0,2-3"})], pods("a", 2)
    yield "cron", [job(FIRST, 3), *pods(FIRST, 3, **RUNNING), job(SECOND, 3, age=9)], pods(SECOND, 3)
    yield "cron-without-jobs", pods(FIRST, 3, **RUNNING), pods(SECOND, 3)
    yield "sibling", [job("a", 2, ended=50), job("b", 1, age=99)], pods("b", 1)
    yield "sibling-without-jobs", [*pods("a", 2, **SUCCEEDED), *pods("b", 1, **FAILED)], pods("b", 1)
    finished = [job("a", 2, ended=50), job("b", 1, ended=50), *pods("a", 2, **SUCCEEDED)]
    yield "siblings-again", [*finished, job("c", 1, age=50)], [*pods("c", 1), *pods("d", 2)]
    yield "same-name", [*pods("a", 3, **RUNNING), job("a", 3, uid="again", age=9)], pods("a", 3, uid="again")
    yield "job-not-seen-yet", [job("a", 3, ended=70)], pods("a", 3, uid="again")
    yield "service-after-job", [job("a", 3, ended=70)], pods("s", 3, kind="StatefulSet")
    server = all_with_metadata(pods("s", 1, kind="StatefulSet", **RUNNING), creationTimestamp=ago(200))
    yield "cron-beside-a-service", [*server, job(FIRST, 2, ended=50), job(SECOND, 2, age=9)], pods(SECOND, 2)
    if way is not None:
        custom = partial(pods, kind="PyTorchJob")
        yield "successor-restarts", [*custom("a", 3, **SUCCEEDED), *custom("b", 3, **FAILED)], custom("b", 3)
        yield "second-job", [job("a", 3), *pods("a", 3, **RUNNING), job("b", 3, age=9)], pods("b", 3)
        yield "late-launcher", [job("a", 3), *pods("a", 3, **RUNNING), job("b", 1, age=9)], pods("b", 1)


def controller(kind, name, minimum, revision=0):
    meta = metadata(name, "ns", name, 1, annotations={"deployment.kubernetes.io/revision": str(revision)})
    spec = {"selector": {"matchLabels": {"app": name}}, "template": joined({}, minimum, LABEL)}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": meta, "spec": spec}


def labelled_lives():
    def replicas(revision, count, minimum):
        return pods_of(f"d-{revision}", count, minimum, kind="ReplicaSet", labels={"pod-template-hash": revision})

    sets = [controller("ReplicaSet", "d-x", 2, 1), controller("ReplicaSet", "d-y", 4, 2)]
    yield "deployment-grows", sets, [*replicas("y", 2, 4), *replicas("x", 2, 2)]
    yield "rolled-back", [sets[1], controller("ReplicaSet", "d-x", 2, 3)], [*replicas("y", 1, 4), *replicas("x", 1, 2)]
    yield "statefulset-shrinks", [controller("StatefulSet", "s", 2)], pods_of("s", 2, 4, kind="StatefulSet")
    yield "all", [job_json("a", 3, "all", completions=9)], pods_of("a", 3, "all")
    beside = [job_json("a", 1, "all"), *pods_of("a", 1, "all", **RUNNING), job_json("b", 2, "all")]
    yield "all-beside-another", beside, pods_of("b", 2, "all")
    for name, age in (("older", 200), ("newer", 50)):
        loose = [job_json("a", 2, 1, age=age), *pods_of("a", 2, 1, **RUNNING), job_json("b", 3, "all")]
        yield f"all-beside-{name}-single-pods", loose, pods_of("b", 3, "all")
    both = [job_json("a", 1, 3), job_json("b", 2, "all")]
    yield "all-within-a-larger-minimum", both, [*pods_of("a", 1, 3), *pods_of("b", 2, "all")]
    basic = pods_of("a", 3, 3, schedulingGroup={"podGroupName": "a-basic"})
    yield "default-pod-group", [job_json("a", 3, 3), pod_group("a-basic", 1)], basic


def owned_by(thing, kind, name, uid):
    return all_with_metadata([thing], ownerReferences=[{"kind": kind, "name": name, "uid": uid, "controller": True}])[0]


def lives_with_leftovers(way):
    """The Pods of an earlier run have not been deleted yet."""
    pods = partial(pods_of, minimum=3, way=way)

    def stored(kind, name, uid=""):
        return all_with_metadata([controller(kind, name, "")], uid=uid or name)[0]

    of_set = partial(pods, kind="StatefulSet", labels={"leaderworkerset.sigs.k8s.io/name": "s"})
    old = [stored("StatefulSet", "s"), *of_set("w", 2, **RUNNING)]
    workers, new = stored("StatefulSet", "x"), [*of_set("s", 1), *of_set("x", 2)]
    yield "leader-gone", [*old, owned_by(stored("StatefulSet", "w"), "Pod", "s-0", "gone"), workers], new
    yield "workers-set-gone", [*old, workers], new
    replaced = [*of_set("s", 1), *of_set("w", 2, uid="again")]
    yield "workers-set-replaced", [*old, stored("StatefulSet", "w", "again")], replaced
    leader = of_set("s", 1, **RUNNING)
    led = owned_by(stored("StatefulSet", "w"), "Pod", "s-0", leader[0]["metadata"]["uid"])
    yield "leader-stays", [*old[:2], *leader, led], of_set("w", 1)

    def replicas(revision, count, **fields):
        return pods(f"d-{revision}", count, kind="ReplicaSet", labels={"pod-template-hash": revision}, **fields)

    for name, uids, count in (("deployment-replaced", "12", 3), ("rollout", "11", 1)):
        sets = [
            owned_by(stored("ReplicaSet", f"d-{at}"), "Deployment", "d", uid)
            for at, uid in zip("xy", uids, strict=True)
        ]
        yield name, [*sets, *replicas("x", 3, **RUNNING)], replicas("y", count)
    custom = partial(pods, "a", 3, kind="PyTorchJob")
    yield "custom-kind-replaced", custom(**RUNNING), custom(uid="again")

    def bare(name, count, age=100, ended=None, **fields):
        made = [joined(pod_json(f"{name}-{at}", **fields), 3, way) for at in range(count)]
        if ended is not None:
            for pod in made:
                pod["status"]["conditions"] = [{"type": "Ready", "status": "False", "lastTransitionTime": ago(ended)}]
        return all_with_metadata(made, creationTimestamp=ago(age))

    yield "driver-gone", pods("driver", 2, kind="Pod", **RUNNING), bare("new", 3)
    for name, ended in (("bare", 80), ("bare-without-times", None)):
        finished = bare("a", 4, ended=ended, **SUCCEEDED)
        yield f"{name}-again", finished, bare("new", 3)
        failed = [*bare("b", 2, 50, ended and 40, **SUCCEEDED), *bare("c", 1, 50, ended and 40, **FAILED)]
        yield f"{name}-retry", [*finished, *failed], bare("new", 1)
    yield "bare-spare", bare("a", 3, ended=2, **SUCCEEDED), bare("new", 1)


def lives_of_tasks():
    """Each Job is the task of its name."""

    def job(name, size, **fields):
        made = job_json(name, size, 0, VOLCANO, **fields)
        made["spec"]["template"]["metadata"]["labels"] = {"volcano.sh/task-spec": name}
        return made

    def pods(name, count, **fields):
        return pods_of(name, count, 0, VOLCANO, labels={"volcano.sh/task-spec": name}, **fields)

    yield "collected", [job("a", 2, ended=50), job("b", 1)], pods("b", 1)
    yield "spare-members", [job("a", 3), job("b", 3)], [*pods("a", 2), *pods("b", 1)]
    resumed = [job("a", 2, completions=4, status={"succeeded": 2}), *pods("a", 2, **SUCCEEDED)]
    yield "resumed", [*resumed, job("b", 2), *pods("b", 2, **RUNNING)], pods("a", 2)


def cases():
    for name, things, wave in lives_of_tasks():
        yield pytest.param([*VOLCANO.groups("g", 3, minTaskMember={"a": 2, "b": 1}), *things], wave, id=f"task-{name}")
    for way, groups in (
        (LABEL, []),
        (VOLCANO, VOLCANO.groups("g", 3)),
        (None, all_with_metadata([pod_group("g", 3)], creationTimestamp=ago(60))),
    ):
        for name, things, wave in (
            *lives(way),
            *lives_with_leftovers(way),
            *(labelled_lives() if way is LABEL else ()),
        ):
            yield pytest.param([*groups, *things], wave, id=f"{name}-{way.name if way else 'workload-api'}")


def started(harness):
    return sum(name.startswith("new") for name in placed(harness))


@pytest.mark.one_in(11)
@pytest.mark.parametrize(("things", "wave"), list(cases()))
@pytest.mark.parametrize("after_failover", [False, True], ids=["watched", "listed"])
async def test_a_wave_starts_whole(things, wave, after_failover):
    things = [node_json("a", cpu=str(len(wave) - 1)), *things, *all_with_metadata(wave, creationTimestamp=ago(5))]
    harness = await start(*(things if after_failover else ()))
    await add(harness, *(() if after_failover else things))
    assert started(harness) == 0
    await add(harness, node_json("b", cpu="1"))
    assert started(harness) == len(wave)


@pytest.mark.parametrize(
    ("way", "minimum", "change"),
    [
        pytest.param(LABEL, "all", {"spec": {"parallelism": 2}}, id="partial-admission"),
        pytest.param(LABEL, 3, {"status": {"succeeded": 1}}, id="status"),
        pytest.param(None, 3, {"status": {"succeeded": 1}}, id="status-with-workload-api"),
    ],
)
async def test_a_change_of_the_job_alone_wakes_the_gang(way, minimum, change, tmp_path):
    job, groups = job_json("a", 3, minimum, way), [] if way else [pod_group("g", 3)]
    harness = await start(node_json("a", cpu="2"), job, *groups, *pods_of("a", 2, minimum, way))
    assert started(harness) == 0
    await (
        harness.set_status("Job", "a", **change["status"]) if "status" in change else harness.change("Job", "a", change)
    )
    harness.pump()
    await add(harness)
    assert started(harness) == 2
    assert (await check_replay(harness, tmp_path))["identical"]


@pytest.mark.parametrize("fields", [{}, {"schedulingGroup": {"podGroupName": "a-basic"}}], ids=["alone", "hidden"])
async def test_the_job_may_be_seen_after_its_pods(fields):
    harness = await start(node_json("a", cpu="2"), *pods_of("a", 2, "all", **fields))
    assert started(harness) == 0
    await add(harness, job_json("a", 2, "all"))
    assert started(harness) == 2


async def test_a_resumed_gang_that_waits_is_not_shown_as_scheduled():
    job = job_json("a", 3, 3, completions=6, status={"succeeded": 3})
    harness = await start(job, *pods_of("a", 3, 3, **SUCCEEDED), *pods_of("a", 3, 3))
    await add(harness)
    assert await state_of(harness) is GroupState.UNSCHEDULABLE


@pytest.mark.parametrize("running", [2, 3], ids=["replacement", "spare"])
@pytest.mark.parametrize("names", [(FIRST, SECOND), (SECOND, FIRST)], ids=["older", "newer"])
async def test_a_run_without_room_does_not_block_another_in_its_pod_group(running, names):
    going, waiting = (partial(pods_of, name, minimum=3, way=None) for name in names)
    harness = await start(
        node_json("a", cpu="1"), pod_group("g", 3), *going(running, **RUNNING), *going(1), *waiting(3)
    )
    assert f"new-{names[0]}-0" in placed(harness)


async def test_the_record_of_an_earlier_run_does_not_count():
    record = {"type": "berth.dev/MembersSucceeded", "status": "True", "message": "3 succeeded: x,y,z"}
    group = pod_group("g", 3) | {"status": {"conditions": [record | {"lastTransitionTime": ago(200)}]}}
    assert not started(await start(node_json("a"), group, job_json("a", 1, 3, None), *pods_of("a", 1, 3, None)))
    assert started(await start(node_json("a"), group, job_json("a", 1, 3, None, age=300), *pods_of("a", 1, 3, None)))


async def test_each_run_has_its_own_domain_and_is_evicted_alone(tmp_path):
    terms = {TOPOLOGY_KEY: RACK, DISRUPTION_MODE: "all"}
    harness = await start(*(node_json(name, cpu="2", labels={RACK: name}) for name in "ab"))
    await add(harness, *all_with_metadata([*pods_of(FIRST, 2, 2), *pods_of(SECOND, 2, 2)], annotations=terms))
    assert started(harness) == 4
    assert (await check_replay(harness, tmp_path))["identical"]
    await add(harness, pod_json("urgent", priority=9))
    assert len(harness.evicted) == 2

    for name in placed(harness):
        await harness.delete("Pod", name)
    await harness.drive()
    assert not list(harness.service.state.groups)


async def test_neither_a_list_nor_equal_members_cost_a_pass_each():
    jobs = [thing for name in "abcdefgh" for thing in (job_json(name, 2, 2), *pods_of(name, 2, 2, **RUNNING))]
    with patch.object(execution_groups, "executions_of", wraps=execution_groups.executions_of) as passes:
        harness = await start(node_json("a", cpu="20"), job_json("z", 20, 20), *jobs)
        await add(harness, *pods_of("z", 20, 20))
    assert (started(harness), len(harness.service.state.groups)) == (20, 9)
    assert passes.call_count < 10
