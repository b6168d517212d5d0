"""Builds the Pods that a controller would create from its template, as plain JSON values.

Controllers add labels, tolerations and claims that affect placement, so this module adds them too. It does not validate
the spec: a value of the wrong type is left unchanged, and the Pod adapter reports it later.
"""

from collections.abc import Callable
from hashlib import sha256
from typing import Any, Final

import msgspec

JSON = dict[str, Any]
Complain = Callable[[str, str], object]
"""Reports an invalid field. It takes the field's path and the problem."""
JOB_NAME_LABEL: Final = "batch.kubernetes.io/job-name"
REVISION_LABEL: Final = "controller-revision-hash"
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


def no_complaint(_path: str, _problem: str) -> None:
    """Do nothing. This is the `Complain` for an object that an API server has already accepted."""


def at(value: Any, *path: str) -> JSON:
    """Return the object at a path, or a new empty one if there is none."""
    for step in path:
        value = value.get(step) if isinstance(value, dict) else None
    return value if isinstance(value, dict) else {}


def pod_of(owner: JSON, field: str, complain: Complain) -> JSON:
    """Return what all Pods of the workload `owner` have in common, as a Pod with the owner's name and namespace.

    `field` is the path of `owner` in the request, and begins the paths that `complain` gets. If there is no template,
    `owner` itself is returned after the complaint.
    """
    kind = owner["kind"]
    path = field
    template: Any = owner
    _api_version, steps_to_template = TEMPLATES[kind]
    for step in steps_to_template:
        template = template.get(step)
        path = f"{path}.{step}"
        if not isinstance(template, dict):
            complain(path, "must be an object")
            return owner
    metadata = template.get("metadata") or {}
    spec = template.get("spec")
    if not isinstance(metadata, dict):
        complain(f"{path}.metadata", "must be an object")
        metadata = {}
    if not isinstance(spec, dict):
        complain(f"{path}.spec", "must be an object")
        spec = {}
    if kind == "DaemonSet":
        spec = _on_every_node(spec)
    # The real hashes and UIDs cannot be predicted. For placement it only matters that no other Pod has them.
    identity = {key: owner["metadata"][key] for key in ("name", "namespace")}
    fake_hash = sha256(msgspec.json.encode([identity, template], order="sorted")).hexdigest()[:10]
    metadata = _with_labels({**metadata, **identity}, _controller_labels(owner, fake_hash))
    if kind != "PodTemplate":
        metadata["ownerReferences"] = [_controller(owner, at(metadata, "labels"), fake_hash)]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def with_unmade_claims(pod: JSON, owner: JSON) -> JSON:
    """Return the Pod with a claim's template in place of the name of each claim that does not exist yet.

    These are the claims of ephemeral volumes and of a StatefulSet's `volumeClaimTemplates`. Their volumes become
    `persistentVolumeClaim: {template: ...}`, which is Berth's own field.
    """
    sources = {
        name: {"template": {"metadata": {**at(template, "metadata"), "name": name}, "spec": at(template, "spec")}}
        for name, (_, template) in claim_templates(pod, owner).items()
    }
    return _with_volumes(pod, sources)


def is_numbered(pod: JSON, owner: JSON) -> bool:
    """Whether the Pods of `owner` differ in their labels or claims, as those of a StatefulSet or an Indexed Job do."""
    return bool(_ordinal_labels(owner, name="", ordinal=0) or claim_templates(pod, owner))


def numbered(pod: JSON, owner: JSON, index: int) -> list[JSON]:
    """Return the Pod of `owner` with this index, such as `db-2`, followed by the claims that are created for it.

    `pod` is the result of `pod_of`.
    """
    start = at(owner, "spec", "ordinals").get("start")
    ordinal = index + (start if type(start) is int else 0)
    name = f"{pod['metadata']['name']}-{ordinal}"
    namespace = pod["metadata"]["namespace"]
    claims: dict[str, JSON] = {}
    for volume, (pattern, template) in claim_templates(pod, owner).items():
        metadata = {**at(template, "metadata"), "name": pattern.format(pod=name, volume=volume), "namespace": namespace}
        claims[volume] = {"kind": "PersistentVolumeClaim", "metadata": metadata, "spec": at(template, "spec")}
    metadata = _with_labels({**pod["metadata"], "name": name}, _ordinal_labels(owner, name, ordinal))
    sources = {volume: {"claimName": claim["metadata"]["name"]} for volume, claim in claims.items()}
    return [_with_volumes({**pod, "metadata": metadata}, sources), *claims.values()]


