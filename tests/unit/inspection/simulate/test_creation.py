"""A simulation places the Pods that controllers and admission would create."""

import pytest

from berth import whatif
from berth.v1 import simulation_pb2 as pb
from testkit.forecasting.asking import ask
from testkit.forecasting.new_workloads import CLAIM, SYSTEM_CLASS, policy, stateful_set, workload
from testkit.pods import node_json, pod_json

CPU = {"resources": {"requests": {"cpu": "1"}}}


def limit_range(**rule):
    return policy("LimitRange", spec={"limits": [{"type": "Container", **rule}]})


CASES = {
    "host-network": (workload(container={"ports": [{"containerPort": 80}]}, hostNetwork=True), [], 2),
    "pod-level-limit": (workload(container=CPU, resources={"limits": {"cpu": "4"}}), [], 8),
    "default-request": (workload(), [limit_range(defaultRequest={"cpu": "2"})], 4),
    "above-the-maximum": (workload(container=CPU), [limit_range(max={"cpu": "500m"})], 0),
    "quota": (workload(container=CPU), [policy("ResourceQuota", spec={"hard": {"requests.cpu": "3"}})], 3),
    "overhead": (workload(runtimeClassName="p"), [policy("RuntimeClass", overhead={"podFixed": {"cpu": "2"}})], 4),
    "daemon-set": (workload("DaemonSet"), [], 2),
}


@pytest.mark.parametrize(("manifest", "objects", "want"), CASES.values(), ids=CASES)
async def test_placed_pods(manifest, objects, want):
    assert (await ask(manifest, objects=objects)).results[0].placed == want


def pod_level(resources, *containers, **spec):
    named = [{"name": f"c{number}", "resources": each} for number, each in enumerate(containers)]
    return workload(resources=resources, containers=named, **spec)


ONE, TWO, LIMIT = {"requests": {"cpu": "1"}}, {"requests": {"cpu": "2"}}, {"limits": {"cpu": "1"}}
PAGES = {"limits": {"hugepages-2Mi": "2Mi"}, "requests": {"cpu": "0"}}
INIT = {"name": "i", **CPU}
BELOW = "the Pod's cpu request of 1 is below the 2 of its containers"


@pytest.mark.parametrize(
    ("manifest", "objects", "want"),
    [
        pytest.param(pod_level(TWO, ONE, ONE), [], "", id="equal-to-the-sum"),
        pytest.param(pod_level(ONE, ONE, ONE), [], BELOW, id="below-the-sum"),
        pytest.param(pod_level(ONE, LIMIT, LIMIT), [], BELOW, id="requests-default-to-limits"),
        pytest.param(pod_level(ONE, {}), [limit_range(defaultRequest={"cpu": "2"})], BELOW, id="limit-range"),
        pytest.param(pod_level(ONE, ONE, initContainers=[INIT]), [], "", id="init-container"),
        pytest.param(pod_level(ONE, ONE, initContainers=[INIT | {"restartPolicy": "Always"}]), [], BELOW, id="sidecar"),
        pytest.param(pod_level(TWO | LIMIT, {}), [], "the Pod requests 2 cpu, above its limit of 1", id="own-limit"),
        pytest.param(pod_level(LIMIT, ONE, ONE), [], "the Pod requests 2 cpu, above its limit of 1", id="only-a-limit"),
        pytest.param(
            pod_level(LIMIT, ONE | {"limits": {"cpu": "2"}}),
            [],
            "the Pod's cpu limit of 1 is below the 2 of container c0",
            id="container-limit",
        ),
        pytest.param(pod_level(LIMIT, *[LIMIT | {"requests": {"cpu": "0.5"}}] * 2), [], "", id="overcommitted-limits"),
        pytest.param(
            pod_level(PAGES | {"requests": {"hugepages-2Mi": "2Mi"}}, PAGES, PAGES),
            [],
            "the Pod's hugepages-2Mi request of 2Mi is below the 4Mi of its containers",
            id="huge-pages",
        ),
    ],
)
async def test_pod_level_resources_must_cover_the_containers(manifest, objects, want):
    (result,) = (await ask(manifest, objects=objects)).results
    assert (result.reason == "Forbidden", result.placed == 0) == (bool(want), bool(want))
    assert want in result.message


async def test_copies_of_all_steps_leave_room_for_a_daemon_set():
    answer = await ask(pod_json("a", cpu="1"), pod_json("b", cpu="1"), workload("DaemonSet", CPU), fill_copies=True)
    assert (answer.fits, answer.copies) == (True, 3)


@pytest.mark.parametrize(("cpu", "want"), [("2", True), ("3", False)])
async def test_a_drain_places_the_evicted_pods(cpu, want):
    running = pod_json("a", cpu=cpu, on="n1"), pod_json("b", cpu="2", on="n2")
    answer = await ask(cluster=running, changes=[pb.ClusterChange(drain=whatif.node("n1"))])
    assert (answer.evicted[0].fits, [each.title for each in answer.evicted]) == (want, ["Pod ns/a"])


