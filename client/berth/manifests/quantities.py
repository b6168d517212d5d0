"""Finds the quantities in a user's file that are unreadable, or valid but surely mistyped.

For example, `memory: 512m` is valid, but means half a byte. Its author meant `512Mi`.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, Final

from berth.manifests.places import Path

RESOURCE_LISTS: Final = (
    *("requests", "limits", "overhead", "podFixed", "allocatable", "capacity"),
    *("hard", "default", "defaultRequest", "min", "max", "emptyDir"),
)
"""The fields whose entries are quantities."""
_OF_BYTES: Final = re.compile(r"(.*[.-])?(memory|storage|sizeLimit|hugepages-\w+)")
_OF_CPU: Final = ("cpu", "requests.cpu", "limits.cpu")
_QUANTITY: Final = re.compile(
    r"[+-]?(?P<number>[0-9]+\.?[0-9]*|\.[0-9]+)(?P<unit>[KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+|)"
)
_MOST_CHARACTERS: Final = 128
"""How much of a value is parsed and quoted."""
_MOST_TYPED: Final = 100_000
"""A number from this one on was computed and is no typo: the API server itself writes 1.2Gi as 1288490188800m."""


def doubtful_quantities(value: Any, path: Path = ()) -> Iterator[tuple[Path, str]]:
    """Yield the path and the problem of each doubtful quantity in a manifest, at any depth."""
    if isinstance(value, dict | list):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from doubtful_quantities(inner, (*path, key))
    elif value is not None and len(path) > 1:
        parent_field, resource = path[-2:]  # such as "requests" and "cpu"
        if parent_field in RESOURCE_LISTS and (problem := _problem(str(resource), value)):
            quoted = json.dumps(value, ensure_ascii=False, default=str)[:_MOST_CHARACTERS]
            yield path, f"{quoted} {problem}"


def _problem(resource: str, value: object) -> str:
    """Return what is wrong with the quantity of a resource, as words that follow the value, or ""."""
    is_extended = "/" in resource  # such as nvidia.com/gpu
    is_bytes = not is_extended and _OF_BYTES.fullmatch(resource)
    # Any other key need not be a quantity, such as the `medium` of an emptyDir.
    if not (is_bytes or resource in (*_OF_CPU, "pods") or is_extended):
        return ""
    parts = _QUANTITY.fullmatch(str(value)[:_MOST_CHARACTERS].strip())
    if parts is None:
        return "is not a quantity, such as 500m or 2Gi"
    number = parts["number"]
    unit = parts["unit"]
    if unit == "k" and number.isdigit():  # the API server writes 2000 as 2k
        number = f"{number}000"
        unit = ""
    if not 0 < float(number) < _MOST_TYPED:
        return ""
    if is_bytes and unit in ("m", ""):
        return f"means {number} {'thousandths of a byte' if unit else 'bytes'}; write {number}Mi or {number}Gi"
    if resource in _OF_CPU and unit.startswith(("M", "G", "T")):
        return f"means millions of cores; write {number}m or {number}"
    return ""
