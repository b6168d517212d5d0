"""Builders of Pods and Nodes, and a service that places them. `builders` and `harness` do the same for Runs."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from berth_server.api.requests import ExistingItem
from berth_server.framework.engine import Engine
from berth_server.framework.kinds import Kinds
from berth_server.framework.profile import build
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.pod.volumes.facts import UNSUBMITTED
from berth_server.kinds.run.kind import run_kind
from testkit.builders import Json, ago, metadata
from testkit.harness import PROFILE, Harness, new_metrics
from testkit.kinds import pod_kind

OURS: Final = "berth"
POD_PROFILE: Final = build("default", (), pod_kind(Ownership()).plugins)
ENGINES: Final = {"Run": Engine(PROFILE), "Pod": Engine(POD_PROFILE)}
SCHEDULING: Final = Ownership(frozenset({OURS}))


def pod_json(
    name: str = "a",
    *,
    namespace: str = "ns",
    uid: str = "",
    version: int = 1,
    cpu: str = "1",
    labels: Mapping[str, str] | None = None,
    on: str = "",
    phase: str = "",
    scheduler: str = OURS,
    gates: Sequence[str] = (),
    terminating: bool = False,
    status: Json | None = None,
    **spec: Any,
) -> Json:
    """Build a Pod for Berth that requests CPU: Pending, or Running on the Node `on`. `spec` and `status` add fields."""
    meta = metadata(
        name,
        namespace,
        uid,
        version,
        labels=labels,
        creationTimestamp=ago(60),
        deletionTimestamp=ago(1) if terminating else None,
    )
    main = {"name": "main", "image": "main:1", "resources": {"requests": {"cpu": cpu}}}
    whole: Json = {"schedulerName": scheduler, "containers": [main]} | spec
    if on:
        whole["nodeName"] = on
    if gates:
        whole["schedulingGates"] = [{"name": gate} for gate in gates]
    found = {"phase": phase or ("Running" if on else "Pending")} | (status or {})
    return {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": whole, "status": found}


def node_json(
    name: str = "n1",
    *,
    uid: str = "",
    version: int = 1,
    cpu: str = "2",
    pods: str = "110",
    labels: Any = None,
    **spec: Any,
) -> Json:
    """Build a Node with allocatable resources and, by default, no taints."""
    meta = metadata(name, "", uid or f"node/{name}", version, labels={"kubernetes.io/hostname": name} | (labels or {}))
    room = {"cpu": cpu, "memory": "8Gi", "pods": pods}
    return {"apiVersion": "v1", "kind": "Node", "metadata": meta, "spec": spec, "status": {"allocatable": room}}


def claim_json(name: str, volume: str = "", namespace: str = "ns") -> Json:
    """Build a PersistentVolumeClaim of the class `standard`. It is bound if it has a volume, also one set later."""
    meta = metadata(name, namespace, f"claim/{namespace}/{name}", 1)
    meta["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    spec = {"storageClassName": "standard"} | ({"volumeName": volume} if volume else {})
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta, "spec": spec}


def unsubmitted_claim(name: str) -> Json:
    """Build an unbound claim as a simulation creates it. Without its class, a Pod that uses it has a caveat."""
    claim = claim_json(name)
    claim["metadata"]["annotations"][UNSUBMITTED] = ""
    return claim


def storage_json(kind: str, name: str, **content: object) -> Json:
    """Build an object of the API group storage.k8s.io."""
    return {
        "apiVersion": "storage.k8s.io/v1",
        "kind": kind,
        "metadata": metadata(name, "", f"{kind}/{name}", 1),
        **content,
    }


def class_json(name: str = "standard", mode: str = "WaitForFirstConsumer", provisioner: str = "disk") -> Json:
    """Build a StorageClass."""
    return storage_json("StorageClass", name, provisioner=provisioner, volumeBindingMode=mode)


async def stage(*things: Json, claims: Ownership = SCHEDULING, held: bool = False) -> Harness:
    """Start a service with Runs and Pods."""
    kinds = Kinds([run_kind(), pod_kind(claims)])
    metrics = new_metrics(kinds, POD_PROFILE)
    return await Harness(*things, kinds=kinds, engines=ENGINES, metrics=metrics, held=held).start()


def named(name: str, namespace: str = "ns") -> ExistingItem:
    return ExistingItem("Pod", namespace, name, f"{namespace}/{name}")


def node_of(harness: Harness, name: str, namespace: str = "ns") -> str:
    """Return a Pod's `nodeName` from the API, or "" if it is not bound."""
    found: str = harness.api.get(harness.ref("Pod", name, namespace))["spec"].get("nodeName") or ""
    return found


def condition_of(harness: Harness, name: str, namespace: str = "ns") -> Json:
    """Return a Pod's PodScheduled condition from the API."""
    status = harness.api.get(harness.ref("Pod", name, namespace)).get("status") or {}
    return next((each for each in status.get("conditions") or () if each["type"] == "PodScheduled"), {})


def budget_json(name: str = "b", allowed: int = 0, *, namespace: str = "ns", **labels: str) -> Json:
    """Build a PodDisruptionBudget for the Pods that have `labels`."""
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": metadata(name, namespace, f"budget/{namespace}/{name}", 1),
        "spec": {"selector": {"matchLabels": labels}},
        "status": {"disruptionsAllowed": allowed},
    }
