"""Builds the value of one YAML document from the parser's events, with bounded stack and memory use.

Keys are converted to strings as kubectl does, duplicate keys are rejected, and alias expansion is limited.
"""

from typing import Any, Final

import yaml
from yaml.events import (
    AliasEvent,
    MappingEndEvent,
    MappingStartEvent,
    ScalarEvent,
    SequenceEndEvent,
    SequenceStartEvent,
    StreamEndEvent,
)

from berth.manifests.faults import UnreadableError, shown
from berth.manifests.parser import Parser, name_stray_character
from berth.manifests.scalars import resolve, shortened, tagged

MAX_DEPTH: Final = 500
"""The maximum nesting of mappings and lists. Code that walks the result may recurse this deep."""

CHARACTERS_PER_VALUE: Final = 128
"""A long string counts as several values, because each alias of it may be copied or printed."""

_MOST_BY_ALIASES: Final = 400_000
"""The most values that aliases may add to one document. It is also the first allowance of a whole source."""
_NO_KEY: Final = object()
"""In `_Open.key`: the mapping's next value is a key."""
_MERGE: Final = object()
"""In `_Open.key`: the key was `<<`, so the next value is merged into the mapping."""
_UNFINISHED: Final = object()
"""The value of an anchor whose mapping or list is still open. An alias of it would contain itself."""


class Aliases:
    """The number of values that aliases may still add to a source. It grows with the text that is read.

    A limit for each document alone would let many small documents expand without bound.
    """

    def __init__(self) -> None:
        self.left = _MOST_BY_ALIASES


class _Open:
    """A mapping or list that is being read.

    `size` and `deepest` save `_Reading.read` and `_Reading.deepest` from before its contents. In a mapping, `key` is
    the key whose value comes next, and `lines` has the position of each key so far, for the error about a duplicate.
    """

    __slots__ = ("anchor", "deepest", "key", "lines", "size", "value")

    def __init__(self, value: dict[str, Any] | list[Any], anchor: str | None, size: int, deepest: int) -> None:
        self.value: Any = value
        self.anchor = anchor
        self.size = size
        self.deepest = deepest
        self.key: Any = _NO_KEY
        self.lines: dict[str, Any] = {}


def yaml_value(text: str, aliases: Aliases | None = None, *, unique_keys: bool = True) -> Any:
    """Return the document in `text`, or None if there is none. Raises UnreadableError with the line."""
    try:
        return _Reading(text, aliases or Aliases(), unique_keys=unique_keys).document()
    except yaml.MarkedYAMLError as error:
        name_stray_character(error, text)
        mark: Any = error.problem_mark or error.context_mark
        raise UnreadableError(mark.line + 1 if mark else 0, f"broken YAML: {error.problem}") from None
    except yaml.reader.ReaderError as error:
        line = text.count("\n", 0, error.position) + 1
        raise UnreadableError(line, f"broken YAML: {error.reason}") from None


def too_deep(line: int) -> UnreadableError:
    """Return the error for a value that nests deeper than MAX_DEPTH."""
    return UnreadableError(line, f"nests deeper than {MAX_DEPTH} levels")


