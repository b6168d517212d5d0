"""What an answer names as the obstacle, and which remedies it must and must not give."""

import pytest

from berth_server.api.explanation import ExplainPendingRequest
from testkit.explaining.asking import started, why
from testkit.explaining.controllers import APP, owned_by_name, revision, stateful_set
from testkit.explaining.remedies import REQUIRED
from testkit.explaining.troubles import with_metadata
from testkit.explaining.waiting_pods import APART, ZONE, tainted
from testkit.groups.group_objects import member_pod, pod_group
from testkit.objects.volumes import HOSTNAME, STATIC, free_volume, mounts, waiting_claim
from testkit.pods import claim_json, class_json, node_json, pod_json, stage, storage_json

OS = "kubernetes.io/os"
POOL = "karpenter.sh/nodepool"
STATIC_CLASS = [
    node_json(),
    class_json(provisioner=STATIC),
    waiting_claim("data", "2Gi"),
    pod_json("p", volumes=mounts("data")),
]


def container(name, cpu, field="requests", **more):
    return {"name": name, "resources": {field: {"cpu": cpu}}, **more}


def disk_users(claim_of_old, mode="ReadWriteOnce"):
    for name in {"data", claim_of_old}:
        claim = claim_json(name, name)
        claim["spec"]["accessModes"] = [mode]
        yield from (claim, free_volume(name))
    yield from (
        node_json(),
        pod_json("old", on="n1", volumes=mounts(claim_of_old)),
        pod_json("p", volumes=mounts("data")),
    )


PORT = [container("main", "1", ports=[{"hostPort": 80}])]
ON_N2 = {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n2"]}]}]}
ONE_DISK = storage_json("CSINode", "n1", spec={"drivers": [{"name": "disk", "allocatable": {"count": 1}}]})
DEFAULTED = {"kubernetes.io/limit-ranger": "LimitRanger plugin set: cpu, memory request for container main"}
RELEASED = free_volume("v", "2Gi", claimRef={"namespace": "ns", "name": "data", "uid": "old"}) | {
    "status": {"phase": "Released"}
}
FACTS = {
    "port": (
        [node_json(), pod_json("old", on="n1", containers=PORT), pod_json("p", containers=PORT)],
        "Pod ns/old has the port on n1",
    ),
    "once-pod": ([*disk_users("data", "ReadWriteOncePod")], "Pod ns/old uses claim data on n1"),
    "repelled": (
        [node_json(), pod_json("old", on="n1", affinity=APART), pod_json("p", labels=APP)],
        "Pod ns/old on n1",
    ),
    "disks": ([*disk_users("logs"), ONE_DISK], "n1 can attach at most 1 volume of disk"),
    "pods": ([node_json(pods="1"), pod_json("old", on="n1"), pod_json("p")], "its limit of 1 Pod"),
    "released": ([*STATIC_CLASS, RELEASED], "PersistentVolume v is Released"),
    "small-volume": ([*STATIC_CLASS, free_volume("v")], "v has 1Gi of the 2Gi"),
    "volume-class": ([*STATIC_CLASS, free_volume("v", "2Gi", storage_class="manual")], "v has the StorageClass manual"),
    "access-mode": ([*STATIC_CLASS, free_volume("v", "2Gi", accessModes=[])], "lacks the access mode ReadWriteOnce"),
    "far-volume": ([*STATIC_CLASS, free_volume("v", "2Gi", on=["n9"])], f"needs a Node with {HOSTNAME}=n9"),
    "named-node": (
        [
            node_json(labels=APP),
            node_json("n2"),
            pod_json("p", nodeSelector=APP, affinity={"nodeAffinity": {REQUIRED: ON_N2}}),
        ],
        "n2 comes nearest, and lacks app=web",
    ),
    "init": ([node_json(), pod_json("p", initContainers=[container("load", "3")])], "init container load requests 3"),
    "sidecar": (
        [node_json(), pod_json("p", initContainers=[container("proxy", "2", restartPolicy="Always")])],
        "sidecar proxy",
    ),
    "limit": ([node_json(), pod_json("p", containers=[container("main", "3", "limits")])], "which is its limit"),
    "pod-level": ([node_json(), pod_json("p", resources={"requests": {"cpu": "3"}})], "spec.resources requests 3"),
    "overhead": ([node_json(), pod_json("p", overhead={"cpu": "2"})], "RuntimeClass adds 2 cpu"),
    "limit-range": (
        [node_json(), with_metadata(pod_json("p", cpu="3"), annotations=DEFAULTED)],
        "A LimitRange has set",
    ),
}


@pytest.mark.parametrize(("objects", "want"), FACTS.values(), ids=FACTS)
async def test_the_obstacle_is_named(objects, want):
    answer = await why(*objects)
    assert want in " ".join(answer.cause.facts)
    assert answer.nearest.candidate.name != "control"


@pytest.mark.parametrize(
    ("used", "of_class", "want_fact", "want_fix_in_class"),
    [
        pytest.param("vm", {"disk": "sdd"}, "disk=sdd comes from RuntimeClass vm", True, id="the class selects it"),
        pytest.param("vm", {"disk": "ssd"}, "now selects disk=ssd", True, id="the class is corrected"),
        pytest.param("vm", {"zone": "a"}, None, False, id="the class selects a label that matches"),
        pytest.param("other", {}, "may come from RuntimeClass other", False, id="an unknown class"),
        pytest.param(None, {"disk": "sdd"}, None, False, id="the class of other Pods"),
    ],
)
async def test_the_runtime_class_that_gives_a_selector_is_named(used, of_class, want_fact, want_fix_in_class):
    runtime_class = {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "vm"}}
    runtime_class["scheduling"] = {"nodeSelector": of_class}
    pod = pod_json("p", runtimeClassName=used, nodeSelector={"disk": "sdd", "zone": "a"})
    answer = await why(node_json(labels={"disk": "ssd", "zone": "a"}), runtime_class, pod)
    facts = " ".join(answer.cause.facts)
    assert want_fact in facts if want_fact else "RuntimeClass" not in facts
    assert ("in RuntimeClass vm" in answer.would_fit_if[0]) == want_fix_in_class


