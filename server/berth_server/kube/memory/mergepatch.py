"""JSON merge patch (RFC 7386) on decoded JSON."""

from collections.abc import Mapping, Sequence
from typing import Any


def merge_patch(target: Any, patch: Any) -> Any:
    """Return the target with the patch applied. The inputs are unchanged, but the result shares values with them.

    A null in the patch removes a key, maps are merged recursively, and any other value, including a list, replaces the
    old one.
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