async def test_a_runtime_class_does_not_narrow_the_nodes_of_a_daemon_set():
    """The controller creates a Pod for each Node, and those that the class excludes stay Pending."""
    only_n1 = policy("RuntimeClass", scheduling={"nodeSelector": {"kubernetes.io/hostname": "n1"}})
    (result,) = (await ask(workload("DaemonSet", runtimeClassName="p"), objects=[only_n1])).results
    assert (result.placed, result.requested, result.fits) == (1, 2, False)


def bound_claim(name, node):
    """Return a claim in the default namespace, and its volume on one Node."""
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    metadata = {"name": name, "namespace": "default", "annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
    affinity = {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
    return (
        {"kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {"volumeName": name}},
        {"kind": "PersistentVolume", "metadata": {"name": name}, "spec": affinity},
    )


async def test_a_stateful_set_uses_the_claims_that_exist():
    claims = *bound_claim("data-w-0", "n2"), *bound_claim("data-w-1", "n2")
    (result,) = (await ask(stateful_set(), cluster=claims)).results
    assert [(each.candidate, each.count) for each in result.placements] == [("n2", 2)]
    (result,) = (await ask(stateful_set(), cluster=(*claims[:2], *bound_claim("data-w-1", "gone")))).results
    assert (result.placed, result.requested) == (1, 2)


async def test_a_stateful_set_creates_the_claims_that_are_missing():
    storage = {"kind": "StorageClass", "metadata": {"name": "c"}, "provisioner": "p"}
    manifest = stateful_set()
    manifest["spec"]["volumeClaimTemplates"][0]["spec"] = CLAIM | {"storageClassName": "c"}
    (result,) = (await ask(manifest, objects=[storage | {"volumeBindingMode": "WaitForFirstConsumer"}])).results
    assert (result.placed, result.reason) == (2, "")


ONLY_P = {"scopeName": "PriorityClass", "operator": "In", "values": ["p"]}
QUOTA_OF_P = policy("ResourceQuota", spec={"hard": {"pods": "2"}, "scopeSelector": {"matchExpressions": [ONLY_P]}})


@pytest.mark.parametrize(
    ("name", "objects", "cluster", "want"),
    [
        pytest.param("p", [policy("PriorityClass", value=5)], [SYSTEM_CLASS], (9, "", 0), id="in-the-input"),
        pytest.param("p", [], [SYSTEM_CLASS], (0, "Forbidden", 0), id="missing"),
        pytest.param("p", [], [], (9, "", 1), id="the-files-lack-the-kind"),
        pytest.param("system-cluster-critical", [], [], (9, "", 0), id="built-in"),
        pytest.param("", [policy("PriorityClass", value=5), QUOTA_OF_P], [], (9, "", 0), id="no-default"),
        pytest.param(
            "",
            [policy("PriorityClass", value=5, globalDefault=True), QUOTA_OF_P],
            [],
            (2, "ExceededQuota", 0),
            id="default",
        ),
    ],
)
async def test_priority_classes(name, objects, cluster, want):
    (result,) = (await ask(workload(priorityClassName=name), objects=objects, cluster=cluster)).results
    assert (result.placed, result.reason, len(result.caveats)) == want


def taint(key):
    return {"taints": [{"key": key, "effect": "NoSchedule"}]}


UNFIT = {
    "control-plane": {"labels": {"node-role.kubernetes.io/control-plane": ""}},
    "cordoned": {"unschedulable": True},
    "not-ready": taint("node.kubernetes.io/not-ready"),
    "scaled-down": taint("ToBeDeletedByClusterAutoscaler"),
    "disrupted": taint("karpenter.sh/disrupted"),
}


@pytest.mark.parametrize("unfit", UNFIT.values(), ids=UNFIT)
async def test_added_nodes_are_copies_of_a_healthy_worker(unfit):
    """The other Nodes come first by name, and have the most common capacity."""
    others = [node_json(f"a{number}", cpu="8", **unfit) for number in range(3)]
    answer = await ask(pod_json("a"), cluster=others, changes=[whatif.add(whatif.node())])
    assert [each.like for each in answer.added] == ["n1"]


async def test_added_nodes_get_their_daemon_pods():
    def owned(name, kind):
        pod = pod_json(name, on="n1")
        owner = {"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": True}
        return pod | {"metadata": pod["metadata"] | {"ownerReferences": [owner]}}

    running = owned("agent", "DaemonSet"), owned("web", "ReplicaSet")
    request = {"cluster": running, "changes": [whatif.add(whatif.node("n1"), 2)]}
    answer = await ask(
        workload(container=CPU) | {"spec": workload(container=CPU)["spec"] | {"replicas": 99}}, **request
    )
    assert answer.added[0].daemon_pods == 1
    assert sorted(each.count for each in answer.results[0].placements) == [2, 3, 3, 4]
