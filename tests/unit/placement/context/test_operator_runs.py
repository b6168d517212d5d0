"""The runs of workloads that are no Jobs, of which Berth sees little more than the Pods. The minimum is 4."""

from functools import partial

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import BindGroupRequest, ReserveGroupRequest
from berth_server.kube.memory.edits import merge_patch
from testkit.builders import ago, metadata
from testkit.calls.holders import ME
from testkit.calls.replays import check_replay
from testkit.groups.declared_gangs import LABEL, MIN_COUNT, TOPOLOGY_KEY, VOLCANO
from testkit.groups.gang_owners import job_json, joined, pods_of
from testkit.groups.group_objects import RACK, pod_group
from testkit.groups.members import Pods
from testkit.pods import named, node_json, pod_json
from testkit.victims.preempting import Preempting

RUNNING, SUCCEEDED, FAILED = ({"on": "full", "phase": phase} for phase in ("Running", "Succeeded", "Failed"))
GROUPS = {LABEL: [], VOLCANO: VOLCANO.groups("g", 4), None: [pod_group("g", 4)]}
GROUPS[None] = [merge_patch(group, {"metadata": {"creationTimestamp": ago(900)}}) for group in GROUPS[None]]


def pods(name, count, way=LABEL, *, kind="RayCluster", age=None, ended=None, minimum=4, **fields):
    """Build Pods of a workload. Placed ones are 100 s old unless `age` says otherwise, and waiting ones are new."""
    made = pods_of(name, count, minimum, way, kind=kind, **fields)
    age = age or (100 if "on" in fields else 1)
    for pod in made:
        pod["metadata"]["name"] += f"-{age}"
        pod["metadata"] |= {"uid": f"ns/{pod['metadata']['name']}", "creationTimestamp": ago(age)}
        if ended:
            pod["status"]["conditions"] = [{"type": "Ready", "status": "False", "lastTransitionTime": ago(ended)}]
    return made


def stateful_set(name, replicas, way=LABEL):
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": joined({}, 4, way)}
    spec["podManagementPolicy"] = "Parallel"
    return {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata(name, "ns", name, 1), "spec": spec}


