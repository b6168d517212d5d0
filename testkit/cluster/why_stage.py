"""A cluster with real controllers and kube-scheduler, on which a test sets up one case for `berth why`."""

from contextlib import contextmanager, suppress
from urllib.error import HTTPError

from testkit.cli import berth
from testkit.cluster.controllers import controlling
from testkit.cluster.gates import scheduling_flags, workload_flags
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.processes import running
from testkit.cluster.why_objects import node_affinity, worker
from testkit.explaining.remedies import CONTROL_PLANE, applied
from testkit.objects.volumes import free_volume

MUTABLE = ("Node", "Deployment", "StatefulSet", "ReplicaSet")
PICKY = "picky-scheduler"
"""A profile of kube-scheduler with a rule that Berth cannot see."""
RETAINED = free_volume("kept", claimRef={"namespace": "gone", "name": "data", "uid": "earlier"})


@contextmanager
def why_cluster(binaries, folder):
    """Run an API server with the controllers of workloads and volumes, and kube-scheduler."""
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
        self.change_to([worker("control", "64", taints=[CONTROL_PLANE]), *case.objects])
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
