"""Everyday reasons for which Pods wait, with kube-scheduler and the controllers.

The first line of `berth why` names the cause. Once the first remedy is applied, kube-scheduler binds every Pod.
"""

import json
from typing import NamedTuple

import pytest
from google.protobuf.json_format import ParseDict

from berth.v1 import resources_pb2 as pb
from testkit.cluster.controllers import controlling
from testkit.cluster.gates import scheduling_flags, workload_flags
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.processes import running
from testkit.pods import class_json, node_json, pod_json
from testkit.remedies import CONTROL_PLANE, CORDON, REQUIRED, applied
from testkit.volumes import COMPLETED, HOSTNAME, SELECTED_NODE, STATIC, free_volume, mounts, waiting_claim
from tests.unit.cli.asking import berth

pytestmark = pytest.mark.cluster

ZONE, GPU = "topology.kubernetes.io/zone", "nvidia.com/gpu"
APP = {"app": "web"}
OF_APP = {"labelSelector": {"matchLabels": APP}}
APART = {"podAntiAffinity": {REQUIRED: [OF_APP | {"topologyKey": HOSTNAME}]}}
GPU_TAINT = {"key": GPU, "value": "present", "effect": "NoSchedule"}
PICKY = "picky-scheduler"
"""A profile of kube-scheduler with a rule that Berth cannot see."""


def node(name="w1", cpu="4", *, has=None, condition=None, **spec):
    whole = node_json(name, cpu=cpu, **spec)
    whole["status"]["allocatable"] |= has or {}
    whole["status"] |= {"conditions": [condition]} if condition else {}
    return whole


def unhealthy(taint, **condition):
    return node(taints=[{"key": f"node.kubernetes.io/{taint}", "effect": "NoSchedule"}], condition=condition)


def pod(name="p", cpu="1", *, needs=None, port=0, scheduler="default-scheduler", **spec):
    whole = pod_json(name, cpu=cpu, scheduler=scheduler, **spec)
    main = whole["spec"]["containers"][0]
    main["resources"] |= {"limits": needs} if needs else {}
    main |= {"ports": [{"containerPort": port, "hostPort": port}]} if port else {}
    return whole


def workload(kind, count, cpu="1", **more):
    template = {"metadata": {"labels": APP}, "spec": pod(cpu=cpu)["spec"]}
    if kind == "Job":
        template["spec"]["restartPolicy"] = "Never"
        version, spec = "batch/v1", {"parallelism": count}
    else:
        version, spec = "apps/v1", {"replicas": count, "selector": {"matchLabels": APP}}
    return {
        "apiVersion": version,
        "kind": kind,
        "metadata": {"name": "web"},
        "spec": spec | {"template": template} | more,
    }


def simple(kind, name, version="v1", **content):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **content}


def claim(storage_class="standard", annotations=None, **spec):
    whole = waiting_claim("data", storage_class=storage_class, **spec)
    whole["metadata"]["annotations"] = annotations or {}
    return whole


def waiting_container(reason, message=""):
    state = {"waiting": {"reason": reason, "message": message}}
    return {"containerStatuses": [{"name": "main", "image": "main:1", "imageID": "", "state": state}]}


def spread(key):
    return [OF_APP | {"topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]


def node_affinity(key, *values):
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": list(values)}]}
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}}


class Case(NamedTuple):
    objects: list
    want_cause: str
    want_remedy: str = ""
    want_fact: str = ""
    subject: str = "pod/p"
    is_tried: bool = True
    """Whether kube-scheduler writes a condition on the Pods that it does not bind."""


