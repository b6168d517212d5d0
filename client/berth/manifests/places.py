"""Finds the source lines of fields. This is a separate pass, run on demand, so that reading valid input stays fast."""

from collections.abc import Iterator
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
_NO_KEY: Final[Any] = object()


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


def _fields(text: str) -> Iterator[tuple[Path, int]]:
    parser = Parser(text)
    stack: list[list[Any]] = []  # [is a mapping, key or index of what comes next]
    path: list[str | int] = []
    while parser.check_event():
        event: Any = parser.get_event()
        kind = type(event)
        if kind in (MappingEndEvent, SequenceEndEvent):
            stack.pop()
        elif kind not in (ScalarEvent, AliasEvent, MappingStartEvent, SequenceStartEvent):
            continue
        else:
            top = stack[-1] if stack else None
            if top and top[0] and top[1] is _NO_KEY:
                top[1] = event.value if kind is ScalarEvent else "*"
                yield (*path, top[1]), event.start_mark.line
                if kind is ScalarEvent:
                    path.append(top[1])
                    continue
            elif top and not top[0]:
                path.append(top[1])
                top[1] += 1
                yield tuple(path), event.start_mark.line
            elif not top:
                yield (), event.start_mark.line
            if kind in (MappingStartEvent, SequenceStartEvent):
                stack.append([kind is MappingStartEvent, _NO_KEY if kind is MappingStartEvent else 0])
                continue
        # A value has ended, so the enclosing mapping expects a key next.
        if stack and path:
            path.pop()
            if stack[-1][0]:
                stack[-1][1] = _NO_KEY
        elif not stack:
            return
