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
_NO_KEY: Final[Any] = object()
"""In `_Open.position`: the mapping's next event is a key, and not a value."""
_STARTS: Final = (MappingStartEvent, SequenceStartEvent)
_ENDS: Final = (MappingEndEvent, SequenceEndEvent)


def value_at(value: Any, *path: str | int) -> Any:
    """Return the value at a path of keys and list indexes, or None if a step is missing or has the wrong type."""
    for step in path:
        if isinstance(value, list) and isinstance(step, int):
            value = value[step] if step < len(value) else None
        else:
            value = value.get(step) if isinstance(value, dict) else None
    return value


def lines_of(text: str) -> dict[Path, int]:
    """Return the line, starting at 0, of every field of the first YAML or JSON document in `text`.

    A field's line is the line of its key. Fields that come from a YAML alias are not listed, so `line_at` returns the
    line of their nearest listed ancestor.
    """
    lines: dict[Path, int] = {}
    try:
        for path, line in _fields(text.replace("\t", " ")):  # JSON allows tabs where YAML does not
            lines.setdefault(path, line)
    except yaml.YAMLError:
        pass  # keep the lines found before the error
    return lines


def line_at(lines: dict[Path, int], path: Path) -> int:
    """Return the line of a field, or of its nearest ancestor if the field is absent."""
    while path and path not in lines:
        path = path[:-1]
    return lines.get(path, 0)


@dataclass(slots=True)
class _Open:
    """A mapping or list whose end has not been read yet."""

    is_mapping: bool
    position: Any
    """In a mapping, the key whose value comes next, or _NO_KEY. In a list, the index of the next entry."""


def _events_of_values(text: str) -> Iterator[Any]:
    """Yield the parser's events, without those that begin and end a stream or a document."""
    parser = Parser(text)
    while parser.check_event():
        event = parser.get_event()
        if type(event) in (ScalarEvent, AliasEvent, *_STARTS, *_ENDS):
            yield event


def _fields(text: str) -> Iterator[tuple[Path, int]]:
    """Yield the path and the line of each field and list entry of the first document.

    `stack` has the mappings and lists that are open, and `path` leads to the value that is being read.
    """
    stack: list[_Open] = []
    path: list[str | int] = []
    for event in _events_of_values(text):
        kind = type(event)
        if kind in _ENDS:
            stack.pop()
        else:
            is_key = bool(stack) and stack[-1].position is _NO_KEY
            yield from _entered(event, stack, path)
            if is_key and kind is ScalarEvent:  # the key's value comes next
                continue
            if kind in _STARTS:
                is_mapping = kind is MappingStartEvent
                stack.append(_Open(is_mapping, _NO_KEY if is_mapping else 0))
                continue
        if not stack:  # the outermost value has ended, and with it the document
            return
        # A value has ended, so the enclosing mapping expects a key next.
        if path:
            path.pop()
            if stack[-1].is_mapping:
                stack[-1].position = _NO_KEY


def _entered(event: Any, stack: list[_Open], path: list[str | int]) -> Iterator[tuple[Path, int]]:
    """Extend `path` if the event starts a key or an entry of a list, and yield that field with its line."""
    line = event.start_mark.line
    if not stack:
        yield (), line
        return
    parent = stack[-1]
    if not parent.is_mapping:
        path.append(parent.position)
        parent.position += 1
        yield tuple(path), line
    elif parent.position is _NO_KEY:
        is_scalar = type(event) is ScalarEvent
        # YAML allows an alias, a list or a mapping as a key. Such a key has no name here, so it gets a placeholder.
        parent.position = event.value if is_scalar else "*"
        yield (*path, parent.position), line
        if is_scalar:
            path.append(parent.position)
