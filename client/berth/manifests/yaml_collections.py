"""Fills the lists and mappings of a YAML document while the document is parsed.

The parser reports the contents of a mapping as a flat sequence: a key, its value, the next key, and so on. This module
pairs them up with kubectl's rules for keys. An `event` is the parser's event that ended a value; errors show its line.
"""

from typing import Any, Final

from berth.manifests.faults import UnreadableError
from berth.manifests.scalars import shortened

_NO_KEY_YET: Final = object()
_MERGE_KEY: Final = object()
"""Stands for the key `<<`, whose value is merged into the mapping, as in `<<: *defaults`."""


def line_of_event(event: Any) -> int:
    """Return the line of a parser's event. The parser counts from 0, and messages count from 1."""
    line: int = event.start_mark.line
    return line + 1


class OpenList:
    """A list whose end has not been read yet. `anchor` is the name in its `&name`, if it has one."""

    __slots__ = ("anchor", "value")

    def __init__(self, anchor: str | None) -> None:
        self.anchor = anchor
        self.value: list[Any] = []

    def add(self, value: Any, _event: Any) -> None:
        """Append an entry."""
        self.value.append(value)


class OpenMapping:
    """A mapping whose end has not been read yet. With `unique_keys`, a duplicate key is an error."""

    __slots__ = ("_current_key", "_key_marks", "_unique_keys", "anchor", "value")

    def __init__(self, anchor: str | None, *, unique_keys: bool) -> None:
        self.anchor = anchor
        self.value: dict[str, Any] = {}
        self._unique_keys = unique_keys
        self._current_key: Any = _NO_KEY_YET
        """The key whose value comes next."""
        self._key_marks: dict[str, Any] = {}
        """The position of each key in the text, for the error about a duplicate."""

    @property
    def expects_key(self) -> bool:
        """Whether the next value is a key."""
        return self._current_key is _NO_KEY_YET

    def add_merge_key(self) -> None:
        """Note the key `<<`, so that the next value is merged into this mapping."""
        self._current_key = _MERGE_KEY

    def add(self, value: Any, event: Any) -> None:
        """Take the next key, or the value of the current key. Raises UnreadableError."""
        if self._current_key is _NO_KEY_YET:
            key = value if type(value) is str else _key_as_string(value, event)
            if key in self._key_marks and self._unique_keys:
                raise self._duplicate_key_error(key, event)
            self._key_marks[key] = event.start_mark
            self._current_key = key
            return

        if self._current_key is _MERGE_KEY:
            self._merge(value, event)
        else:
            self.value[self._current_key] = value
        self._current_key = _NO_KEY_YET

    def _duplicate_key_error(self, key: str, event: Any) -> UnreadableError:
        first_line = self._key_marks[key].line + 1
        return UnreadableError(line_of_event(event), f"duplicate key {shortened(key)!r}, first in line {first_line}")

    def _merge(self, value: Any, event: Any) -> None:
        mappings = value if type(value) is list else [value]
        if not all(type(mapping) is dict for mapping in mappings):
            raise UnreadableError(line_of_event(event), "broken YAML: << takes a mapping or a list of mappings")

        # As in kubectl, merged keys override the keys above the `<<`, and the first mapping of a list wins.
        for mapping in reversed(mappings):
            self.value.update(mapping)


def _key_as_string(value: Any, event: Any) -> str:
    """Return a boolean or a number as the key that kubectl sends. Raises UnreadableError for any other value."""
    match value:
        case bool():
            return "true" if value else "false"
        case int():
            return str(value)
        case float():
            return f"{value:g}"
        case None:
            raise _invalid_key_error("null", event)
        case list():
            raise _invalid_key_error("a list", event)
        case _:
            raise _invalid_key_error("a mapping", event)


def _invalid_key_error(description: str, event: Any) -> UnreadableError:
    return UnreadableError(line_of_event(event), f"{description} cannot be a key, write it in quotes")
