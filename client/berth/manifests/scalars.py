"""Resolves YAML scalars to numbers, booleans, null or strings, as kubectl does (sigs.k8s.io/yaml).

Whole numbers become integers however they are written, because kubectl sends `4` for `4.0` and `4e0`. Unlike kubectl,
this keeps all digits of integers of 2^64 or more.
"""

import base64
import binascii
import math
import re
from functools import lru_cache
from typing import Any, Final

from berth.manifests.faults import NO_LINE, UnreadableError

EXACT: Final = 2**53
"""At and above this value, a double cannot distinguish adjacent integers."""

MAX_DIGITS: Final = 308  # the range of a double, and so of kubectl's numbers
_KEYWORD_VALUES: Final[dict[str, Any]] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL")),
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF"), False),
}
_INFINITY_OR_NAN: Final = re.compile(r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)")
_NON_DECIMAL: Final = re.compile(
    r"[-+]?0(?:[xX](?P<hex>[0-9a-fA-F]+)|[oO](?P<octal>[0-7]+)|[bB](?P<binary>[01]+)|(?P<bare_octal>[0-7]+))"
)
"""Matches an integer such as `0x1f`, `0o17`, `0b11` or `017`. The group with the digits is named after the notation."""
_BASE_BY_NOTATION: Final = {"hex": 16, "octal": 8, "binary": 2, "bare_octal": 8}
_MIN_INT64: Final = -(2**63)
_MAX_UINT64: Final = 2**64 - 1
_INTEGER: Final = re.compile(r"[-+]?[0-9]+")
_FLOAT: Final = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_NON_STRING_STARTS: Final = frozenset("+-.0123456789yYnNtTfFoO~")
"""The first characters of all scalars that may be something other than a string."""
_STANDARD_TAG_PREFIX: Final = "tag:yaml.org,2002:"
"""The parser writes this in place of the `!!` of a tag such as `!!int`."""
_TYPE_BY_TAG: Final[dict[str, type]] = {"int": int, "float": float, "bool": bool, "null": type(None)}


@lru_cache(maxsize=8192)
def resolve(text: str) -> Any:
    """Return the value of a plain scalar. Raises UnreadableError, without a line, for infinities and NaN."""
    if text and text[0] not in _NON_STRING_STARTS:
        return text
    if text in _KEYWORD_VALUES:
        return _KEYWORD_VALUES[text]
    if _INFINITY_OR_NAN.fullmatch(text):
        raise UnreadableError(NO_LINE, f"JSON has no {text}")
    if text[0] not in "+-.0123456789":  # a word such as `nginx`, which only starts like a keyword
        return text

    number = _parse_number(text.replace("_", ""))  # YAML allows 1_000
    return text if number is None else number


def whole(number: float) -> int | float:
    """Return a double as an int if it is whole and below 2^53, else unchanged."""
    return int(number) if number.is_integer() and abs(number) < EXACT else number


def tagged(tag: str, text: str) -> Any:
    """Return the value of a scalar with an explicit tag. With an unknown tag, the value is a string.

    Raises UnreadableError, without a line.
    """
    if not tag.startswith(_STANDARD_TAG_PREFIX):
        return text
    tag_name = tag.removeprefix(_STANDARD_TAG_PREFIX)
    if tag_name == "binary":
        return _decode_base64(text)
    if tag_name not in _TYPE_BY_TAG:
        return text

    value = resolve(text)
    if not _fits_tag(tag_name, text, value):
        raise UnreadableError(NO_LINE, f"{shortened(text)!r} is not of type !!{tag_name}")
    return value


def shortened(text: str) -> str:
    """Truncate the text to 60 characters for use in a message."""
    return text if len(text) <= 60 else f"{text[:60]}..."


def _decode_base64(text: str) -> str:
    without_space = "".join(text.split())
    try:
        return base64.b64decode(without_space, validate=True).decode()
    except (binascii.Error, UnicodeDecodeError):
        raise UnreadableError(NO_LINE, "!!binary is not text in base64") from None


def _fits_tag(tag_name: str, text: str, value: Any) -> bool:
    """Return whether a scalar has the type that its tag claims.

    The text `4.0` resolves to the int 4. It is nevertheless a valid `!!float`, and no valid `!!int`.
    """
    if tag_name == "float":
        return type(value) in (int, float)
    if tag_name == "int":
        return type(value) is int and _is_written_as_integer(text)
    return type(value) is _TYPE_BY_TAG[tag_name]


def _is_written_as_integer(text: str) -> bool:
    without_underscores = text.replace("_", "")
    return bool(_INTEGER.fullmatch(without_underscores) or _NON_DECIMAL.fullmatch(without_underscores))


def _parse_number(text: str) -> int | float | None:
    """Return the number that a scalar without underscores spells, or None if the scalar is a string."""
    integer = _parse_non_decimal_integer(text)
    if integer is None:
        integer = _parse_decimal_integer(text)
    if integer is not None:
        return integer
    return _parse_float(text)


def _parse_non_decimal_integer(text: str) -> int | None:
    match = _NON_DECIMAL.fullmatch(text)
    if match is None:
        return None
    notation = match.lastgroup
    assert notation is not None
    digits = match[notation]
    if len(digits) > MAX_DIGITS:
        return None

    magnitude = int(digits, _BASE_BY_NOTATION[notation])
    value = -magnitude if text.startswith("-") else magnitude
    # As in Go, such a number must fit in an int64 or a uint64.
    return value if _MIN_INT64 <= value <= _MAX_UINT64 else None


def _parse_decimal_integer(text: str) -> int | None:
    if not _INTEGER.fullmatch(text):
        return None
    # Leading zeros are dropped first, because `int` limits the length of its input.
    digits = text.lstrip("+-0")
    if len(digits) > MAX_DIGITS:
        return None

    magnitude = int(digits or "0")
    return -magnitude if text.startswith("-") else magnitude


def _parse_float(text: str) -> int | float | None:
    if not _FLOAT.fullmatch(text):
        return None
    number = float(text)
    return None if math.isinf(number) else whole(number)