def limit_range(**rule):
    spec = {"limits": [{"type": "Container", **rule}]}
    return {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "bounds", "namespace": "ns"}, "spec": spec}


@pytest.mark.parametrize("field", ["defaultRequest", "default", "max", "min"])
async def test_the_limit_range_that_gives_a_default_request_is_named(field):
    answer = await why(node_json(), limit_range(**{field: {"cpu": "3"}}), pod_json("p", cpu="3"))
    assert "LimitRange bounds sets a default request of 3 cpu." in answer.cause.facts


@pytest.mark.parametrize(
    ("spec", "is_admitted"),
    [
        pytest.param({}, True, id="one container"),
        pytest.param({"initContainers": [container("first", "1500m")]}, True, id="an init container"),
        pytest.param({"volumes": [{"name": "v", "image": {"reference": "model"}}]}, True, id="an image volume"),
        pytest.param({"initContainers": [container("proxy", "1500m", restartPolicy="Always")]}, False, id="a sidecar"),
        pytest.param({"containers": [container("main", "3"), container("other", "3")]}, False, id="two containers"),
    ],
)
async def test_a_lower_request_leaves_the_minimum_to_each_container_that_runs_at_once(spec, is_admitted):
    pod = pod_json("p", **{"containers": [container("main", "3")], **spec})
    answer = await why(node_json(cpu="2"), limit_range(min={"cpu": "1500m"}), pod)
    assert ("requests of at most 2 cpu per Pod" in answer.would_fit_if) == is_admitted


DEFECTS = (
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/network-unavailable",
    "node.kubernetes.io/disk-pressure",
    "node.cloudprovider.kubernetes.io/uninitialized",
    "node.cluster.x-k8s.io/uninitialized",
    "node.cilium.io/agent-not-ready",
    "startup-taint.cluster-autoscaler.kubernetes.io/driver",
    "readiness.k8s.io/NetworkReady",
)


