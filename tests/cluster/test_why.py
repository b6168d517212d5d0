"""Everyday reasons for which Pods wait, with kube-scheduler and the controllers.

`berth why` leads with the cause. Once the first remedy is applied, the whole workload runs.
"""

import json
from contextlib import suppress
from random import Random
from typing import NamedTuple
from urllib.error import HTTPError

import pytest
from google.protobuf.json_format import ParseDict

from berth.v1 import resources_pb2 as pb
from testkit.cluster.controllers import controlling
from testkit.cluster.describe import unexplained_warnings
from testkit.cluster.gates import scheduling_flags, workload_flags
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.processes import running
from testkit.lived_in import nodes as lived_in
from testkit.pods import class_json, node_json, pod_json
from testkit.remedies import CONTROL_PLANE, CORDON, REQUIRED, applied
from testkit.volumes import COMPLETED, HOSTNAME, SELECTED_NODE, STATIC, free_volume, mounts, waiting_claim
from tests.unit.cli.asking import berth
from tests.unit.cli.test_why_workloads import CRASHING, DONE, HEALTHY, PROBED, UNREADY

pytestmark = pytest.mark.cluster

ZONE, GPU = "topology.kubernetes.io/zone", "nvidia.com/gpu"
APP = {"app": "web"}
OF_APP = {"labelSelector": {"matchLabels": APP}}
APART = {"podAntiAffinity": {REQUIRED: [OF_APP | {"topologyKey": HOSTNAME}]}}
GPU_TAINT = {"key": GPU, "value": "present", "effect": "NoSchedule"}
GROUP = {"eks.amazonaws.com/nodegroup": "general", "node.kubernetes.io/instance-type": "m5.xlarge"}
MUTABLE = ("Node", "Deployment", "StatefulSet", "ReplicaSet")
PICKY = "picky-scheduler"
"""A profile of kube-scheduler with a rule that Berth cannot see."""


def node(name="w1", cpu="4", *, has=None, condition=None, **spec):
    whole = node_json(name, cpu=cpu, **spec)
    whole["status"]["allocatable"] |= has or {}
    whole["status"] |= {"conditions": [condition]} if condition else {}
    return whole


def cloud_node(number, *, labels=None, has=None, **spec):
    """A Node of the lived-in cluster, in a node group."""
    whole = lived_in.Node(number, cpu=3920, memory=14617).objects(Random(number))[0]
    whole["metadata"]["labels"] |= GROUP | (labels or {})
    whole["status"]["allocatable"] |= has or {}
    return whole | {"spec": spec}


def unhealthy(taint, **condition):
    return node(taints=[{"key": f"node.kubernetes.io/{taint}", "effect": "NoSchedule"}], condition=condition)


def pod(name="p", cpu="1", *, needs=None, port=0, scheduler="default-scheduler", **spec):
    whole = pod_json(name, cpu=cpu, scheduler=scheduler, **spec)
    main = whole["spec"]["containers"][0]
    main["resources"] |= {"limits": needs} if needs else {}
    main |= {"ports": [{"containerPort": port, "hostPort": port}]} if port else {}
    return whole


def workload(kind, count, cpu="1", *, of_pod=None, **more):
    template = {
        "metadata": {"labels": APP},
        "spec": pod(cpu=cpu, terminationGracePeriodSeconds=0, **of_pod or {})["spec"],
    }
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