def waves(way):
    """Yield a name, what exists, and the Pods that must start together."""
    ray = partial(pods, way=way)
    shards = partial(ray, kind="StatefulSet")
    yield "new-head-after-scale-down", ray("a", 1, **RUNNING), ray("a", 1)
    yield "two-replacements-after-scale-down", ray("a", 1, **RUNNING), ray("a", 2)
    yield "three-replacements", ray("a", 1, **RUNNING), ray("a", 3)
    yield "retry-beside-its-failed-pod", ray("a", 1, ended=5, **FAILED), ray("a", 1)
    failed_twice = [*ray("a", 1, ended=60, **FAILED), *ray("a", 1, age=50, ended=5, **FAILED)]
    yield "second-retry", failed_twice, ray("a", 1)
    yield "retry-beside-one-success", ray("a", 1, ended=50, **SUCCEEDED), ray("a", 1)
    yield "retry-of-a-spare", [*ray("a", 4, ended=50, **SUCCEEDED), *ray("a", 1, ended=5, **FAILED)], ray("a", 1)
    spare_failed_first = [*ray("a", 4, ended=20, **SUCCEEDED), *ray("a", 1, ended=30, **FAILED)]
    yield "retry-of-a-spare-that-failed-first", spare_failed_first, ray("a", 1)
    retried_spare = [*spare_failed_first, *ray("a", 1, age=15, ended=10, **SUCCEEDED)]
    yield "next-step-after-a-retry", retried_spare, ray("a", 4)
    two_failures = [*ray("a", 1, ended=60, **FAILED), *ray("a", 1, age=99, ended=5, **FAILED)]
    yield "retry-after-a-collected-retry", two_failures, ray("a", 1)
    successes = [*ray("a", 1, ended=70, **SUCCEEDED), *ray("a", 1, age=50, ended=40, **SUCCEEDED)]
    yield "retry-after-a-successful-retry", [*two_failures, *successes], ray("a", 1)
    yield "next-step", ray("a", 4, ended=50, **SUCCEEDED), ray("a", 4)
    yield "next-step-without-times", ray("a", 4, **SUCCEEDED), ray("a", 4)
    yield "next-step-after-collection", ray("a", 2, ended=50, **SUCCEEDED), ray("a", 4)
    yield "shrunk-stateful-set", [stateful_set("s", 2, way), *shards("s", 1, **RUNNING)], shards("s", 1)
    evicted = [*shards("s", 2, **FAILED), stateful_set("s", 1, way)]
    yield "replicas-outrank-failed-pods", evicted, shards("s", 1)
    yield "beside-a-launcher", [job_json("l", 1, 4, way), *ray("l", 1, kind="Job", **RUNNING)], ray("a", 2)
    yield "two-halves", [], [*ray("a", 2, age=9), *ray("b", 2)]
    yield "half-replaced", ray("a", 2, **RUNNING), ray("b", 2)
    yield "head-of-another-kind", ray("a", 4, **RUNNING), ray("b", 1, kind="Head")
    yield "head-of-another-size", ray("a", 4, cpu="2", **RUNNING), ray("b", 1)
    evaluator = ray("b", 1, labels={"example.com/evaluates": "a"})
    yield "small-workload-with-other-labels", ray("a", 4, **RUNNING), evaluator
    for role in ("app.kubernetes.io/component", "volcano.sh/task-spec"):
        trainers = ray("a", 4, labels={role: "trainer"}, **RUNNING)
        yield f"small-workload-of-another-{role.partition('/')[2]}", trainers, ray("b", 1, labels={role: "evaluator"})
    yield "third-half", [*ray("a", 2, **RUNNING), *ray("b", 2, **RUNNING)], ray("c", 1)
    sets = [stateful_set("s", 4, way), *shards("s", 4, **RUNNING)]
    yield "small-stateful-set", [*sets, stateful_set("t", 1, way)], shards("t", 1)
    if way is not None:  # different workloads in one PodGroup of the Workload API are one gang
        yield "second-cluster", ray("a", 4, **RUNNING), ray("b", 4)
        yield "second-cluster-with-other-labels", ray("a", 4, **RUNNING), ray("b", 4, labels={"new": "label"})
        yield "second-cluster-of-another-size", ray("a", 4, cpu="2", **RUNNING), ray("b", 4)
        yield "second-cluster-beside-a-shrunk-one", ray("a", 2, **RUNNING), ray("b", 4)
        yield "replacements-beside-a-twin", [*ray("a", 2, **RUNNING), *ray("b", 4, **RUNNING)], ray("a", 2)
        yield "second-stateful-set", [*sets, stateful_set("t", 4, way)], shards("t", 4)


def started(harness):
    return sum(name.startswith("new") for name in Pods().placed(harness))


async def start(*things):
    harness = await Preempting(node_json("full", cpu="0"), *things).start()
    await harness.drive()
    return harness


async def arrive(harness, *things):
    """Create the objects a second apart, and then give Berth the time for its backoff."""
    for thing in things:
        harness.put(thing)
        await harness.drive()
        await harness.run_for(1, step=1)
    await harness.run_for(25, step=5)


@pytest.mark.one_in(5)
@pytest.mark.parametrize(
    ("things", "wave"),
    [
        pytest.param([*groups, *things], wave, id=f"{name}-{way.name if way else 'workload-api'}")
        for way, groups in GROUPS.items()
        for name, things, wave in waves(way)
    ],
)
@pytest.mark.parametrize("after_failover", [False, True], ids=["watched", "listed"])
async def test_a_wave_starts_whole(things, wave, after_failover, tmp_path):
    harness = await start(node_json("a", cpu=str(len(wave) - 1)), *things, *(wave if after_failover else ()))
    await arrive(harness, *(() if after_failover else wave))
    assert started(harness) == 0
    await arrive(harness, node_json("b", cpu="1"))
    assert started(harness) == len(wave)
    assert (await check_replay(harness, tmp_path))["identical"]


