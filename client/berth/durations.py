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
_UNIT: Final = "|".join(_NANOSECONDS)
_PART: Final = re.compile(rf"(?P<whole>[0-9]*)(?:\.(?P<decimals>[0-9]*))?(?P<unit>{_UNIT})")
# A whole duration: an optional sign, and then `0` or one or more parts such as `1h` and `1.5s`.
_DURATION: Final = re.compile(rf"[+-]?(?:0|(?:(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:{_UNIT}))+)")
_TYPED: Final = re.compile(r"(?:(?P<days>[0-9]{1,9})d)?(?P<rest>(?:[0-9.].*)?)")
"""Splits what a person typed into its days, which Go's format lacks, and the rest: `2d` and `3h`."""
_DAY: Final = 86400


def parse_duration(text: str) -> float | None:
    """Parse a duration as Go's time.ParseDuration does. Return its seconds, which may be negative, or None if invalid.

    Text of more than 64 characters and durations of 2^63 nanoseconds or more are invalid.
    """
    # The length is checked outside the cache, so that the cache cannot be filled with megabytes.
    return _parse(text) if len(text) <= _MAX_LENGTH else None


@lru_cache(maxsize=1024)
def _parse(text: str) -> float | None:
    if not _DURATION.fullmatch(text):
        return None
    total = sum(_nanoseconds(part) for part in _PART.finditer(text))
    if total > _MAX_NANOSECONDS:
        return None
    return (-total if text[0] == "-" else total) / 10**9


def _nanoseconds(part: re.Match[str]) -> int:
    """Convert one part, such as `1.5s`, in exact integers: 15 times the nanoseconds of a second, divided by 10."""
    decimals = part["decimals"] or ""
    denominator: int = 10 ** len(decimals)
    return int(part["whole"] + decimals) * _NANOSECONDS[part["unit"]] // denominator


def seconds_of(text: str) -> float:
    """Return the seconds of a duration that a person typed. Raises ValueError.

    Unlike Go's format, it may start with days (`2d3h`), and end in seconds without a unit (`90`, `1m30`).
    """
    typed = _TYPED.fullmatch(text.strip())
    days, rest = (typed["days"], typed["rest"]) if typed else ("", "")
    lacks_unit = rest[-1:].isdigit()
    in_go_format = f"{rest}s" if lacks_unit else rest
    seconds = parse_duration(in_go_format or "0")  # `2d` has only days
    if seconds is None or not (days or rest):
        raise ValueError(f"{text!r} is not a duration such as 90s, 2m or 1h30m")
    return int(days or 0) * _DAY + seconds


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
    left = max(int(seconds), 0)
    parts: list[str] = []
    for name, unit in (("d", _DAY), ("h", 3600), ("m", 60), ("s", 1)):
        count, left = divmod(left, unit)
        if parts or count:  # start at the largest unit that is not 0; a later 0 takes its place as ""
            parts.append(f"{count}{name}" if count else "")
    return "".join(parts[:2]) or "0s"
