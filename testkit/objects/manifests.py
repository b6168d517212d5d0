"""Builds Pods and Nodes as a user submits them, to a real API server or in a file.

A manifest has no UID and no resource version. For objects as an API server stores them, see `testkit.pods`.
"""

from collections.abc import Mapping
from typing import Any


def pod_manifest(
    name: str, cpu: int | str = "", *, namespace: str = "", labels: Mapping[str, str] | None = None, **spec: Any
) -> dict[str, Any]:
    """Build a Pod with one container, which requests `cpu` if that is given. `spec` adds or replaces fields."""
    container: dict[str, Any] = {"name": "main", "image": "main:1"}
    if cpu != "":
        container["resources"] = {"requests": {"cpu": str(cpu)}}
    metadata = _metadata(name, namespace, labels)
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container], **spec}}


def node_manifest(
    name: str,
    cpu: int | str,
    labels: Mapping[str, str] | None = None,
    *,
    memory: str = "64Gi",
    pods: str = "110",
    **spec: Any,
) -> dict[str, Any]:
    """Build a Node whose whole capacity is allocatable. With `memory=""`, the Node reports no memory."""
    capacity = {"cpu": str(cpu), "pods": pods}
    if memory:
        capacity["memory"] = memory
    status = {"allocatable": capacity, "capacity": dict(capacity)}
    return {"apiVersion": "v1", "kind": "Node", "metadata": _metadata(name, "", labels), "spec": spec, "status": status}


def _metadata(name: str, namespace: str, labels: Mapping[str, str] | None) -> dict[str, Any]:
    fields = {"name": name, "namespace": namespace, "labels": dict(labels or {})}
    return {key: value for key, value in fields.items() if value}
