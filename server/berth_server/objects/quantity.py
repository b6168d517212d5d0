"""Parses Kubernetes quantities into exact numbers, without floats.

Requests and capacities are compared and summed, so a quantity is neither rounded nor capped. Parsing takes linear time
on any input, whereas Kubernetes' own parser hangs on an exponent such as 2E6024865272343.
"""

import re
from fractions import Fraction
from functools import lru_cache
from typing import Final

MAX_UNITS: Final = 2**62
"""Sums of capacity or usage are clamped to this value, so that arithmetic on two such sums stays within an int64."""

MAX_REQUEST: Final = 2**63 - 1
"""The largest valid request. A request above MAX_UNITS fits on no candidate."""

_MAX_LENGTH: Final = 64
_MAX_EXPONENT: Final = 32

# Do not use \d, int() or Decimal() on unchecked text: they accept non-ASCII digits, spaces or underscores.
_QUANTITY: Final = re.compile(
    r"(?P<sign>[+-]?)(?P<whole>[0-9]*)(?:\.(?P<decimals>[0-9]*))?"
    r"(?:(?P<binary>[KMGTPE]i)|(?P<decimal>[numkMGTPE])|[eE](?P<exponent>[+-]?[0-9]+))?",
)
_DECIMAL: Final = {"n": -9, "u": -6, "m": -3, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}
"""The power of 10 for each suffix."""
_BINARY: Final = {"Ki": 10, "Mi": 20, "Gi": 30, "Ti": 40, "Pi": 50, "Ei": 60}
"""The power of 2 for each suffix."""


def parse_quantity(text: str) -> int | Fraction | None:
    """Return the exact value of a quantity (an int if it is whole), or None if it is invalid.

    The grammar is that of ParseQuantity in k8s.io/apimachinery: sign, digits, one suffix (n u m k M G T P E, Ki to Ei,
    or an exponent). Unlike ParseQuantity, this rejects more than 64 characters, an exponent outside -32 to 32, and a
    number without digits. It also neither rounds up to 10^-9 nor caps at 2^63-1.
    """
    # The length is checked outside the cache, so that the cache cannot be filled with megabytes.
    return _parse(text) if len(text) <= _MAX_LENGTH else None


def whole_units(text: str) -> int | None:
    """The quantity rounded down to whole units, or None if it is unparsable or negative. Not clamped."""
    value = parse_quantity(text)
    return None if value is None or value < 0 else int(value)


@lru_cache(maxsize=4096)
def _parse(text: str) -> int | Fraction | None:
    if text.isdigit() and text.isascii():
        return int(text)
    match = _QUANTITY.fullmatch(text)
    if match is None:
        return None
    decimals = match["decimals"] or ""
    digits = match["whole"] + decimals
    if not digits:
        return None
    mantissa = -int(digits) if match["sign"] == "-" else int(digits)
    if match["binary"]:
        mantissa <<= _BINARY[match["binary"]]
    exponent = _DECIMAL[match["decimal"]] if match["decimal"] else int(match["exponent"] or 0)
    if abs(exponent) > _MAX_EXPONENT:
        return None
    # The mantissa includes the decimals: `1.5k` is 15 times 10^(3 - 1).
    return _scaled(mantissa, exponent - len(decimals))


def _scaled(mantissa: int, exponent: int) -> int | Fraction:
    """Mantissa times 10^exponent."""
    power: int = 10 ** abs(exponent)
    if exponent >= 0:
        return mantissa * power
    value = Fraction(mantissa, power)
    return value.numerator if value.denominator == 1 else value