LOCAL = [class_json(provisioner=STATIC), free_volume("local", on=["w1"])]
QUOTA = simple("ResourceQuota", "compute", spec={"hard": {"requests.cpu": "2"}})
QUOTA["status"] = {"hard": {"requests.cpu": "2"}, "used": {"requests.cpu": "0"}}
DEFERRED = {"type": "PodResizePending", "status": "True", "reason": "Deferred", "message": "Node lacks cpu"}
GANG = simple("PodGroup", "g", "scheduling.k8s.io/v1beta1", spec={"schedulingPolicy": {"gang": {"minCount": 3}}})
CASES = {
    "cpu": Case([node(), pod("old", "3", on="w1"), pod(cpu="2")], "it needs 2 cpu, more than is free", "ADD"),
    "memory": Case([node(), pod(needs={"memory": "64Gi"})], "it requests 64Gi memory, more than", "REQUESTS"),
    "too-many-pods": Case([node(pods="1"), pod("old", on="w1"), pod()], "no room for more Pods", "ADD"),
    "gpu-taint": Case(
        [node(), node("gpu", has={GPU: "2"}, taints=[GPU_TAINT]), pod(needs={GPU: "1"})],
        "it does not tolerate the taint of the only Node with GPUs",
        "TOLERATION",
        f"gpu has 2 {GPU} free",
    ),
    "gpus-in-use": Case(
        [node(), node("gpu", has={GPU: "1"}), pod("old", needs={GPU: "1"}, on="gpu"), pod(needs={GPU: "1"})],
        f"it needs 1 {GPU}, more than is free on the only Node with GPUs",
        "ADD",
    ),
    "no-gpus": Case([node(), pod(needs={GPU: "1"})], f"it requests {GPU}, which the 2 Nodes do not have"),
    "selector-value": Case(
        [node(labels={"disktype": "ssd"}), pod(nodeSelector={"disktype": "sdd"})],
        "no Node has disktype=sdd",
        "SELECTOR",
    ),
    "selector-key": Case([node(labels={ZONE: "a"}), pod(nodeSelector={"zone": "a"})], "no Node has zone=a", "SELECTOR"),
    "node-affinity": Case(
        [node(labels={ZONE: "eu-1a"}), pod(affinity=node_affinity(ZONE, "eu-1-a"))],
        f"no Node has {ZONE}=eu-1-a",
        "SELECTOR",
    ),
    "only-control-plane": Case([pod()], "the only Node is kept for the control plane"),
    "cordoned": Case([node(unschedulable=True, taints=[CORDON]), pod()], "is cordoned", "UNCORDON"),
    "not-ready": Case(
        [unhealthy("not-ready", type="Ready", status="False", message="PLEG is not healthy"), pod()],
        "is unhealthy: NotReady",
        "REPAIR",
        "w1 has Ready=False: PLEG is not healthy.",
    ),
    "disk-pressure": Case(
        [unhealthy("disk-pressure", type="DiskPressure", status="True"), pod()], "is unhealthy: DiskPressure", "REPAIR"
    ),
    "host-port": Case([node(), pod("old", port=80, on="w1"), pod(port=80)], "host port 80/TCP is in use", "ADD"),
    "anti-affinity": Case(
        [node(), pod("old", labels=APP, on="w1"), pod(labels=APP, affinity=APART)], "its anti-affinity rules out", "ADD"
    ),
    "anti-affinity-of-others": Case(
        [node(), pod("old", affinity=APART, on="w1"), pod(labels=APP)], "the anti-affinity of other Pods", "ADD"
    ),
    "affinity": Case(
        [node(), pod(affinity={"podAffinity": APART["podAntiAffinity"]})], "its Pod affinity needs a Pod with app=web"
    ),
    "spread": Case(
        [
            *(node(labels={ZONE: "a"}), node("w2", "1", labels={ZONE: "b"})),
            *(pod("old", labels=APP, on="w1"), pod("other", on="w2")),
            pod(labels=APP, topologySpreadConstraints=spread(ZONE)),
        ],
        "the only Node that its topology spread allows",
        "ADD",
        "b has 0, a has 1",
    ),
    "spread-label": Case([node(), pod(topologySpreadConstraints=spread(ZONE))], f"does not have: {ZONE}"),
    "terminating": Case(
        [node(), pod("old", "4", on="w1", terminating=True), pod()], "it waits for a terminating Pod", "WAIT", "pod/old"
    ),
    "no-claim": Case([node(), *LOCAL, pod(volumes=mounts("data"))], "its claim data does not exist", "CLAIM"),
    "no-class": Case(
        [node(), *LOCAL, claim("standrad"), pod(volumes=mounts("data"))], "standrad, which does not exist", "CLAIM"
    ),
    "no-volume": Case([node(), LOCAL[0], claim(), pod(volumes=mounts("data"))], "no free volume for claim data"),
    "volume-zone": Case(
        [
            *(node(labels={ZONE: "a"}), free_volume("far", on=["b"], key=ZONE)),
            *(claim(annotations={COMPLETED: "yes"}, volumeName="far"), pod(volumes=mounts("data"))),
        ],
        f"claim data is bound to {ZONE}=b",
    ),
    "selected-node-gone": Case(
        [node(), class_json(), LOCAL[1], claim(annotations={SELECTED_NODE: "w9"}), pod(volumes=mounts("data"))],
        "is being provisioned for Node w9, which does not exist",
        "CLAIM",
    ),
    "silent-provisioner": Case(
        [node(), class_json(), claim(), pod(volumes=mounts("data"))],
        "provisioner disk has not created the volume of claim data",
        is_tried=False,
    ),
    "gate": Case([node(), pod(gates=["example.com/approved"])], "held by the scheduling gate example.com/approved"),
    "scheduler-name": Case([node(), pod(scheduler="vulcano")], "no scheduler named vulcano", is_tried=False),
    "unseen-rule": Case([node(), pod(scheduler=PICKY)], "didn't match scheduler-enforced node affinity"),
    "image": Case(
        [node(), pod(on="w1", phase="Pending", status=waiting_container("ImagePullBackOff", "Back-off pulling"))],
        "its container main is in ImagePullBackOff",
        want_fact="Back-off pulling",
    ),
    "kubelet": Case([node(), pod(on="w1", phase="Pending")], "whose kubelet has not started it"),
    "resize": Case(
        [node(), pod(on="w1", status={"conditions": [DEFERRED]})], "its resize on w1 is deferred", want_fact="lacks cpu"
    ),
    "replicas": Case(
        [node(), workload("Deployment", 7, "2")],
        "Pods Pending: insufficient cpu (and 1 other cause)",
        "ADD",
        "3 more",
        "deploy/web",
    ),
    "gang": Case(
        [node(), GANG, *(pod(name, "2", schedulingGroup={"podGroupName": "g"}) for name in "pqr")],
        "does not fit: lacks 1 member: needs 6 cpu, has 4 free",
        "ADD",
    ),
    "quota": Case(
        [node(), QUOTA, workload("Deployment", 4)],
        "deployment/web lacks 2 of 4 Pods: the API server refuses them",
        want_fact="exceeded quota: compute",
        subject="deploy/web",
    ),
    "job-quota": Case(
        [node(), QUOTA, workload("Job", 4)], "lacks 2 of 4 Pods: ResourceQuota compute", subject="job/web"
    ),
    "suspended": Case(
        [node(), workload("Job", 2, suspend=True)], "lacks 2 of 2 Pods: it is suspended", subject="job/web"
    ),
}