def gated(made):
    return [merge_patch(pod, {"spec": {"schedulingGates": [{"name": "example.com/wait"}]}}) for pod in made]


def deleted(made):
    return [merge_patch(pod, {"metadata": {"deletionTimestamp": ago(1)}}) for pod in made]


DRIVER = joined(pod_json("driver", **RUNNING), 4, LABEL)
INCOMPLETE = {
    "first-wave": pods("a", 3),
    "next-step": [*pods("a", 4, ended=50, **SUCCEEDED), *pods("a", 2)],
    "second-cluster": [*pods("a", 4, **RUNNING), *pods("b", 2)],
    "second-cluster-whose-labels-name-it": [
        *pods("a", 4, labels={"cluster": "a", "added-later": "yes"}, **RUNNING),
        *pods("b", 2, labels={"cluster": "b"}),
    ],
    "restart-after-failure": [*pods("a", 4, ended=5, **FAILED), *pods("a", 3)],
    "restart-beside-a-success": [*pods("a", 3, ended=5, **FAILED), *pods("a", 1, ended=9, **SUCCEEDED), *pods("a", 2)],
    "next-step-after-a-retry": [
        *pods("a", 1, ended=60, **FAILED),
        *pods("a", 3, ended=30, **SUCCEEDED),
        *pods("a", 1, age=50, ended=20, **SUCCEEDED),
        *pods("a", 2),
    ],
    "first-wave-after-another-workload": [*pods("a", 1, ended=50, **FAILED), *pods("b", 2)],
    "first-wave-in-a-used-pod-group": [*GROUPS[None], *pods("a", 1, None, ended=50, **FAILED), *pods("b", 2, None)],
    "restart-beside-deleted-pods": [*deleted(pods("a", 2, **RUNNING)), *pods("a", 2)],
    "stateful-set-owes-more": [
        stateful_set("s", 4),
        *pods("s", 1, kind="StatefulSet", **RUNNING),
        *pods("s", 2, kind="StatefulSet"),
    ],
    "stateful-set-with-only-deleted-pods": [
        stateful_set("s", 2),
        *deleted(pods("s", 2, kind="StatefulSet", **RUNNING)),
        *pods("a", 1, **RUNNING),
        *pods("a", 1),
    ],
    "job-beside-a-service": [*pods("a", 1, **RUNNING), job_json("j", 1, 4), *pods("j", 1, kind="Job")],
    "gated-member": [*pods("a", 1, **RUNNING), *pods("a", 1), *gated(pods("a", 1, age=2))],
    "executors-of-a-driver": [DRIVER, *pods("driver", 2, kind="Pod", uid=DRIVER["metadata"]["uid"])],
    "member-with-a-lower-minimum": [*pods("a", 1, kind="Head", minimum=1, **RUNNING), *pods("b", 2)],
}


@pytest.mark.parametrize("things", INCOMPLETE.values(), ids=INCOMPLETE)
async def test_a_part_of_a_wave_waits_however_long_the_rest_takes(things):
    harness = await start(node_json("a", cpu="9"), *things)
    await arrive(harness)
    assert started(harness) == 0


async def test_a_scale_down_of_its_stateful_set_starts_the_replacement():
    harness = await start(node_json("a", cpu="9"), *INCOMPLETE["stateful-set-owes-more"])
    await arrive(harness)
    await harness.change("StatefulSet", "s", {"spec": {"replicas": 3}})
    harness.pump()
    await arrive(harness)
    assert started(harness) == 2


async def test_the_rest_of_a_wave_that_is_being_deleted_does_not_start():
    wave = pods("a", 3)
    harness = await start(node_json("a", cpu="2"), *pods("a", 1, **RUNNING), *wave)
    await arrive(harness)
    for pod in wave:
        await harness.delete("Pod", pod["metadata"]["name"])
        await harness.drive()
        assert started(harness) == 0


async def test_a_complete_wave_does_not_wait_for_more():
    assert started(await start(node_json("a", cpu="4"), *pods("a", 4))) == 4