def unready(*containers):
    return pod(on="w1", status={"conditions": [UNREADY], "containerStatuses": list(containers)})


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
    release: dict | None = None
    """A new version of the last object, which is applied once its Pods have settled."""

    def is_shown_by(self, text):
        lead = 1 if self.subject == "pod/p" else 3  # the counts of a workload come first
        return self.want_cause in "\n".join(text.splitlines()[:lead]) and self.want_fact in text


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
        "2 of 7 ready, 7 updated; 5 of 7 Pods Pending",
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
    "job-quota": Case([node(), QUOTA, workload("Job", 4)], "is forbidden: exceeded quota: compute", subject="job/web"),
    "suspended": Case(
        [node(), workload("Job", 2, suspend=True)], "lacks 2 of 2 Pods: it is suspended", subject="job/web"
    ),
}
CLOUD = [cloud_node(1), cloud_node(2)]
FIRST = CLOUD[0]["metadata"]["name"]
ALONE = {"affinity": APART}
UNINITIALIZED = {"key": "node.cloudprovider.kubernetes.io/uninitialized", "value": "true", "effect": "NoSchedule"}
WINDOWS = cloud_node(3, labels={"kubernetes.io/os": "windows"}, taints=[{"key": "os", "effect": "NoSchedule"}])
MIGRATE = {"name": "migrate", "image": "main:1", "resources": {"requests": {"memory": "16Gi"}}}
DEFAULTS = simple("LimitRange", "defaults", spec={"limits": [{"type": "Container", "default": {"memory": "8Gi"}}]})
RETAINED = free_volume("kept", claimRef={"namespace": "gone", "name": "data", "uid": "earlier"})
CASES |= {
    "deadlocked-rollout": Case(
        [*CLOUD, workload("Deployment", 2, of_pod=ALONE)],
        "anti-affinity",
        "STRATEGY",
        "maxUnavailable at 1",
        "deploy/web",
        release=workload("Deployment", 2, "2", of_pod=ALONE),
    ),
    "fixed-template": Case(
        [*CLOUD, workload("StatefulSet", 2, "100")],
        "an earlier template",
        "DELETE",
        "delete pod/web-0",
        "sts/web",
        release=workload("StatefulSet", 2),
    ),
    "half-fixed-template": Case(
        [CLOUD[0], workload("StatefulSet", 2, "100")],
        "an earlier template",
        "ADD",
        "Then delete pod/web-0",
        "sts/web",
        release=workload("StatefulSet", 2, "3"),
    ),
    "template-to-fix": Case(
        [*CLOUD, workload("StatefulSet", 3, "100")], "it requests 100 cpu", "REQUESTS", "at most 1960m", "sts/web"
    ),
    "later-replicas": Case(
        [CLOUD[0], workload("StatefulSet", 3, of_pod=ALONE)],
        "anti-affinity",
        "ADD",
        "2 more Nodes in node group general (m5.xlarge)",
        "sts/web",
    ),
    "replica-set": Case(
        [*CLOUD, workload("ReplicaSet", 2, "100")], "2 of 2 Pods Pending", "REQUESTS", "Then delete", "rs/web"
    ),
    "missing-daemons": Case(
        [*CLOUD, QUOTA, workload("DaemonSet", None, "2")],
        "daemonset/web lacks 1 of 2 Pods",
        want_fact="leaves out 1 of 3 Nodes, because it does not tolerate their taints",
        subject="ds/web",
    ),
    "no-cloud-controller": Case(
        [*(cloud_node(number, taints=[UNINITIALIZED]) for number in (1, 2)), pod()],
        "temporarily tainted",
        want_fact="Every Node of group general has this defect",
    ),
    "only-windows": Case([WINDOWS, pod()], "an operating system or architecture", want_fact="runs windows"),
    "port-holder": Case(
        [CLOUD[0], pod("gateway", port=80, on=FIRST), pod(port=80)], "host port", "ADD", "/gateway has the port"
    ),
    "pod-limit": Case(
        [cloud_node(1, has={"pods": "1"}), pod("old", on=FIRST), pod()], "no room", "ADD", "its limit of 1 Pod"
    ),
    "released-volume": Case(
        [*CLOUD, LOCAL[0], RETAINED, claim(), pod(volumes=mounts("data"))],
        "no free volume",
        want_fact="kept is Released",
    ),
    "init-container": Case(
        [*CLOUD, pod(initContainers=[MIGRATE])], "more than any of", "REQUESTS", "init container migrate requests 16Gi"
    ),
    "limit-range": Case(
        [DEFAULTS, CLOUD[0], pod("old", needs={"memory": "11001M"}, on=FIRST), pod()],
        "it needs 8Gi memory",
        "ADD",
        "LimitRange defaults sets a default request of 8Gi memory",
    ),
}
PARTITIONED = {"updateStrategy": {"rollingUpdate": {"partition": 2}}}
CASES |= {
    "crash-loop": Case([node(), unready(CRASHING)], "container app is in CrashLoopBackOff", want_fact="OOMKilled"),
    "probe": Case([node(), unready(PROBED)], "readiness probe", want_fact="kubectl logs p -c proxy"),
    "sidecar": Case([node(), unready(HEALTHY, {"name": "app", "state": DONE})], "container proxy still runs"),
    "lost-node": Case(
        [unhealthy("unreachable", type="Ready", status="Unknown"), unready(HEALTHY)], "w1, which is unreachable"
    ),
    "deleted": Case(
        [node(), pod(on="w1", terminating=True)], "terminating on w1", want_fact="deadline of its deletion"
    ),
    "no-berth": Case([node(), pod(scheduler="berth")], "no scheduler named berth", is_tried=False),
    "healthy": Case([node(), workload("Deployment", 2)], "deployment/web: 2 of 2 ready, 2 updated", subject="web"),
    "scaled-to-zero": Case([node(), workload("Deployment", 0)], "It is scaled to zero", subject="deploy/web"),
    "paused": Case(
        [node(), workload("Deployment", 2)],
        "2 of 2 ready, 0 updated\n  It is paused",
        subject="deploy/web",
        release=workload("Deployment", 2, "2", paused=True),
    ),
    "partition": Case(
        [node(), workload("StatefulSet", 2, **PARTITIONED)],
        "0 updated\n  Its rollingUpdate.partition is 2",
        subject="sts/web",
        release=workload("StatefulSet", 2, "2", **PARTITIONED),
    ),
    "no-controller": Case([workload("Job", 1, managedBy="example.com/none")], "has not yet seen", subject="job/web"),
}


