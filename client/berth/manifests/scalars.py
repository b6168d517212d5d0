"""Resolves YAML scalars to numbers, booleans, null or strings, as kubectl does (sigs.k8s.io/yaml).

Whole numbers become integers however they are written, because kubectl sends `4` for `4.0` and `4e0`. Unlike kubectl,
this keeps all digits of integers of 2^64 or more.
"""

import base64
import binascii
import re
from functools import lru_cache
from typing import Any, Final

from berth.manifests.faults import UnreadableError

EXACT: Final = 2**53
"""At and above this value, a double cannot distinguish adjacent integers."""

_MOST_DIGITS: Final = 308  # the range of a double, and so of kubectl's numbers
_WORDS: Final[dict[str, Any]] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL")),
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF"), False),
}
_NOT_JSON: Final = re.compile(r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)")
_BASED: Final = re.compile(r"([-+]?)0(?:[xX]([0-9a-fA-F]+)|[oO]([0-7]+)|[bB]([01]+)|([0-7]+))")
"""Matches an integer in another base. The groups are the sign, and the digits of `0x1f`, `0o17`, `0b11` or `017`."""
_INTEGER: Final = re.compile(r"[-+]?[0-9]+")
_FLOAT: Final = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_STARTS: Final = frozenset("+-.0123456789yYnNtTfFoO~")
"""The first characters of all scalars that may be something other than a string."""
_TAG: Final = "tag:yaml.org,2002:"


@lru_cache(maxsize=8192)
def resolve(text: str) -> Any:
    """Return the value of a plain scalar. Raises UnreadableError, without a line, for infinities and NaN."""
    if text and text[0] not in _STARTS:
        return text
    if text in _WORDS:
        return _WORDS[text]
    if _NOT_JSON.fullmatch(text):
        raise UnreadableError(0, f"JSON has no {text}")
    number = _number(text.replace("_", "")) if text[0] in "+-.0123456789" else None
    return text if number is None else number


def whole(number: float) -> int | float:
    """Return a double as an int if it is whole and below 2^53, else unchanged."""
    return int(number) if number.is_integer() and abs(number) < EXACT else number


def tagged(tag: str, text: str) -> Any:
    """Return the value of a scalar with an explicit tag. With an unknown tag, the value is a string.

    Raises UnreadableError, without a line.
    """
    name = tag.removeprefix(_TAG) if tag.startswith(_TAG) else ""
    if name == "binary":
        try:
            return base64.b64decode("".join(text.split()), validate=True).decode()
        except (binascii.Error, UnicodeDecodeError):
            raise UnreadableError(0, "!!binary is not text in base64") from None
    if name not in _OF_TAG:
        return text
    value = resolve(text)
    if name == "float" and isinstance(value, int) and not isinstance(value, bool):  # `!!float 4.0` resolves to 4
        return value
    # `!!int 4.0` is refused, although it resolves to an int too.
    if type(value) is not _OF_TAG[name] or (name == "int" and not _is_integer(text)):
        raise UnreadableError(0, f"{shortened(text)!r} is not of type !!{name}")
    return value


_OF_TAG: Final[dict[str, type]] = {"int": int, "float": float, "bool": bool, "null": type(None)}


def shortened(text: str) -> str:
    """Truncate the text to 60 characters for use in a message."""
    return text if len(text) <= 60 else f"{text[:60]}..."


def _is_integer(text: str) -> bool:
    plain = text.replace("_", "")
    return bool(_INTEGER.fullmatch(plain) or _BASED.fullmatch(plain))


def _number(plain: str) -> int | float | None:
    """Return the number that a scalar without underscores spells, or None if the scalar is a string."""
    based = _BASED.fullmatch(plain)
    if based:
        sign, *digits = based.groups()
        base, written = next((base, text) for base, text in zip((16, 8, 2, 8), digits, strict=True) if text)
        value = int(written, base) if len(written) <= _MOST_DIGITS else 2**64  # too long to fit, so not parsed
        # As in Go, a number in another base must fit in an int64 or a uint64.
        if value < (2**63 + 1 if sign == "-" else 2**64):
            return -value if sign == "-" else value
    if _INTEGER.fullmatch(plain) and len(plain.lstrip("+-0")) <= _MOST_DIGITS:
        magnitude = _digits(plain.lstrip("+-"))
        return -magnitude if plain.startswith("-") else magnitude
    if _FLOAT.fullmatch(plain):
        number = float(plain)
        return whole(number) if abs(number) != float("inf") else None
    return None


def _digits(plain: str) -> int:
    """Parse decimal digits. Leading zeros are dropped first, because `int` limits the length of its input."""
    return int(plain.lstrip("0") or "0")
