"""Compares a public surface with its committed snapshot.

A surface is a flat mapping. A key is a path of words, such as `berth get --output`, whose parent is the path without
its last word. A value is what users rely on besides the name, usually a default.
"""

import json
from collections.abc import Iterator, Mapping
from dataclasses import fields, is_dataclass
from enum import Enum
from pathlib import Path
from typing import Final

Surface = Mapping[str, str]

ROOT: Final = Path(__file__).parents[2]
SNAPSHOTS: Final = Path(__file__).with_name("snapshots")
REQUIRED: Final = "required"
"""The value of an argument, flag or field that has no default."""


def load(name: str) -> Surface:
    """Read a snapshot."""
    surface: Surface = json.loads((SNAPSHOTS / f"{name}.json").read_text(encoding="utf-8"))
    return surface


def save(name: str, surface: Surface) -> None:
    """Write a snapshot, with one entry on each line."""
    (SNAPSHOTS / f"{name}.json").write_text(json.dumps(surface, indent=0, sort_keys=True) + "\n", encoding="utf-8")


def breaking_changes(old: Surface, new: Surface) -> Iterator[str]:
    """Describe each removal, each changed value, and each new requirement on something that existed."""
    for key in sorted(old.keys() | new.keys()):
        parent = key.rpartition(" ")[0]
        if key not in new:
            if parent in new or parent not in old:
                yield f"{key} was removed"
        elif key not in old:
            if new[key] == REQUIRED and parent in old:
                yield f"{key} is new and has no default"
        elif old[key] not in (new[key], REQUIRED):
            yield f"{key} changed from {old[key]} to {new[key]}"


def describe(value: object) -> str:
    """Format a default value without memory addresses, set order or the names of classes."""
    match value:
        case Enum():
            return describe(value.value)
        case None | str() | bytes() | int() | float():
            return repr(value)
        case Mapping():
            return f"{{{', '.join(sorted(f'{describe(key)}: {describe(each)}' for key, each in value.items()))}}}"
        case set() | frozenset():
            return f"[{', '.join(sorted(map(describe, value)))}]"
        case tuple() | list():
            return f"[{', '.join(map(describe, value))}]"
    if type(value).__str__ is not object.__str__:
        return repr(str(value))
    if isinstance(name := getattr(value, "name", None), str):
        return repr(name)
    if is_dataclass(value):
        values = ((each, getattr(value, each.name)) for each in fields(value))
        return describe({field.name: each for field, each in values if each != field.default})
    return "object"