@pytest.mark.parametrize("key", DEFECTS)
@pytest.mark.parametrize(("third_group", "want_added"), [("a", True), ("b", False)], ids=["some-nodes", "whole-group"])
async def test_a_new_node_has_the_defect_of_its_whole_group(key, third_group, want_added):
    broken = [tainted(name, key, {POOL: "a"}) for name in ("n1", "n2")]
    answer = await why(*broken, node_json("small", cpu="100m", labels={POOL: third_group}), pod_json("p"))
    assert any(remedy.added for remedy in answer.remedies) == want_added
    assert not any(remedy.tolerations for remedy in answer.remedies)


@pytest.mark.parametrize(
    ("node", "selector", "want"),
    [
        pytest.param(tainted("n1", "os", {OS: "windows"}), {}, False, id="windows"),
        pytest.param(tainted("n1", "os", {OS: "windows"}), {OS: "windows"}, True, id="asks-for-windows"),
        pytest.param(tainted("n1", "os", {OS: "windows", POOL: "w"}), {POOL: "w"}, True, id="asks-for-its-pool"),
        pytest.param(node_json(labels={OS: "windows"}, unschedulable=True), {}, False, id="cordoned-windows"),
        pytest.param(node_json(cpu="100m", labels={OS: "windows"}), {}, False, id="small-windows"),
        pytest.param(tainted("n1", "kubernetes.io/arch"), {}, False, id="arm"),
        pytest.param(tainted("n1", "eks.amazonaws.com/compute-type"), {}, False, id="fargate"),
        pytest.param(tainted("n1", "setup", {"karpenter.sh/registered": "true"}), {}, False, id="starting"),
    ],
)
async def test_no_remedy_leads_to_a_node_that_cannot_run_the_pod(node, selector, want):
    assert bool((await why(node, pod_json("p", nodeSelector=selector))).remedies) == want


@pytest.mark.parametrize(
    ("labels", "selector", "want"),
    [
        pytest.param({}, {}, "like n1 (m5)", id="no-group"),
        pytest.param({POOL: "general"}, {POOL: "general"}, "in node group general (m5)", id="group"),
        pytest.param({POOL: "general"}, {ZONE: "a"}, f"in node group general (m5, {ZONE}=a)", id="zone-matters"),
    ],
)
async def test_a_new_node_is_named_by_its_group(labels, selector, want):
    node = node_json(labels=labels | {"node.kubernetes.io/instance-type": "m5", ZONE: "a"})
    answer = await why(node, pod_json("old", cpu="2", on="n1"), pod_json("p", nodeSelector=selector))
    assert answer.would_fit_if == [f"1 more Node {want}"]


@pytest.mark.parametrize(
    ("minimum", "is_leaving", "want"),
    [
        pytest.param(2, True, "1 terminating Pod gone", id="waits"),
        pytest.param(3, False, "2 more Nodes like n1", id="minimum"),
        pytest.param(1, False, "5 more Nodes like n1", id="surplus-member"),
    ],
)
async def test_the_remedy_of_a_gang_is_for_its_minimum(minimum, is_leaving, want):
    members = [pod_json(f"p{number}", cpu="2", schedulingGroup={"podGroupName": "g"}) for number in range(6)]
    old = pod_json("old", cpu="2", on="n2", terminating=is_leaving)
    answer = await why(node_json(), node_json("n2"), old, pod_group("g", minimum), *members, name="p5")
    assert answer.would_fit_if[0] == want