async def test_each_cluster_has_its_own_domain():
    harness = await start(*(node_json(name, cpu="4", labels={RACK: name}) for name in "ab"))
    both = [*pods("a", 4, age=50), *pods("b", 4)]
    await arrive(harness, *(merge_patch(pod, {"metadata": {"annotations": {TOPOLOGY_KEY: RACK}}}) for pod in both))
    assert started(harness) == 8


IN_ONE_RACK = {"metadata": {"annotations": {TOPOLOGY_KEY: RACK}}}


def in_one_rack(thing, way):
    """Put the topology key on the PodGroup if the gang has one, and otherwise on the Pods and their templates."""
    if (way is VOLCANO) != (thing["kind"] not in ("Pod", "StatefulSet", "Job")):
        return thing
    return merge_patch(thing, {"spec": {"template": IN_ONE_RACK}} if "template" in thing["spec"] else IN_ONE_RACK)


def two_racks(way):
    """Yield a name, workloads in the racks a and b, and a replacement for the second workload."""
    for kind in ("RayCluster", "StatefulSet", "Job"):
        of_kind = partial(pods, way=way, kind=kind)
        for older, newer in ((2, 4), (4, 2), (2, 2)):
            if kind == "Job" and newer < 4:
                continue  # the Pods of a Job need the whole minimum
            controllers = {
                "RayCluster": [],
                "StatefulSet": [stateful_set("s", older, way), stateful_set("t", newer, way)],
                "Job": [job_json("s", older, 4, way), job_json("t", newer, 4, way, age=50)],
            }
            in_a = of_kind("s", older, on="a", phase="Running")
            in_b = of_kind("t", newer - 1, on="b", phase="Running", age=50)
            yield f"{kind}-{older}-{newer}", [*controllers[kind], *in_a, *in_b], of_kind("t", 1)[0]


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("things", "replacement"),
    [
        pytest.param(
            [in_one_rack(thing, way) for thing in (*GROUPS[way], *things)],
            in_one_rack(replacement, way),
            id=f"{name}-{way.name}",
        )
        for way in (LABEL, VOLCANO)
        for name, things, replacement in two_racks(way)
    ],
)
@pytest.mark.parametrize("order", ["watched", "listed", "nodes-last"])
async def test_workloads_in_two_domains_are_two_runs(things, replacement, order, tmp_path):
    nodes = [node_json(name, cpu="9", labels={RACK: name}) for name in "ab"]
    listed, watched = {
        "watched": (nodes, [*things, replacement]),
        "listed": ([*nodes, *things, replacement], []),
        "nodes-last": ([*things, replacement], nodes),
    }[order]
    harness = await start(*listed)
    for thing in watched:
        harness.put(thing)
    await arrive(harness)
    assert Pods().placed(harness).get(replacement["metadata"]["name"]) == "b"
    assert (await check_replay(harness, tmp_path))["identical"]


async def test_halves_in_one_domain_stay_one_run():
    halves = [*pods("a", 2, on="a", phase="Running"), *pods("b", 2, on="b", phase="Running", age=50)]
    nodes = [node_json(name, cpu="9", labels={RACK: "one"}) for name in "ab"]
    harness = await start(*nodes, *(in_one_rack(pod, LABEL) for pod in halves))
    assert {item.group for item in harness.service.state.items.values()} == {"g"}


async def test_the_head_of_a_shrunk_cluster_preempts():
    cluster = [*pods("a", 1, priority=9, **RUNNING), *pods("a", 1, priority=9)]
    harness = await start(node_json("a", cpu="1"), pod_json("low", on="a"), *cluster)
    await arrive(harness)
    assert harness.evicted == ["low"]


async def test_a_caller_binds_the_head_of_a_shrunk_cluster_and_may_repeat_the_call():
    [head] = pods("a", 1, labels={"berth.dev/placed-by": "me"})
    harness = await start(node_json("a"), *pods("a", 1, **RUNNING), head)
    member = named(head["metadata"]["name"])
    assert (await harness.service.reserve_group(ReserveGroupRequest(member, ME))).held
    for _ in range(2):
        await harness.service.bind_group(BindGroupRequest(member, ME))
        await harness.drive()
    assert started(harness) == 1