@pytest.fixture(scope="module")
def cluster(binaries, tmp_path_factory):
    folder = tmp_path_factory.mktemp("why")
    flags = scheduling_flags("ServiceAccount", "StorageObjectInUseProtection")
    picky = {"name": "NodeAffinity", "args": {"addedAffinity": node_affinity("pool", "rare")["nodeAffinity"]}}
    profiles = [{"schedulerName": "default-scheduler"}, {"schedulerName": PICKY, "pluginConfig": [picky]}]
    with (
        running(binaries, folder, folder / "none", flags=flags) as cluster,
        controlling(cluster, "deployment", "replicaset", "job", "persistentvolume-binder"),
        scheduling(binaries.scheduler, cluster, folder, flags=workload_flags()[1:], profiles=profiles),
    ):
        yield cluster


class Stage:
    """The objects of one case, in a namespace of their own. The Nodes are the only ones of the cluster."""

    def __init__(self, cluster, namespace):
        self.cluster, self.namespace, self.objects = cluster, namespace, []
        self.kubeconfig = str(cluster.kubeconfig())
        cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})

    def change_to(self, objects):
        """Update the Nodes that differ. Other objects cannot be changed in every field, so they are created again."""
        before = {self._path(thing): thing for thing in self.objects}
        after = {self._path(thing): thing for thing in objects}
        for path, thing in reversed(before.items()):
            if path not in after or (after[path] != thing and thing["kind"] != "Node"):
                self.cluster.call("DELETE", path, {"gracePeriodSeconds": 0, "propagationPolicy": "Background"})
        for path, thing in after.items():
            if thing["kind"] == "Node" and before.get(path, thing) != thing:
                self.cluster.call("PUT", path, self.cluster.call("GET", path) | {"spec": thing["spec"]})
            elif before.get(path) != thing:
                self._create(path, thing)
        self.objects = objects

    def clear(self):
        self.change_to([])
        # No garbage collector runs.
        self.cluster.call("DELETE", f"/apis/apps/v1/namespaces/{self.namespace}/replicasets")
        self.cluster.call("DELETE", f"/api/v1/namespaces/{self.namespace}/pods?gracePeriodSeconds=0")

    def wait_until(self, is_true):
        self.cluster.apiserver.wait_until(is_true)

    def unbound(self):
        pods = self.cluster.call("GET", f"/api/v1/namespaces/{self.namespace}/pods")["items"]
        return [pod for pod in pods if not pod["spec"].get("nodeName")]

    def why(self, *arguments):
        return berth(
            "why", *arguments, "-n", self.namespace, "--cluster", "kubernetes", KUBECONFIG=self.kubeconfig
        ).stdout

    def _create(self, path, thing):
        metadata = {key: value for key, value in thing["metadata"].items() if key in ("name", "labels", "annotations")}
        self.cluster.call("POST", path.rpartition("/")[0], thing | {"metadata": metadata})
        if thing["kind"] == "ResourceQuota" or thing.get("spec", {}).get("nodeName"):
            self.cluster.call("PUT", f"{path}/status", self.cluster.call("GET", path) | {"status": thing["status"]})
        if thing["metadata"].get("deletionTimestamp"):
            self.cluster.call("DELETE", path, {"gracePeriodSeconds": 600})

    def _path(self, thing):
        kind, version = thing["kind"], thing["apiVersion"]
        scope = "" if kind in ("Node", "PersistentVolume", "StorageClass") else f"/namespaces/{self.namespace}"
        plural = kind.lower() + ("es" if kind.endswith("s") else "s")
        return f"/{'apis' if '/' in version else 'api'}/{version}{scope}/{plural}/{thing['metadata']['name']}"


