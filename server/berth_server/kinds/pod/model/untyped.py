"""Reads the fields of a Pod that were decoded as untyped JSON, and so may have any type.

Each function gets the `path` of its field, such as `spec.affinity`. It never raises. A value of the wrong type is
reported to `faults` with that path, and counts as empty. Null is empty too, but is no error.
"""

from collections.abc import Mapping
from typing import Any, Final

from berth_server.objects.faults import INVALID_AFFINITY, Faults

REQUIRED_TERMS: Final = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED_TERMS: Final = "preferredDuringSchedulingIgnoredDuringExecution"
MAX_WEIGHT: Final = 100
_MAX_TERMS: Final = 64


def as_mapping(raw: Any, path: str, faults: Faults) -> Mapping[str, Any]:
    """Read a JSON object."""
    if raw is None:
        return {}
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return {}
    return raw


def as_list(raw: Any, path: str, faults: Faults) -> list[Any]:
    """Read a list."""
    if raw is None:
        return []
    if not isinstance(raw, list):
        faults.unsupported(path, raw)
        return []
    return raw


def as_strings(raw: Any, path: str, faults: Faults) -> tuple[str, ...]:
    """Read a list of strings. If one entry is no string, the whole list counts as empty."""
    values = as_list(raw, path, faults)
    for index, value in enumerate(values):
        if not isinstance(value, str):
            faults.unsupported(f"{path}[{index}]", value)
            return ()
    return tuple(values)


def terms_with_paths(raw: Any, path: str, faults: Faults) -> list[tuple[Any, str]]:
    """Read a list of affinity terms or spread constraints, and give each its own path. Too long a list is an error."""
    terms = as_list(raw, path, faults)
    if len(terms) > _MAX_TERMS:
        faults.unsupported(path, f"{len(terms)} entries, more than {_MAX_TERMS}")
        return []
    return [(term, f"{path}[{index}]") for index, term in enumerate(terms)]


def parse_weight(raw: Any, path: str, faults: Faults) -> int | None:
    """Read the weight of a preferred term. Return None if it is missing or malformed: both are errors."""
    if isinstance(raw, int) and not isinstance(raw, bool) and 1 <= raw <= MAX_WEIGHT:
        return raw
    faults.invalid(INVALID_AFFINITY, path, f"a weight is a whole number from 1 to {MAX_WEIGHT}")
    return None