@pytest.mark.parametrize(
    ("way", "want_field", "kind", "edit"),
    [
        (
            LABEL,
            f"the annotation {MIN_COUNT} of the waiting Pods",
            "Pod",
            {"metadata": {"annotations": {MIN_COUNT: "1"}}},
        ),
        (VOLCANO, "minMember", VOLCANO.kind, {"spec": {"minMember": 1}}),
        (None, "minCount", "PodGroup", {"spec": {"schedulingPolicy": {"gang": {"minCount": 1}}}}),
    ],
    ids=["label", "volcano", "workload-api"],
)
async def test_why_names_the_edit_that_starts_a_cluster_without_survivors(way, want_field, kind, edit):
    [head] = pods("a", 1, way)
    name = head["metadata"]["name"]
    harness = await start(node_json("a"), *GROUPS[way], head)
    await arrive(harness)
    want = f"has 1 of 4 members; if the missing 3 will not be created, lower {want_field}"
    assert want in harness.condition(name)["message"]
    assert want in repr(await harness.inspector.explain(ExplainRequest(named(name))))
    await harness.change(kind, name if kind == "Pod" else "g", edit)
    harness.pump()
    await arrive(harness)
    assert started(harness) == 1


async def assert_says(harness, pod, want):
    name = pod["metadata"]["name"]
    assert want in harness.condition(name)["message"]
    assert want in repr(await harness.inspector.explain(ExplainRequest(named(name))))


@pytest.mark.parametrize("way", [LABEL, VOLCANO], ids=["label", "volcano"])
async def test_why_names_the_edit_that_starts_a_small_workload_that_looks_like_a_copy(way):
    [small] = pods("b", 1, way)
    harness = await start(node_json("a"), *GROUPS[way], *pods("a", 4, way, **RUNNING), small)
    await arrive(harness)
    field = f"the annotation {MIN_COUNT}" if way is LABEL else "minMember"
    cause = "RayCluster/b looks like a copy of RayCluster/a, so it needs a minimum of its own"
    await assert_says(harness, small, f"has 1 of 4 members; {cause}: if it has all its Pods, lower {field}")
    if way is LABEL:
        await harness.change("Pod", small["metadata"]["name"], {"metadata": {"annotations": {MIN_COUNT: "1"}}})
    else:
        await harness.change(VOLCANO.kind, "g", {"spec": {"minMember": 1}})
    harness.pump()
    await arrive(harness)
    assert started(harness) == 1


@pytest.mark.parametrize("way", GROUPS, ids=["label", "volcano", "workload-api"])
@pytest.mark.parametrize("after_failover", [False, True], ids=["watched", "listed"])
async def test_why_counts_only_the_members_that_exist(way, after_failover):
    [new] = pods("s", 1, way, kind="StatefulSet")
    things = [*GROUPS[way], stateful_set("s", 3, way), *pods("s", 1, way, kind="StatefulSet", **RUNNING)]
    harness = await start(node_json("a"), *things, *([new] if after_failover else []))
    await arrive(harness, *([] if after_failover else [new]))
    await assert_says(harness, new, "has 2 of 4 members, and needs 3 because it has started; if the missing 1 will not")
    assert harness.condition(new["metadata"]["name"])["message"].endswith(" to 2")
    edits = {
        LABEL: ("StatefulSet", "s", {"spec": {"template": {"metadata": {"annotations": {MIN_COUNT: "2"}}}}}),
        VOLCANO: (VOLCANO.kind, "g", {"spec": {"minMember": 2}}),
        None: ("PodGroup", "g", {"spec": {"schedulingPolicy": {"gang": {"minCount": 2}}}}),
    }
    await harness.change(*edits[way])
    harness.pump()
    await arrive(harness)
    assert started(harness) == 1


