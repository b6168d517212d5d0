"""Parses and formats durations such as `500ms` and `1h30m`, for the server and the command line alike."""

import re
from datetime import timedelta
from functools import lru_cache
from typing import Final

DurationLike = float | str | timedelta
"""Seconds, text such as `90s`, or a timedelta."""
_MAX_LENGTH: Final = 64
_MAX_NANOSECONDS: Final = 2**63 - 1
_NANOSECONDS: Final = {
    "ns": 1,
    "us": 10**3,
    "\u00b5s": 10**3,  # micro sign
    "\u03bcs": 10**3,  # Greek mu
    "ms": 10**6,
    "s": 10**9,
    "m": 60 * 10**9,
    "h": 3600 * 10**9,
}
_SECONDS_PER_DAY: Final = 86400
_SECONDS_PER_SHOWN_UNIT: Final = {"d": _SECONDS_PER_DAY, "h": 3600, "m": 60, "s": 1}

_UNIT: Final = "|".join(_NANOSECONDS)
_NUMBER: Final = r"[0-9]+(?:\.[0-9]*)?|\.[0-9]+"  # 1, 1., 1.5 or .5
_DURATION: Final = re.compile(rf"[+-]?(?:0|(?:(?:{_NUMBER})(?:{_UNIT}))+)")
"""A duration in Go's format: an optional sign, and then `0` or one or more parts such as `1h` and `1.5s`."""
_PART: Final = re.compile(rf"(?P<whole>[0-9]*)(?:\.(?P<decimals>[0-9]*))?(?P<unit>{_UNIT})")
"""One of those parts."""
_DAYS_AND_REST: Final = re.compile(r"(?:(?P<days>[0-9]{1,9})d)?(?P<rest>(?:[0-9.].*)?)")
"""Splits what a person typed into its days, which Go's format lacks, and the rest: `2d` and `3h`."""


def parse_duration(text: str) -> float | None:
    """Parse a duration as Go's time.ParseDuration does. Return its seconds, which may be negative, or None if invalid.

    Text of more than 64 characters and durations of 2^63 nanoseconds or more are invalid.
    """
    # The length is checked outside the cache, so that the cache cannot be filled with megabytes.
    if len(text) > _MAX_LENGTH:
        return None
    return _parse_go_duration(text)


@lru_cache(maxsize=1024)
def _parse_go_duration(text: str) -> float | None:
    if not _DURATION.fullmatch(text):
        return None
    nanoseconds = sum(_nanoseconds_of_part(part) for part in _PART.finditer(text))
    if nanoseconds > _MAX_NANOSECONDS:
        return None
    sign = -1 if text.startswith("-") else 1
    return sign * nanoseconds / 10**9


def _nanoseconds_of_part(part: re.Match[str]) -> int:
    """Convert one part, such as `1.5s`, in exact integers: 15 times the nanoseconds of a second, divided by 10."""
    decimals = part["decimals"] or ""
    numerator = int(part["whole"] + decimals)
    denominator: int = 10 ** len(decimals)
    return numerator * _NANOSECONDS[part["unit"]] // denominator


def seconds_of(text: str) -> float:
    """Return the seconds of a duration that a person typed. Raises ValueError.

    Unlike Go's format, it may start with days (`2d3h`), and end in seconds without a unit (`90`, `1m30`).
    """
    seconds = _parse_typed_duration(text.strip())
    if seconds is None:
        raise ValueError(f"{text!r} is not a duration such as 90s, 2m or 1h30m")
    return seconds


def _parse_typed_duration(text: str) -> float | None:
    parts = _DAYS_AND_REST.fullmatch(text)
    if not text or parts is None:
        return None
    days = int(parts["days"] or 0)

    rest = parts["rest"] or "0s"  # `2d` has only days
    if rest[-1].isdigit():
        rest += "s"
    seconds = parse_duration(rest)
    if seconds is None:
        return None
    return days * _SECONDS_PER_DAY + seconds


def to_seconds(value: DurationLike, argument: str) -> float:
    """Return the seconds of an SDK argument. Raises TypeError or ValueError, whose message names `argument`."""
    if isinstance(value, timedelta):
        return value.total_seconds()
    try:
        return seconds_of(value) if isinstance(value, str) else float(value)
    except (TypeError, ValueError) as error:
        raise type(error)(f"{argument} must be seconds, a timedelta or text such as '90s', not {value!r}") from None


def span(seconds: float) -> str:
    """Format a duration with its two largest units, as kubectl formats ages.

    For example, 3,725 seconds are `1h2m`. 3,605 seconds are `1h`, because the second unit is left out if it is 0.
    """
    seconds_left = max(int(seconds), 0)
    counts: list[tuple[int, str]] = []  # from the largest unit that is not 0 down to the seconds
    for unit, seconds_per_unit in _SECONDS_PER_SHOWN_UNIT.items():
        count, seconds_left = divmod(seconds_left, seconds_per_unit)
        if counts or count > 0:
            counts.append((count, unit))

    if not counts:
        return "0s"
    two_largest = counts[:2]
    return "".join(f"{count}{unit}" for count, unit in two_largest if count > 0)