def claim_templates(pod: JSON, owner: JSON) -> dict[str, tuple[str, Any]]:
    """Return the claims that are created for each Pod, as volume name -> (pattern of the claim's name, template).

    A pattern has the placeholders `{pod}` and `{volume}`.
    """
    by_name = {
        volume["name"]: ("{pod}-{volume}", at(volume, "ephemeral").get("volumeClaimTemplate"))
        for volume in _objects(at(pod, "spec").get("volumes"))
        if volume.get("ephemeral") is not None and isinstance(volume.get("name"), str)
    }
    if owner.get("kind") == "StatefulSet":
        for template in _objects(at(owner, "spec").get("volumeClaimTemplates")):
            if isinstance(name := at(template, "metadata").get("name"), str):
                by_name[name] = "{volume}-{pod}", template
    return by_name


def _with_volumes(pod: JSON, claims: dict[str, JSON]) -> JSON:
    """Add persistentVolumeClaim volumes. Each replaces any volume with the same name."""
    spec = pod.get("spec")
    if not claims or not isinstance(spec, dict):
        return pod
    volumes = spec.get("volumes") or []
    if not isinstance(volumes, list):
        return pod  # the Pod adapter reports the malformed field
    taken = list(claims)  # not a set, because a malformed volume name may be unhashable
    kept = [volume for volume in volumes if not (isinstance(volume, dict) and volume.get("name") in taken)]
    added = [{"name": name, "persistentVolumeClaim": source} for name, source in claims.items()]
    return {**pod, "spec": {**spec, "volumes": [*kept, *added]}}


def _controller_labels(owner: JSON, fake_hash: str) -> dict[str, str]:
    """Return the labels that the controller adds to all its Pods. `fake_hash` stands in for hashes and UIDs."""
    name = owner["metadata"]["name"]
    match owner["kind"]:
        case "Deployment":
            return {"pod-template-hash": fake_hash}
        case "StatefulSet":
            return {REVISION_LABEL: f"{name}-{fake_hash}"}
        case "DaemonSet":
            return {REVISION_LABEL: fake_hash, "pod-template-generation": "1"}
        case "Job" | "CronJob" if not _job_spec(owner).get("manualSelector"):
            job = name if owner["kind"] == "Job" else f"{name}-{fake_hash}"
            uids = dict.fromkeys(("batch.kubernetes.io/controller-uid", "controller-uid"), fake_hash)
            return {JOB_NAME_LABEL: job, "job-name": job, **uids}
    return {}


def _ordinal_labels(owner: JSON, name: str, ordinal: int) -> dict[str, str]:
    """Return the labels that only the Pod with this name and ordinal has."""
    if owner.get("kind") == "StatefulSet":
        return {"statefulset.kubernetes.io/pod-name": name, "apps.kubernetes.io/pod-index": str(ordinal)}
    if _job_spec(owner).get("completionMode") == "Indexed":
        return {"batch.kubernetes.io/job-completion-index": str(ordinal)}
    return {}


def _job_spec(owner: JSON) -> JSON:
    return at(owner, "spec", "jobTemplate", "spec") if owner.get("kind") == "CronJob" else at(owner, "spec")


def _controller(owner: JSON, labels: JSON, fake_hash: str) -> JSON:
    """Return the Pod's owner reference to its direct controller, such as the ReplicaSet of a Deployment.

    That controller was never submitted, so its selector cannot be looked up. The reference has it in an extra field.
    """
    kind = owner["kind"]
    name = owner["metadata"]["name"]
    selector = at(owner, "spec", "selector")
    api_version, _ = TEMPLATES[kind]
    reference = {"apiVersion": api_version, "kind": kind, "name": name, "controller": True}
    match kind:
        case "Deployment":
            selector = {**selector, "matchLabels": {**at(selector, "matchLabels"), "pod-template-hash": fake_hash}}
            return {**reference, "kind": "ReplicaSet", "name": f"{name}-{fake_hash}", "selector": selector}
        case "ReplicationController":
            # Its selector is a plain map of labels, and defaults to the labels of the template.
            return {**reference, "selector": {"matchLabels": selector or labels}}
        case "ReplicaSet" | "StatefulSet":
            return {**reference, "selector": selector}
        case "CronJob":
            return {**reference, "kind": "Job", "name": f"{name}-{fake_hash}"}
    return reference


def _with_labels(metadata: JSON, added: dict[str, str]) -> JSON:
    labels = metadata.get("labels") or {}
    return {**metadata, "labels": {**labels, **added}} if added and isinstance(labels, dict) else metadata


def _on_every_node(spec: JSON) -> JSON:
    """Return a Pod's spec with the tolerations that the DaemonSet controller adds."""
    tolerations = spec.get("tolerations") or []
    if not isinstance(tolerations, list):
        return spec
    taints = (*_ON_EVERY_NODE, _ON_HOST_NETWORK) if spec.get("hostNetwork") is True else _ON_EVERY_NODE
    added = [{"key": key, "operator": "Exists", "effect": effect} for key, effect in taints]
    return {**spec, "tolerations": [*tolerations, *added]}


def _objects(value: Any) -> list[JSON]:
    return [entry for entry in value if isinstance(entry, dict)] if isinstance(value, list) else []