@pytest.fixture(scope="module")
def cluster(binaries, tmp_path_factory):
    folder = tmp_path_factory.mktemp("why")
    flags = scheduling_flags("ServiceAccount", "StorageObjectInUseProtection")
    picky = {"name": "NodeAffinity", "args": {"addedAffinity": node_affinity("pool", "rare")["nodeAffinity"]}}
    profiles = [{"schedulerName": "default-scheduler"}, {"schedulerName": PICKY, "pluginConfig": [picky]}]
    with (
        running(binaries, folder, folder / "none", flags=flags) as cluster,
        controlling(cluster, "deployment", "replicaset", "statefulset", "daemonset", "job", "persistentvolume-binder"),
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
        """Update the Nodes and controllers that differ. Other objects have fixed fields, so they are created again."""
        before = {self._path(thing): thing for thing in self.objects}
        after = {self._path(thing): thing for thing in objects}
        for path, thing in reversed(before.items()):
            if path not in after or (after[path] != thing and thing["kind"] not in MUTABLE):
                self.cluster.call("DELETE", path, {"gracePeriodSeconds": 0, "propagationPolicy": "Background"})
        for path, thing in after.items():
            if thing["kind"] in MUTABLE and before.get(path, thing) != thing:
                self._put(path, self.cluster.call("GET", path) | {"spec": thing["spec"]})
            elif before.get(path) != thing:
                self._create(path, thing)
        self.objects = objects

    def clear(self):
        self.change_to([])
        # No garbage collector runs.
        self.cluster.call("DELETE", f"/apis/apps/v1/namespaces/{self.namespace}/replicasets")
        self.cluster.call("DELETE", f"/api/v1/namespaces/{self.namespace}/pods?gracePeriodSeconds=0")

    def wait_until(self, is_true):
        self.cluster.apiserver.wait_until(lambda: self.start_pods() or is_true())

    def pods(self):
        return self.cluster.call("GET", f"/api/v1/namespaces/{self.namespace}/pods")["items"]

    def unbound(self):
        return [pod for pod in self.pods() if not pod["spec"].get("nodeName")]

    def start_pods(self):
        """Act as the kubelet of the Pods of controllers."""
        ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        for pod in self.pods():
            if (
                pod["metadata"].get("ownerReferences")
                and pod["spec"].get("nodeName")
                and pod["status"]["phase"] == "Pending"
            ):
                with suppress(HTTPError):  # it has changed, so the next round sees it again
                    self.cluster.call(
                        "PUT", f"{self.pod_path(pod['metadata']['name'])}/status", pod | {"status": ready}
                    )

    def pod_path(self, name):
        return f"/api/v1/namespaces/{self.namespace}/pods/{name}"

    def is_running(self):
        """Whether no Pod waits, and each controller has all its Pods ready from its current template."""
        for thing in (thing for thing in self.objects if thing.get("spec", {}).get("replicas")):
            now = self.cluster.call("GET", self._path(thing))
            counts = ["replicas", "readyReplicas", *["updatedReplicas"] * (thing["kind"] != "ReplicaSet")]
            want = dict.fromkeys(counts, now["spec"]["replicas"]) | {
                "observedGeneration": now["metadata"]["generation"]
            }
            if not want.items() <= now["status"].items():
                return False
        return not self.unbound()

    def play(self, case):
        """Create the objects of a case, and wait until its Pods are stuck."""
        self.change_to([node("control", "64", taints=[CONTROL_PLANE]), *case.objects])
        if case.release:
            self.wait_until(lambda: self.is_running() or any(pod["status"].get("conditions") for pod in self.unbound()))
            self.change_to([*self.objects[:-1], case.release])
        if case.subject != "pod/p" or not case.is_tried or RETAINED in case.objects:
            # A controller or a provisioning scheduler takes several steps.
            self.wait_until(lambda: case.is_shown_by(self.why(case.subject)))
        if case.is_tried:
            self.wait_until(lambda: all(pod["status"].get("conditions") for pod in self.unbound()))

    def apply(self, remedy):
        self.change_to(applied(remedy, self.objects))
        for name in remedy.delete_pods:
            self.wait_until(self._is_observed)
            self.cluster.call("DELETE", self.pod_path(name))

    def _is_observed(self):
        controllers = [
            self.cluster.call("GET", self._path(thing)) for thing in self.objects if thing["kind"] in MUTABLE[1:]
        ]
        return all(now["status"].get("observedGeneration") == now["metadata"]["generation"] for now in controllers)

    def _put(self, path, thing):
        del thing["metadata"]["resourceVersion"]  # its controller may write the status meanwhile
        self.cluster.call("PUT", path, thing)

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
    stage.play(case)

    text = stage.why(case.subject)
    assert case.is_shown_by(text), text

    assert unexplained_warnings(cluster, stage.namespace, case.subject, stage.why) == []
    answer = json.loads(stage.why(case.subject, "-o", "json"))
    remedies = (answer["causes"][0]["example"] if "causes" in answer else answer).get("remedies", [])
    assert [remedy["kind"].removeprefix("REMEDY_KIND_") for remedy in remedies[:1]] == [case.want_remedy] * bool(
        case.want_remedy
    )
    if remedies:
        assert stage.unbound()
        stage.apply(ParseDict(remedies[0], pb.Remedy()))
        stage.wait_until(stage.is_running)
