"""Parses a sequence of JSON values. Numbers stay exact, and duplicate keys and lone surrogates are rejected."""

import json
import re
from typing import Any, Final

from berth.manifests.exact import half_of_a_pair, is_deeper
from berth.manifests.faults import UnreadableError
from berth.manifests.scalars import shortened, whole
from berth.manifests.yaml_values import MAX_DEPTH, too_deep

_MOST_DIGITS: Final = 308
"""A longer integer is beyond the range of a double, and so of kubectl's numbers."""
_SPACE: Final = re.compile(r"[ \t\r\n]*")


class NotJsonError(UnreadableError):
    """The text is not valid JSON, but it may be YAML."""


def json_values(text: str, *, unique_keys: bool = True) -> list[tuple[int, Any]]:
    """Return the offset and the value of each JSON value in the text.

    Raises NotJsonError for invalid JSON, and UnreadableError for valid JSON that this module rejects.
    """
    values: list[tuple[int, Any]] = []
    decoder = _DECODER if unique_keys else _LAST_KEY_WINS
    position = _after_space(text, 0)
    while position < len(text):
        try:
            value, end = decoder.raw_decode(text, position)
        except json.JSONDecodeError as error:
            raise NotJsonError(error.lineno, f"broken JSON: {error.msg}") from None
        except _RefusedError as error:
            raise UnreadableError(_line(text, position), str(error)) from None
        except _TwiceError as error:
            raise DuplicateKeyError(_line(text, position), str(error)) from None
        except _ConstantError as error:
            raise NotJsonError(_line(text, position), str(error)) from None
        except RecursionError:
            raise too_deep(line=0) from None  # 0: the line is not known
        if is_deeper(value, MAX_DEPTH):
            raise too_deep(line=0)
        if text.find("\\u", position, end) >= 0:  # only an escape can give a lone surrogate
            _check_halves(value, text, position)
        values.append((position, value))
        position = _after_space(text, end)
    return values


def _after_space(text: str, position: int) -> int:
    space = _SPACE.match(text, position)
    return space.end() if space else position


class DuplicateKeyError(UnreadableError):
    """An object has a duplicate key. The JSON parser reports the key, but not the lines on which it occurs."""


class _TwiceError(Exception):
    """A hook of the decoder found a duplicate key. A hook does not know the line, so `json_values` adds it."""


class _RefusedError(Exception):
    """A hook of the decoder found a number that is too large."""


class _ConstantError(Exception):
    """The text has NaN or Infinity. These are not JSON, although Python accepts them; in YAML they are strings."""


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object from its pairs, and reject a duplicate key."""
    mapping = dict(pairs)
    if len(mapping) != len(pairs):
        seen: set[str] = set()
        for key, _ in pairs:
            if key in seen:
                raise _TwiceError(f"duplicate key {shortened(key)!r}")
            seen.add(key)
    return mapping


def _float(text: str) -> int | float:
    number = float(text)
    if abs(number) == float("inf"):
        raise _RefusedError(f"the number {shortened(text)} is too large")
    return whole(number)  # 4.0 becomes 4, as in kubectl


def _int(text: str) -> int:
    if len(text) > _MOST_DIGITS:
        raise _RefusedError(f"the number {shortened(text)} is too large")
    return int(text)


def _constant(text: str) -> Any:
    raise _ConstantError(f"JSON has no {text}")


_DECODER: Final = json.JSONDecoder(
    object_pairs_hook=_object, parse_float=_float, parse_int=_int, parse_constant=_constant
)
_LAST_KEY_WINS: Final = json.JSONDecoder(parse_float=_float, parse_int=_int, parse_constant=_constant)


def _check_halves(value: Any, text: str, position: int) -> None:
    """Raise UnreadableError if the value that starts at `position` has half of a surrogate pair in a string."""
    path = half_of_a_pair(value)
    if path is not None:
        raise UnreadableError(_line(text, position), f"{path}: a lone surrogate is not a valid character")


def _line(text: str, position: int) -> int:
    return text.count("\n", 0, position) + 1
