"""Compares a public surface with its committed snapshot.

A surface is a flat mapping. A key is a path of words, such as `berth get --output`, whose parent is the path without
its last word. A value is what users rely on besides the name, usually a default.
"""

import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

Surface = Mapping[str, str]

SNAPSHOTS: Final = Path(__file__).with_name("snapshots")
REQUIRED: Final = "required"
"""The value of an argument, flag or field that has no default."""


def load(name: str, folder: Path = SNAPSHOTS) -> Surface:
    """Read a snapshot."""
    surface: Surface = json.loads((folder / f"{name}.json").read_text(encoding="utf-8"))
    return surface


def save(name: str, surface: Surface, folder: Path = SNAPSHOTS) -> None:
    """Write a snapshot, with one entry on each line."""
    (folder / f"{name}.json").write_text(json.dumps(surface, indent=0, sort_keys=True) + "\n", encoding="utf-8")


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
