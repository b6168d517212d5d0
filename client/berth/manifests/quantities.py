"""Finds the quantities in a user's file that are unreadable, or valid but surely mistyped.

For example, `memory: 512m` is valid, but means half a byte. Its author meant `512Mi`.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, Final

from berth.manifests.locations import Path

RESOURCE_LISTS: Final = (
    *("requests", "limits", "overhead", "podFixed", "allocatable", "capacity"),
    *("hard", "default", "defaultRequest", "min", "max", "emptyDir"),
)
"""The fields whose entries are quantities."""
_BYTE_RESOURCES: Final = re.compile(r"(.*[.-])?(memory|storage|sizeLimit|hugepages-\w+)")
_CPU_RESOURCES: Final = ("cpu", "requests.cpu", "limits.cpu")
_QUANTITY: Final = re.compile(
    r"[+-]?(?P<number>[0-9]+\.?[0-9]*|\.[0-9]+)(?P<unit>[KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+|)"
)
_MAX_CHARACTERS: Final = 128
"""How much of a value is parsed and quoted."""
_MIN_COMPUTED_NUMBER: Final = 100_000
"""A number from this one on was computed and is no typo: the API server itself writes 1.2Gi as 1288490188800m."""


def doubtful_quantities(value: Any, path: Path = ()) -> Iterator[tuple[Path, str]]:
    """Yield the path and the problem of each doubtful quantity in a manifest, at any depth."""
    if isinstance(value, dict):
        for key, child in value.items():
            yield from doubtful_quantities(child, (*path, key))
    elif isinstance(value, list):
        for index, child in enumerate(value):
            yield from doubtful_quantities(child, (*path, index))
    elif value is not None and _is_quantity_field(path):
        problem = _find_problem(str(path[-1]), value)
        if problem is not None:
            quoted = json.dumps(value, ensure_ascii=False, default=str)[:_MAX_CHARACTERS]
            yield path, f"{quoted} {problem}"


def _is_quantity_field(path: Path) -> bool:
    """Return whether the path ends like `requests.cpu`. The key matters too: `emptyDir.medium` is no quantity."""
    if len(path) < 2:
        return False
    parent_field, key = path[-2:]
    if parent_field not in RESOURCE_LISTS:
        return False
    resource = str(key)
    return _is_extended(resource) or _is_measured_in_bytes(resource) or resource in (*_CPU_RESOURCES, "pods")


def _is_extended(resource: str) -> bool:
    return "/" in resource  # such as nvidia.com/gpu


def _is_measured_in_bytes(resource: str) -> bool:
    return not _is_extended(resource) and _BYTE_RESOURCES.fullmatch(resource) is not None


def _find_problem(resource: str, value: object) -> str | None:
    """Return what is wrong with the quantity of a resource, as words that follow the value."""
    text = str(value)[:_MAX_CHARACTERS].strip()
    parts = _QUANTITY.fullmatch(text)
    if parts is None:
        return "is not a quantity, such as 500m or 2Gi"

    number = parts["number"]
    unit = parts["unit"]
    if unit == "k" and number.isdigit():  # the API server writes 2000 as 2k
        return _find_wrong_unit(resource, f"{number}000", unit="")
    return _find_wrong_unit(resource, number, unit)


def _find_wrong_unit(resource: str, number: str, unit: str) -> str | None:
    """Return the problem of a valid quantity whose unit is surely a typo, as in `memory: 512m` or `cpu: 500M`."""
    if not 0 < float(number) < _MIN_COMPUTED_NUMBER:
        return None
    if _is_measured_in_bytes(resource) and unit in ("m", ""):
        meaning = "thousandths of a byte" if unit == "m" else "bytes"
        return f"means {number} {meaning}; write {number}Mi or {number}Gi"
    if resource in _CPU_RESOURCES and unit.startswith(("M", "G", "T")):
        return f"means millions of cores; write {number}m or {number}"
    return None