CONTROLLED = {
    "deadlock": ([*revision(1, ["n1", "n1"], 2), *revision(2, [""], 2)], 0, "maxUnavailable at 1"),
    "only-replica": ([*revision(1, ["n1"], 1, cpu="2"), *revision(2, [""], 1)], 0, "no Pod is available meanwhile"),
    "larger-replicas": ([*revision(1, ["n1", "n1"], 2), *revision(2, [""], 2, cpu="2")], 0, "2 more Nodes"),
    "edit-would-deadlock": ([*revision(1, ["n1", ""], 2, cpu="1500m")], 1, "this change needs strategy"),
    "fixed-template": ([*stateful_set(2, "1", "9")], 0, "the current template: delete pod/web-0"),
    "half-fixed-template": ([*stateful_set(3, "2", "9")], 0, "2 more Nodes like n1. Then delete pod/web-0"),
    "later-replicas": ([*stateful_set(4, "9", "9")], 0, "500m cpu per Pod. Then delete pod/web-0"),
    "replica-set": ([owned_by_name(pod_json("p", cpu="9"), "ReplicaSet")], 0, "Then delete pod/p"),
    "job": ([owned_by_name(pod_json("p", cpu="9"), "Job")], 0, "Create the Job again"),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("objects", "index", "want"), CONTROLLED.values(), ids=CONTROLLED)
async def test_a_remedy_works_with_the_controller(objects, index, want):
    answer = await why(node_json(), *objects, name=objects[-1]["metadata"]["name"])
    assert want in answer.would_fit_if[index]


@pytest.mark.parametrize(("memory", "want"), [("4125Mi", "4125Mi"), ("14967764Ki", "14616Mi (14.2Gi)")])
async def test_a_lower_request_is_exact_and_can_be_compared(memory, want):
    node, main = node_json(), {"name": "main", "resources": {"requests": {"memory": "16Gi"}}}
    node["status"]["allocatable"]["memory"] = memory
    answer = await why(node, pod_json("p", containers=[main]))
    assert answer.would_fit_if == [f"requests of at most {want} memory per Pod"]


@pytest.mark.parametrize(
    ("requested", "offered", "amount", "want_named", "want_plugin_blamed"),
    [
        pytest.param("nvidia.com/gpu", "nvidia.com/gpu.shared", "4", True, False, id="time slices"),
        pytest.param("nvidia.com/gpu", "nvidia.com/mig-1g.10gb", "4", True, False, id="MIG"),
        pytest.param("nvidia.com/mig-1g.10gb", "nvidia.com/gpu", "4", True, False, id="no MIG"),
        pytest.param("rdma/hca", "rdma/hca_shared", "4", True, False, id="another adapter"),
        pytest.param("nvidia.com/gpu", "amd.com/gpu", "4", True, True, id="another vendor"),
        pytest.param("nvidia.com/gpu", "nvidia.com/gpu.shared", "0", False, True, id="none of them"),
        pytest.param("nvidia.com/gpu", "nvidia.com/hostdev", "4", False, True, id="an adapter is no GPU"),
        pytest.param("nvidia.com/hostdev", "nvidia.com/gpu", "4", False, True, id="a GPU is no adapter"),
        pytest.param("rdma/hca", "example.com/dongle", "4", False, True, id="unrelated"),
    ],
)
async def test_what_nodes_offer_in_place_of_a_resource(requested, offered, amount, want_named, want_plugin_blamed):
    node = node_json()
    node["status"]["allocatable"][offered] = amount
    pod = pod_json("p", containers=[{"name": "main", "resources": {"requests": {requested: "1"}}}])
    said = str(await why(node, pod))
    assert (f"Nodes offer {offered} instead" in said, "device plugin" in said) == (want_named, want_plugin_blamed)


@pytest.mark.parametrize("is_watched", [True, False], ids=["missing", "not watched"])
async def test_the_members_of_an_unknown_group_have_one_cause(is_watched):
    things = [node_json(), *(member_pod(name) for name in "abc")]
    harness = await (started(things) if is_watched else stage(*things))
    await harness.drive()
    (cause,) = (await harness.inspector.explain_pending(ExplainPendingRequest())).causes
    assert (cause.count, "names PodGroup ns/g" in cause.summary) == (3, True)
