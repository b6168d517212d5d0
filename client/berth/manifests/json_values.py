"""Parses a sequence of JSON values. Numbers stay exact, and duplicate keys and lone surrogates are rejected."""

import json
import math
import re
from typing import Any, Final

from berth.manifests.exact import find_lone_surrogate, is_deeper
from berth.manifests.faults import NO_LINE, UnreadableError
from berth.manifests.scalars import MAX_DIGITS, shortened, whole
from berth.manifests.yaml_values import MAX_DEPTH, too_deep

_SPACE: Final = re.compile(r"[ \t\r\n]*")


class NotJsonError(UnreadableError):
    """The text is not valid JSON, but it may be YAML."""


class DuplicateKeyError(UnreadableError):
    """An object has a duplicate key. The JSON parser reports the key, but not the lines on which it occurs."""


def json_values(text: str, *, unique_keys: bool = True) -> list[tuple[int, Any]]:
    """Return the offset and the value of each JSON value in the text.

    Raises NotJsonError for invalid JSON, and UnreadableError for valid JSON that this module rejects.
    """
    decoder = _UNIQUE_KEYS_DECODER if unique_keys else _LAST_KEY_WINS_DECODER
    values: list[tuple[int, Any]] = []
    start = _skip_space(text, 0)
    while start < len(text):
        value, end = _decode_value(decoder, text, start)
        if is_deeper(value, MAX_DEPTH):
            raise too_deep(NO_LINE)
        _reject_lone_surrogates(value, text, start, end)

        values.append((start, value))
        start = _skip_space(text, end)
    return values


def _skip_space(text: str, position: int) -> int:
    space = _SPACE.match(text, position)
    return space.end() if space else position


def _decode_value(decoder: json.JSONDecoder, text: str, start: int) -> tuple[Any, int]:
    """Return the value that begins at the offset `start`, and the offset of its end."""
    try:
        return decoder.raw_decode(text, start)
    except json.JSONDecodeError as error:
        raise NotJsonError(error.lineno, f"broken JSON: {error.msg}") from None
    except _HookError as error:
        raise error.report_as(_line_at(text, start), str(error)) from None
    except RecursionError:
        raise too_deep(NO_LINE) from None


def _reject_lone_surrogates(value: Any, text: str, start: int, end: int) -> None:
    """Raise UnreadableError if a string in the value has half of a UTF-16 surrogate pair."""
    has_unicode_escape = text.find("\\u", start, end) >= 0
    if not has_unicode_escape:  # only an escape can give a lone surrogate
        return
    path = find_lone_surrogate(value)
    if path is not None:
        raise UnreadableError(_line_at(text, start), f"{path}: a lone surrogate is not a valid character")


def _line_at(text: str, position: int) -> int:
    return text.count("\n", 0, position) + 1


# The decoders call the functions below, their hooks, for each object and number.


class _HookError(Exception):
    """A hook refuses a value. A hook does not know the line, so `_decode_value` raises `report_as` with the line."""

    def __init__(self, report_as: type[UnreadableError], problem: str) -> None:
        super().__init__(problem)
        self.report_as = report_as


def _build_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object from its pairs, and reject a duplicate key."""
    mapping = dict(pairs)
    if len(mapping) != len(pairs):
        seen: set[str] = set()
        for key, _ in pairs:
            if key in seen:
                raise _HookError(DuplicateKeyError, f"duplicate key {shortened(key)!r}")
            seen.add(key)
    return mapping


def _parse_float(text: str) -> int | float:
    number = float(text)
    if math.isinf(number):
        raise _HookError(UnreadableError, f"the number {shortened(text)} is too large")
    return whole(number)  # 4.0 becomes 4, as in kubectl


def _parse_int(text: str) -> int:
    if len(text) > MAX_DIGITS:
        raise _HookError(UnreadableError, f"the number {shortened(text)} is too large")
    return int(text)


def _reject_constant(text: str) -> Any:
    """Refuse NaN and Infinity. They are not JSON, although Python accepts them. In YAML they are strings."""
    raise _HookError(NotJsonError, f"JSON has no {text}")


_UNIQUE_KEYS_DECODER: Final = json.JSONDecoder(
    object_pairs_hook=_build_object, parse_float=_parse_float, parse_int=_parse_int, parse_constant=_reject_constant
)
_LAST_KEY_WINS_DECODER: Final = json.JSONDecoder(
    parse_float=_parse_float, parse_int=_parse_int, parse_constant=_reject_constant
)
