"""What each type of write makes of an object, as on an API server. The functions leave their arguments unchanged."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final

import msgspec

from berth_server.objects.timestamps import format_time

JSON = dict[str, Any]
_SERVER_OWNED_METADATA: Final = ("uid", "creationTimestamp", "generation", "resourceVersion")


def is_same_json(first: JSON, second: JSON) -> bool:
    """Whether two objects are equal as JSON. Python's == would treat 1, 1.0 and true as equal."""
    return msgspec.json.encode(first, order="sorted") == msgspec.json.encode(second, order="sorted")


def with_status_patch(old: JSON, patch: JSON, *, merges_conditions: bool) -> JSON:
    """Return the object with a merge patch applied to its status.

    If `merges_conditions` is true, the conditions are merged by type. Otherwise the patch replaces the whole list.
    """
    old_status = old.get("status")
    full_patch = patch
    if merges_conditions and patch.get("conditions"):
        old_conditions = (old_status or {}).get("conditions") or ()
        full_patch = {**patch, "conditions": merge_by_type(old_conditions, patch["conditions"])}
    return {**old, "status": merge_patch(old_status, full_patch)}


def is_bindable(pod: JSON) -> bool:
    """Whether a Pod is neither assigned, gated nor terminating."""
    spec = pod.get("spec") or {}
    if spec.get("nodeName") or spec.get("schedulingGates"):
        return False
    return not pod["metadata"].get("deletionTimestamp")


def with_binding(pod: JSON, node_name: str, now: datetime) -> JSON:
    """Return the Pod on its Node, with the condition PodScheduled and without a nomination."""
    spec = dict(pod.get("spec") or {})
    spec["nodeName"] = node_name

    status = dict(pod.get("status") or {})
    status.pop("nominatedNodeName", None)
    old_conditions = status.get("conditions") or ()
    other_conditions = [condition for condition in old_conditions if condition.get("type") != "PodScheduled"]
    scheduled = {"type": "PodScheduled", "status": "True", "lastTransitionTime": format_time(now)}
    status["conditions"] = [*other_conditions, scheduled]
    return {**pod, "spec": spec, "status": status}


def with_update(old: JSON, sent: JSON, *, keeps_status: bool) -> JSON:
    """Return `sent` with the fields of `old` that an update must keep, and a new generation if the spec changed.

    `keeps_status` is true for a kind that has a status subresource.
    """
    old_metadata = old["metadata"]
    metadata = dict(sent["metadata"])
    for field in _SERVER_OWNED_METADATA:
        if old_metadata.get(field) is not None:
            metadata[field] = old_metadata[field]
    new = {**sent, "metadata": metadata}

    if keeps_status:
        new.pop("status", None)
        if "status" in old:
            new["status"] = old["status"]

    if not is_same_json(_desired_state(new), _desired_state(old)):
        old_generation = old_metadata.get("generation") or 0
        metadata["generation"] = old_generation + 1
    return new


def _desired_state(raw: JSON) -> JSON:
    """Return the fields whose changes increment metadata.generation."""
    return {key: value for key, value in raw.items() if key not in {"metadata", "status"}}


def merge_patch(target: Any, patch: Any) -> Any:
    """Return the target with the patch applied. The inputs are unchanged, but the result shares values with them.

    A null in the patch removes a key, maps are merged recursively, and any other value, including a list, replaces the
    old one.

    This is the JSON merge patch of RFC 7386.
    """
    if not isinstance(patch, Mapping):
        return patch
    merged = dict(target) if isinstance(target, Mapping) else {}
    for key, value in patch.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = merge_patch(merged.get(key), value)
    return merged


def merge_by_type(target: Sequence[Mapping[str, Any]], patch: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Merge two lists of conditions by `type`, as a strategic merge patch does. New conditions come last."""
    merged = {condition.get("type"): condition for condition in target}
    for condition in patch:
        merged[condition.get("type")] = merge_patch(merged.get(condition.get("type")), condition)
    return list(merged.values())