@pytest.mark.parametrize(
    ("other", "want_end"),
    [
        pytest.param("Job", "has 2 of 4 members", id="job"),
        pytest.param("StatefulSet", "of the waiting Pods and of their template to 2", id="stateful-set"),
    ],
)
@pytest.mark.parametrize("names", ["ab", "ba", "cd", "dc", "ef", "fe"])
async def test_the_hint_does_not_depend_on_the_order_of_the_members(other, want_end, names):
    members = [*pods(names[0], 1), *pods(names[1], 1, kind=other)]
    harness = await start(node_json("a"), *members)
    await arrive(harness)
    assert harness.condition(members[0]["metadata"]["name"])["message"].endswith(want_end)


def sub_groups(**workers):
    head = {"name": "head", "subGroupSize": 1, "minSubGroups": 1}
    return VOLCANO.groups("g", 3, subGroupPolicy=[head, {"name": "workers", **workers}])


def of_task(task, count, **fields):
    return pods(f"a-{task}", count, VOLCANO, uid=task, labels={"volcano.sh/task-spec": task}, **fields)


@pytest.mark.parametrize(
    ("workers", "want_started"),
    [
        pytest.param({"minSubGroups": 2}, 3, id="single-hosts"),
        pytest.param({"subGroupSize": 2, "minSubGroups": 1}, 3, id="two-hosts"),
        pytest.param({"minSubGroups": 2, "networkTopology": {"mode": "soft"}}, 3, id="soft-topology"),
        pytest.param({"minSubGroups": 2, "networkTopology": {"mode": "hard"}}, 0, id="hard-topology"),
        pytest.param({"minSubGroups": 3}, 0, id="above-min-member"),
        pytest.param({"subGroupSize": 2}, 0, id="no-minimum"),
        pytest.param({"minSubGroups": "2"}, 0, id="malformed"),
    ],
)
@pytest.mark.parametrize("has_tasks", [True, False], ids=["tasks", "no-tasks"])
async def test_subgroups_are_accepted_if_they_only_divide_the_minimum(workers, want_started, has_tasks):
    members = [*of_task("head", 1), *of_task("workers", 2)] if has_tasks else pods("a", 3, VOLCANO)
    harness = await start(node_json("a", cpu="9"), *sub_groups(**workers), *members)
    await arrive(harness)
    assert started(harness) == want_started


async def test_spare_workers_do_not_stand_in_for_the_head():
    members = [*of_task("head", 1, cpu="100"), *of_task("workers", 3)]
    harness = await start(node_json("a", cpu="9"), *sub_groups(minSubGroups=2), *members)
    await arrive(harness)
    assert started(harness) == 0


def controller(kind, name, size, **spec):
    made = merge_patch(stateful_set(name, size), {"kind": kind, "spec": spec})
    if kind == "ReplicationController":
        made["apiVersion"] = "v1"
        made["spec"]["selector"] = {"app": name}
    if kind == "DaemonSet":
        made["status"] = {"desiredNumberScheduled": made["spec"].pop("replicas")}
    return made


@pytest.mark.parametrize("kind", ["ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet"])
@pytest.mark.parametrize(("size", "want"), [(2, 2), (4, 0)], ids=["a small workload", "half a twin"])
async def test_a_controller_of_kubernetes_says_how_many_pods_will_come(kind, size, want):
    harness = await start(node_json("new", cpu="9"), controller(kind, "s", 4), *pods("s", 4, kind=kind, **RUNNING))
    await arrive(harness, controller(kind, "t", size), *pods("t", 2, kind=kind))
    assert list(Pods().placed(harness).values()).count("new") == want


@pytest.mark.parametrize(("beside", "own"), [(4, 0), (4, 2), (4, 4), (1, 1), (0, 1)])
async def test_nothing_waits_for_the_later_pods_of_an_ordered_stateful_set(beside, own):
    shards = partial(pods, kind="StatefulSet")
    sets = [stateful_set("s", beside), controller("StatefulSet", "t", 5, podManagementPolicy="OrderedReady")]
    running = [*shards("s", beside, **RUNNING), *shards("t", own, age=50, **RUNNING)]
    harness = await start(node_json("new"), *sets, *running)
    await arrive(harness, *shards("t", 1))
    assert "new" in Pods().placed(harness).values()