class _Reading:
    """The state of reading one document.

    An alias shares its anchor's value, so it costs nothing here. But later code copies or prints each alias in full, so
    sizes and depths are counted as if all aliases were expanded.
    """

    __slots__ = ("aliases", "anchors", "by_aliases", "deepest", "parser", "read", "unique_keys")

    def __init__(self, text: str, aliases: Aliases, *, unique_keys: bool) -> None:
        aliases.left += len(text) // 4  # as many values as the text itself could have
        self.aliases = aliases
        self.unique_keys = unique_keys
        self.parser = Parser(text)
        self.anchors: dict[str, tuple[Any, int, int]] = {}
        """The value of each anchor, with its size and its levels of nesting."""
        self.deepest = 0
        """The deepest level reached inside of the innermost open mapping or list."""
        self.read = 0
        """The number of values so far, with aliases expanded."""
        self.by_aliases = 0
        """How many of those values came from aliases."""

    def document(self) -> Any:
        next_event = self.parser.get_event
        next_event()  # the stream begins
        if type(next_event()) is StreamEndEvent:
            return None
        value = self._value()
        next_event()  # the document ends
        next_event()  # the stream ends; the parser raises if invalid text follows `...`
        return value

    def _value(self) -> Any:
        """Read one value, including everything nested in it."""
        stack: list[_Open] = []
        next_event = self.parser.get_event
        while True:
            event: Any = next_event()
            kind = type(event)
            if kind is ScalarEvent:
                # An unquoted `<<` as a key merges mappings. `implicit[0]` is true for a plain scalar without a tag.
                if event.value == "<<" and event.implicit[0] and _expects_key(stack):
                    self.read += 1
                    stack[-1].key = _MERGE
                    continue
                value = self._scalar(event)
            elif kind is MappingStartEvent or kind is SequenceStartEvent:
                self._open(event, stack)
                continue
            elif kind is MappingEndEvent or kind is SequenceEndEvent:
                value = self._close(stack)
            elif kind is AliasEvent:
                value = self._aliased(event, len(stack))
            else:  # pragma: no cover - the parser gives no other event inside of a document
                raise AssertionError(kind)
            if not stack:
                return value
            _put(stack[-1], value, event, unique_keys=self.unique_keys)

    def _scalar(self, event: Any) -> Any:
        value = event.value
        size = 1 + len(value) // CHARACTERS_PER_VALUE
        self.read += size
        is_plain, is_quoted = event.implicit
        if is_plain:
            value = _with_line(resolve, event, value)
        elif not is_quoted and event.tag is not None:
            value = _with_line(tagged, event, event.tag, value)
        if event.anchor:
            self.anchors[event.anchor] = value, size, 0
        return value

    def _open(self, event: Any, stack: list[_Open]) -> None:
        self.read += 1
        if len(stack) >= MAX_DEPTH:
            raise too_deep(event.start_mark.line + 1)
        if event.anchor:
            self.anchors[event.anchor] = _UNFINISHED, 0, 0
        stack.append(_Open({} if type(event) is MappingStartEvent else [], event.anchor, self.read, self.deepest))
        self.deepest = len(stack)

    def _close(self, stack: list[_Open]) -> Any:
        done = stack.pop()
        if done.anchor:
            size = self.read - done.size + 1  # its contents, and the mapping or list itself
            levels = self.deepest - len(stack)
            self.anchors[done.anchor] = done.value, size, levels
        self.deepest = max(self.deepest, done.deepest)
        return done.value

    def _aliased(self, event: Any, level: int) -> Any:
        """Return the value of an alias at nesting `level`, and count its size and depth against the limits."""
        line = event.start_mark.line + 1
        if event.anchor not in self.anchors:
            raise UnreadableError(line, f"broken YAML: found undefined alias {event.anchor!r}")
        value, size, levels = self.anchors[event.anchor]
        if value is _UNFINISHED:
            raise UnreadableError(line, f"broken YAML: the anchor {event.anchor!r} contains itself")
        if level + levels > MAX_DEPTH:
            raise too_deep(line)
        self.deepest = max(self.deepest, level + levels)
        self.read += size
        self.by_aliases += size
        if self.by_aliases > _MOST_BY_ALIASES or size > self.aliases.left:
            raise UnreadableError(line, f"aliases add up to more than {_MOST_BY_ALIASES:,} values; use fewer of them")
        self.aliases.left -= size
        return value


def _put(into: _Open, value: Any, event: Any, *, unique_keys: bool) -> None:
    """Add a value to the list or mapping, or make it the mapping's next key."""
    if type(into.value) is list:
        into.value.append(value)
    elif into.key is _NO_KEY:
        key = value if type(value) is str else _key(value, event)
        if key in into.lines and unique_keys:
            raise UnreadableError(
                event.start_mark.line + 1, f"duplicate key {shortened(key)!r}, first in line {into.lines[key].line + 1}"
            )
        into.lines[key] = event.start_mark
        into.key = key
    elif into.key is _MERGE:
        sources = value if type(value) is list else [value]
        if not all(type(source) is dict for source in sources):
            raise UnreadableError(event.start_mark.line + 1, "broken YAML: << takes a mapping or a list of mappings")
        for source in reversed(sources):  # like kubectl: merges override earlier keys, and the first source wins
            into.value.update(source)
        into.key = _NO_KEY
    else:
        into.value[into.key] = value
        into.key = _NO_KEY


def _expects_key(stack: list[_Open]) -> bool:
    return bool(stack) and stack[-1].key is _NO_KEY and type(stack[-1].value) is dict


def _key(value: Any, event: Any) -> str:
    """Return a boolean or a number as the key that kubectl sends. Raises UnreadableError for any other value."""
    match value:
        case bool():
            return "true" if value else "false"
        case int():
            return str(value)
        case float():
            return f"{value:g}"
        case None:
            raise _not_a_key("null", event)
        case list():
            raise _not_a_key("a list", event)
        case _:
            raise _not_a_key("a mapping", event)


def _not_a_key(kind: str, event: Any) -> UnreadableError:
    return UnreadableError(event.start_mark.line + 1, f"{kind} cannot be a key, write it in quotes")


def _with_line(read: Any, event: Any, *arguments: str) -> Any:
    """Return `read(*arguments)`. If that raises UnreadableError, raise it again with the line of the event."""
    try:
        return read(*arguments)
    except UnreadableError as error:
        raise UnreadableError(event.start_mark.line + 1, shown(error.problem)) from None
