"""Nodes and Pods for large benchmark clusters, as an API server sends them, including fields that Berth ignores."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from benchmarks.support.worlds import MANAGED_FIELDS, STAMP, Json
from berth_server.framework.kinds import Kinds
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kube.scheme import Scheme
from testkit.kinds import pod_kind

KINDS: Final = Kinds([pod_kind(Ownership(frozenset({"berth"})))])
SCHEME: Final = Scheme(KINDS.followed, KINDS.decoder)
HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
IMAGES: Final = 50
"""Images per Node: the kubelet's default limit for the Node status."""
MIB: Final = 2**20
_APPS: Final = 1_500


def node(number: int, *, version: int = 1, stamp: str = STAMP, images: int = IMAGES) -> Json:
    """Return a 64-core Node in one of ten zones. One in twenty is tainted. `stamp` is its last heartbeat time."""
    name = f"node-{number:05}"
    listed = [
        {
            "names": [f"registry.example.com/team/app-{at}@sha256:{at:064x}", f"registry.example.com/team/app-{at}:v1"],
            "sizeBytes": (100 + at) * MIB,
        }
        for at in range(number % 7, number % 7 + images)
    ]
    conditions = [
        {"type": each, "status": str(each == "Ready"), "lastHeartbeatTime": stamp, "lastTransitionTime": STAMP}
        for each in ("MemoryPressure", "DiskPressure", "PIDPressure", "Ready")
    ]
    room = {"cpu": "64", "memory": "256Gi", "ephemeral-storage": "1Ti", "pods": "110"}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "uid": f"uid-{name}",
            "resourceVersion": str(version),
            "labels": {HOST: name, ZONE: f"zone-{number % 10}", "kubernetes.io/arch": "amd64"},
            "managedFields": MANAGED_FIELDS,
        },
        "spec": {"taints": [{"key": "dedicated", "effect": "NoSchedule"}] if number % 20 == 0 else []},
        "status": {"allocatable": room, "capacity": room, "conditions": conditions, "images": listed},
    }


def pod(name: str, *, app: int = 0, on: str = "", cpu: str = "500m", version: int = 1, **spec: Any) -> Json:
    """Return a Pod of Deployment number `app`: Running on the Node `on`, or else Pending."""
    requests = {"cpu": cpu, "memory": "1Gi"}
    container = {
        "name": "main",
        "image": f"registry.example.com/team/app-{app % IMAGES}:v1",
        "env": [{"name": f"SETTING_{number}", "value": "x" * 40} for number in range(12)],
        "resources": {"requests": requests, "limits": {"memory": "1Gi"}},
        "volumeMounts": [{"name": "token", "mountPath": "/token"}],
    }
    tolerations = [
        {"key": f"node.kubernetes.io/{key}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
        for key in ("not-ready", "unreachable")
    ]
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "namespace": f"team-{app % 100}",
            "uid": f"uid-{name}",
            "resourceVersion": str(version),
            "creationTimestamp": STAMP,
            "labels": {"app": f"app-{app}", "pod-template-hash": f"{app:010x}"},
            "managedFields": MANAGED_FIELDS,
        },
        "spec": {
            "schedulerName": "berth",
            "containers": [container],
            "tolerations": tolerations,
            "volumes": [{"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}],
            **({"nodeName": on} if on else {}),
            **spec,
        },
        "status": _running("main", requests) if on else {"phase": "Pending"},
    }


def nodes(count: int) -> Iterator[Json]:
    """Yield Nodes."""
    return (node(number) for number in range(count))


def pods(count: int, nodes: int) -> Iterator[Json]:
    """Yield running Pods on `nodes` Nodes. One in ten has anti-affinity, and one in ten a spread constraint."""
    for number in range(count):
        app = number % _APPS
        yield pod(
            f"app-{app}-{number:06}",
            app=app,
            on=f"node-{number % nodes:05}",
            cpu=f"{100 + app % 9 * 50}m",
            **_wants(app),
        )


def _wants(app: int) -> Json:
    selector = {"matchLabels": {"app": f"app-{app}"}}
    if app % 10 == 0:
        term = {"topologyKey": HOST, "labelSelector": selector}
        return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}
    if app % 10 == 1:
        spread = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": selector}
        return {"topologySpreadConstraints": [spread]}
    return {}


def _running(container: str, requests: Json) -> Mapping[str, Any]:
    conditions = [
        {"type": each, "status": "True", "lastTransitionTime": STAMP}
        for each in ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled")
    ]
    status = {
        "name": container,
        "allocatedResources": requests,
        "resources": {"requests": requests},
        "ready": True,
        "restartCount": 0,
        "image": "registry.example.com/team/app:v1",
        "imageID": "registry.example.com/team/app@sha256:" + "0" * 64,
        "containerID": "containerd://" + "0" * 64,
        "state": {"running": {"startedAt": STAMP}},
    }
    return {"phase": "Running", "conditions": conditions, "containerStatuses": [status], "podIP": "10.0.0.1"}