@pytest.mark.parametrize("name", CASES)
def test_the_first_line_is_the_cause_and_the_first_remedy_works(cluster, name, request):
    case, stage = CASES[name], Stage(cluster, name)
    request.addfinalizer(stage.clear)
    stage.change_to([node("control", "64", taints=[CONTROL_PLANE]), *case.objects])
    if case.subject != "pod/p" or not case.is_tried:
        # A controller or a provisioning scheduler takes several steps.
        stage.wait_until(lambda: case.want_cause in stage.why(case.subject))
    if case.is_tried:
        stage.wait_until(lambda: all(pod["status"].get("conditions") for pod in stage.unbound()))

    text = stage.why(case.subject)
    assert case.want_cause in text.partition("\n")[0], text
    assert case.want_fact in text

    answer = json.loads(stage.why(case.subject, "-o", "json"))
    remedies = (answer["causes"][0]["example"] if "causes" in answer else answer).get("remedies", [])
    assert [remedy["kind"].removeprefix("REMEDY_KIND_") for remedy in remedies[:1]] == [case.want_remedy] * bool(
        case.want_remedy
    )
    if remedies:
        assert stage.unbound()
        stage.change_to(applied(ParseDict(remedies[0], pb.Remedy()), stage.objects))
        stage.wait_until(lambda: not stage.unbound())
