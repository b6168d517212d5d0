"""Builds the Pod that a controller would create from its template, as plain JSON values.

Users rarely submit bare Pods. Controllers and admission add fields that affect placement, so this module adds them too.
It does not validate the spec: a value of the wrong type is left unchanged, and the Pod adapter reports it later.
"""

from typing import Any, Final

from berth_server.api.requests import JOB_NAME_LABEL
from berth_server.rpc.codec.violations import Violations

JSON = dict[str, Any]
TEMPLATES: Final = {
    "Deployment": ("apps/v1", ("spec", "template")),
    "ReplicaSet": ("apps/v1", ("spec", "template")),
    "StatefulSet": ("apps/v1", ("spec", "template")),
    "DaemonSet": ("apps/v1", ("spec", "template")),
    "Job": ("batch/v1", ("spec", "template")),
    "CronJob": ("batch/v1", ("spec", "jobTemplate", "spec", "template")),
    "ReplicationController": ("v1", ("spec", "template")),
    "PodTemplate": ("v1", ("template",)),
}
"""Kind -> its API version, and the path of its Pod template."""

_ON_EVERY_NODE: Final = (
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
)
"""The taints for which the DaemonSet controller adds tolerations."""
_ON_HOST_NETWORK: Final = ("node.kubernetes.io/network-unavailable", "NoSchedule")


def pod_of(owner: JSON, field: str, check: Violations) -> JSON:
    """Return the Pod that `owner` would create, with the owner's name and namespace."""
    kind, path = owner["kind"], field
    found: Any = owner
    for step in TEMPLATES[kind][1]:
        found, path = found.get(step), f"{path}.{step}"
        if not isinstance(found, dict):
            check.add(path, "must be an object")
            return owner
    metadata, spec = found.get("metadata") or {}, found.get("spec")
    if not isinstance(metadata, dict):
        check.add(f"{path}.metadata", "must be an object")
        metadata = {}
    if not isinstance(spec, dict):
        check.add(f"{path}.spec", "must be an object")
        spec = {}
    if kind == "DaemonSet":
        spec = _on_every_node(spec)
    if kind == "StatefulSet":
        spec = _with_claims(spec, owner)
    if kind == "Job" and not owner["spec"].get("manualSelector"):
        metadata = _with_job_name(metadata, owner["metadata"]["name"])
    named = {key: owner["metadata"][key] for key in ("name", "namespace")}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {**metadata, **named}, "spec": spec}


def with_defaults(pod: JSON) -> JSON:
    """Apply the API server's defaults that affect a Pod's placement.

    Requests default to limits. An ephemeral volume becomes a persistentVolumeClaim volume without a claim name.
    """
    spec = pod.get("spec")
    if not isinstance(spec, dict):
        return pod
    filled = {key: _each_with_requests(spec[key]) for key in ("containers", "initContainers") if key in spec}
    volumes = spec.get("volumes")
    if isinstance(volumes, list):
        filled["volumes"] = [_unmade(each["name"]) if _is_ephemeral(each) else each for each in volumes]
    return {**pod, "spec": {**spec, **filled}}


def _is_ephemeral(volume: Any) -> bool:
    return isinstance(volume, dict) and volume.get("ephemeral") is not None and "name" in volume


def _unmade(name: Any) -> JSON:
    return {"name": name, "persistentVolumeClaim": {}}


def _each_with_requests(containers: Any) -> Any:
    return [_with_requests(each) for each in containers] if isinstance(containers, list) else containers


def _with_requests(container: Any) -> Any:
    resources = container.get("resources") if isinstance(container, dict) else None
    if not isinstance(resources, dict):
        return container
    limits, requests = resources.get("limits"), resources.get("requests") or {}
    if not isinstance(limits, dict) or not isinstance(requests, dict):
        return container
    return {**container, "resources": {**resources, "requests": {**limits, **requests}}}


def _with_job_name(metadata: JSON, name: str) -> JSON:
    labels = metadata.get("labels") or {}
    if not isinstance(labels, dict):
        return metadata
    return {**metadata, "labels": {JOB_NAME_LABEL: name, "job-name": name, **labels}}


def _on_every_node(spec: JSON) -> JSON:
    there = spec.get("tolerations") or []
    if not isinstance(there, list):
        return spec
    taints = (*_ON_EVERY_NODE, *((_ON_HOST_NETWORK,) if spec.get("hostNetwork") is True else ()))
    added = [{"key": key, "operator": "Exists", "effect": effect} for key, effect in taints]
    return {**spec, "tolerations": [*there, *added]}


def _with_claims(spec: JSON, owner: JSON) -> JSON:
    """Add a volume for each claim template of a StatefulSet. It replaces any Pod volume with the same name."""
    outer = owner.get("spec")
    templates = (outer.get("volumeClaimTemplates") or []) if isinstance(outer, dict) else []
    volumes = spec.get("volumes") or []
    if not isinstance(templates, list) or not isinstance(volumes, list):
        return spec
    taken = [name for name in map(_claimed_name, templates) if isinstance(name, str)]
    # `taken` is a list, not a set, because a malformed volume name may be unhashable.
    kept = [each for each in volumes if not (isinstance(each, dict) and each.get("name") in taken)]
    return {**spec, "volumes": [*kept, *map(_unmade, dict.fromkeys(taken))]}


def _claimed_name(template: Any) -> Any:
    metadata = template.get("metadata") if isinstance(template, dict) else None
    return metadata.get("name") if isinstance(metadata, dict) else None
