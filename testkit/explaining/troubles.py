"""Builds Pods, Nodes and workloads in the states that `berth why` has to explain."""

from collections.abc import Iterator, Sequence
from typing import Any

from testkit.builders import Json, ago, metadata
from testkit.objects.volumes import free_volume, mounts
from testkit.pods import claim_json, node_json, pod_json

NOT_READY = {"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}


def with_metadata(thing: Json, **fields: Any) -> Json:
    """Return an object with further fields in its metadata."""
    return thing | {"metadata": thing["metadata"] | fields}


def owned_by(thing: Json, title: str) -> Json:
    """Return an object whose controller is the `Kind/name`."""
    kind, _, name = title.partition("/")
    return with_metadata(thing, ownerReferences=[{"kind": kind, "name": name, "uid": f"ns/{name}", "controller": True}])


def controller_json(kind: str, name: str, labels: Json | None = None, **spec: Any) -> Json:
    """Build a built-in workload in the namespace `ns`."""
    version = "batch/v1" if kind == "Job" else "apps/v1"
    selector = {"matchLabels": labels or {"app": name}}
    meta = metadata(name, "ns", "", 1, labels=labels)
    return {"apiVersion": version, "kind": kind, "metadata": meta, "spec": {"selector": selector, **spec}}


def restarted(name: str = "main", count: int = 23, age: float = 20) -> Json:
    """Build the status of a ready container that ran out of memory `age` seconds ago."""
    ended = {"exitCode": 137, "reason": "OOMKilled", "finishedAt": ago(age)}
    states = {"state": {"running": {}}, "lastState": {"terminated": ended}}
    return {"name": name, "ready": True, "restartCount": count, **states}


def new_node(name: str, age: float, *, unready_for: float | None = None, kind: str = "Ready", **more: Any) -> Json:
    """Build a Node that has registered `age` seconds ago. With `unready_for`, its condition `kind` is unhealthy."""
    if unready_for is None:
        return with_metadata(node_json(name, **more), creationTimestamp=ago(age))
    node = with_metadata(node_json(name, taints=[NOT_READY], **more), creationTimestamp=ago(age))
    times = {"lastTransitionTime": ago(unready_for), "lastHeartbeatTime": ago(0)}
    node["status"]["conditions"] = [{"type": kind, "status": str(kind != "Ready"), "message": "no CNI", **times}]
    return node


def disk_json(mode: str = "ReadWriteOnce", **volume: Any) -> list[Json]:
    """Build the claim `data` and the volume that it is bound to."""
    return [claim_json("data", "pv"), free_volume("pv", accessModes=[mode], **volume)]


def revision_with_disk(serial: int, nodes: Sequence[str], wanted: int = 1, **state: Any) -> Iterator[Json]:
    """Build a ReplicaSet of the Deployment `web`, and its Pods on `nodes`. They use the claim `data`."""
    name = f"web-v{serial}"
    labels = {"app": "web", "pod-template-hash": f"v{serial}"}
    template = {"metadata": {"labels": labels}, "spec": pod_json(volumes=mounts("data"))["spec"]}
    replica_set = controller_json("ReplicaSet", name, labels, replicas=len(nodes), template=template)
    counters = {"revision": serial, "desired-replicas": wanted, "max-replicas": wanted + 1}
    annotations = {f"deployment.kubernetes.io/{key}": str(count) for key, count in counters.items()}
    replica_set = with_metadata(replica_set, annotations=annotations)
    yield owned_by(replica_set, "Deployment/web") | {"status": {"replicas": len(nodes)}}
    for index, node in enumerate(nodes):
        pod = pod_json(f"v{serial}-{index}", on=node, labels=labels, volumes=mounts("data"), **state)
        yield owned_by(pod, f"ReplicaSet/{name}")
