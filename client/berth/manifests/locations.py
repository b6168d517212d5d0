"""Finds a field of a manifest by its path: its value, or its line in the source.

The lines take a separate pass, run on demand, so that reading valid input stays fast.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

import yaml
from yaml.events import (
    AliasEvent,
    MappingEndEvent,
    MappingStartEvent,
    ScalarEvent,
    SequenceEndEvent,
    SequenceStartEvent,
)

from berth.manifests.parser import Parser

Path = tuple[str | int, ...]
"""The keys and list indexes that lead to a field, such as `("spec", "containers", 0, "name")`."""
_UNNAMED_KEY: Final = "*"
"""The name in a Path for a key that is an alias, a list or a mapping, all of which YAML allows."""
_STARTS: Final = (MappingStartEvent, SequenceStartEvent)
_ENDS: Final = (MappingEndEvent, SequenceEndEvent)


def value_at(value: Any, *path: str | int) -> Any:
    """Return the value at a path of keys and list indexes, or None if a step is missing or has the wrong type."""
    current = value
    for step in path:
        current = _child_of(current, step)
    return current


def _child_of(parent: Any, step: str | int) -> Any:
    if isinstance(parent, dict):
        return parent.get(step)
    if isinstance(parent, list) and isinstance(step, int) and step < len(parent):
        return parent[step]
    return None


def lines_of(text: str) -> dict[Path, int]:
    """Return the line, starting at 0, of every field of the first YAML or JSON document in `text`.

    A field's line is the line of its key. Fields that come from a YAML alias are not listed, so `line_at` returns the
    line of their nearest listed ancestor.
    """
    lines: dict[Path, int] = {}
    without_tabs = text.replace("\t", " ")  # JSON allows tabs where YAML does not
    try:
        for path, line in _fields_with_lines(without_tabs):
            lines.setdefault(path, line)
    except yaml.YAMLError:
        pass  # keep the lines found before the error
    return lines


def line_at(lines: dict[Path, int], path: Path) -> int:
    """Return the line of a field, or of its nearest ancestor if the field is absent."""
    while path and path not in lines:
        path = path[:-1]
    return lines.get(path, 0)


def _fields_with_lines(text: str) -> Iterator[tuple[Path, int]]:
    """Yield the path and the line of each field and list entry of the first document."""
    tracker = _PathTracker()
    for event in _events_of_values(text):
        if type(event) in _ENDS:
            tracker.close_collection()
        else:
            path = tracker.advance(event)
            if path is not None:
                yield path, event.start_mark.line

        if not tracker.open_collections:  # the outermost value has ended, and with it the document
            return


def _events_of_values(text: str) -> Iterator[Any]:
    """Yield the parser's events, without those that begin and end a stream or a document."""
    parser = Parser(text)
    while parser.check_event():
        event = parser.get_event()
        if type(event) in (ScalarEvent, AliasEvent, *_STARTS, *_ENDS):
            yield event


@dataclass(slots=True)
class _CollectionPosition:
    """How far a mapping or a list has been read."""

    is_mapping: bool
    expects_key: bool
    """True until the next key of a mapping has been read to its end. Always False for a list."""
    next_index: int = 0
    """The index of a list's next entry."""


class _PathTracker:
    """Follows the parser's flat sequence of events, and knows the path of the value that is being read.

    A key or a list entry adds a step to the path, and the end of its value removes that step. Keys and values are both
    YAML nodes, so either may be a scalar, an alias or a collection.
    """

    def __init__(self) -> None:
        self.open_collections: list[_CollectionPosition] = []
        """The mappings and lists around the current event, with the innermost one last."""
        self._path: list[str | int] = []

    def advance(self, event: Any) -> Path | None:
        """Take a scalar, an alias or the start of a collection. Return the path of the field that it starts, if any."""
        path = self._begin_node(event)
        if type(event) in _STARTS:
            is_mapping = type(event) is MappingStartEvent
            self.open_collections.append(_CollectionPosition(is_mapping, expects_key=is_mapping))
        else:
            self._end_node()
        return path

    def close_collection(self) -> None:
        """Take the end of a mapping or a list."""
        self.open_collections.pop()
        self._end_node()

    def _begin_node(self, event: Any) -> Path | None:
        """Return the path of the node that starts, or None for a mapping's value, whose key was already reported."""
        if not self.open_collections:
            return ()

        parent = self.open_collections[-1]
        if parent.expects_key:
            self._path.append(event.value if type(event) is ScalarEvent else _UNNAMED_KEY)
        elif parent.is_mapping:
            return None
        else:
            self._path.append(parent.next_index)
            parent.next_index += 1
        return tuple(self._path)

    def _end_node(self) -> None:
        if not self.open_collections:
            return

        parent = self.open_collections[-1]
        if parent.expects_key:  # a key has ended, and its step stays in the path for its value
            parent.expects_key = False
        else:
            self._path.pop()
            parent.expects_key = parent.is_mapping
