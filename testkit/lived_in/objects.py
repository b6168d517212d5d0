"""Builds objects as the API server stores them, with the metadata that makes real objects large."""

import hashlib
import uuid
from typing import Any, Final

from testkit.builders import Json, ago

ZONE: Final = "topology.kubernetes.io/zone"
HOST: Final = "kubernetes.io/hostname"
YESTERDAY: Final = ago(86_400)
_KINDS: Final = {
    "apps/v1": ("DaemonSet", "Deployment", "ReplicaSet", "StatefulSet"),
    "batch/v1": ("Job",),
    "policy/v1": ("PodDisruptionBudget",),
    "resource.k8s.io/v1": ("DeviceClass", "ResourceClaim", "ResourceSlice"),
    "scheduling.k8s.io/v1": ("PriorityClass",),
    "storage.k8s.io/v1": ("CSIDriver", "CSINode", "StorageClass", "VolumeAttachment"),
}
_API_VERSIONS: Final = {kind: version for version, kinds in _KINDS.items() for kind in kinds}


def digest(*words: object) -> str:
    return hashlib.sha256(repr(words).encode()).hexdigest()


def stored(kind: str, name: str, namespace: str = "", meta: Json | None = None, **content: Any) -> Json:
    """Build an object that was created a day ago. Its UID follows from its name."""
    uid = str(uuid.UUID(digest(kind, namespace, name)[:32]))
    metadata = {"name": name, "uid": uid, "creationTimestamp": YESTERDAY} | (meta or {})
    if namespace:
        metadata["namespace"] = namespace
    return {"apiVersion": _API_VERSIONS.get(kind, "v1"), "kind": kind, "metadata": metadata, **content}


def controlled_by(kind: str, name: str, namespace: str) -> list[Json]:
    """Build the `ownerReferences` that name a controller."""
    owner = stored(kind, name, namespace)
    reference = {"apiVersion": owner["apiVersion"], "kind": kind, "name": name, "uid": owner["metadata"]["uid"]}
    return [reference | {"controller": True}]


def managed_by(manager: str, **written: Any) -> Json:
    """Build the entry of `managedFields` for what one program has written."""
    entry = {"manager": manager, "operation": "Update", "apiVersion": "v1", "time": YESTERDAY}
    return entry | {"fieldsType": "FieldsV1", "fieldsV1": _field_set(written)}


def _field_set(value: object) -> Json:
    match value:
        case dict():
            return {f"f:{key}": _field_set(inner) for key, inner in value.items()}
        case [{"name": _}, *_]:
            return {f'k:{{"name":"{entry["name"]}"}}': _field_set(entry) for entry in value}
    return {}


def node_selector(key: str, value: str) -> Json:
    """Build a NodeSelector for one value of a label, or of the field `metadata.name`."""
    how = "matchFields" if key == "metadata.name" else "matchExpressions"
    return {"nodeSelectorTerms": [{how: [{"key": key, "operator": "In", "values": [value]}]}]}


def image_id(image: str) -> str:
    return f"{image.partition(':')[0]}@sha256:{digest(image)}"


def conditions(**holds: bool) -> list[Json]:
    return [{"type": name, "status": str(value), "lastTransitionTime": YESTERDAY} for name, value in holds.items()]
