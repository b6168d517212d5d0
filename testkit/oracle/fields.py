"""Reads fields of untyped JSON and collects a Run's validation errors in `faults`.

Null counts as absent for every type. A value of the wrong JSON type is an error and also reads as absent. This module
must not act on errors: a separate rule decides which of several is reported.
"""

from typing import Any, TypeVar

Json = dict[str, Any]

UNSUPPORTED = "UnsupportedField"
INVALID_RESOURCES = "InvalidResources"
INVALID_AFFINITY = "InvalidAffinity"
INVALID_WORKSPACE = "InvalidWorkspaceReference"

Faults = set[str]
T = TypeVar("T")


def as_map(value: Any, faults: Faults) -> Json:
    """Read an object; absent is empty."""
    return _typed(value, dict, {}, faults)


def as_list(value: Any, faults: Faults) -> list[Any]:
    """Read an array; absent is empty."""
    return _typed(value, list, [], faults)


def as_text(value: Any, faults: Faults) -> str:
    """Read a string; absent is empty."""
    return _typed(value, str, "", faults)


def as_flag(value: Any, faults: Faults) -> bool:
    """Read a boolean; absent is false."""
    return _typed(value, bool, False, faults)


def as_whole(value: Any, faults: Faults) -> int:
    """Read an integer; absent is 0. Booleans are rejected. Whole doubles are accepted, as JSON has one number type."""
    if isinstance(value, float) and value.is_integer():
        return int(value)
    if isinstance(value, bool):
        faults.add(UNSUPPORTED)
        return 0
    return _typed(value, int, 0, faults)


def _typed(value: Any, kind: type[T], absent: T, faults: Faults) -> T:
    if value is None:
        return absent
    if isinstance(value, kind):
        return value
    faults.add(UNSUPPORTED)
    return absent


def meta(thing: Json, field: str) -> str:
    """Return a string field of an object's metadata, or "" if it is absent."""
    return thing["metadata"].get(field) or ""


def labels_of(thing: Json) -> dict[str, str]:
    return thing["metadata"].get("labels") or {}


def annotations_of(thing: Json) -> dict[str, str]:
    return thing["metadata"].get("annotations") or {}


def part(thing: Json, field: str) -> Json:
    """Return an object's `spec` or `status`, or {} if it is absent."""
    return thing.get(field) or {}


def condition_of(thing: Json, kind: str) -> Json:
    """Return the condition of type `kind`, or {} if it is absent."""
    found = [entry for entry in part(thing, "status").get("conditions") or [] if entry.get("type") == kind]
    return found[0] if found else {}
