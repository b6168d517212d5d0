"""Parses and formats durations such as `90s`, `4m12s` and `3d`."""

import re
from typing import Final

_UNITS: Final = (("d", 86400), ("h", 3600), ("m", 60), ("s", 1))
_WRITTEN: Final = re.compile(r"(?:(\d+)d)?(?:(\d+)h)?(?:(\d+)m)?(?:(\d+(?:\.\d+)?)s?)?")


def seconds_of(text: str) -> float:
    """Parse a duration into seconds. A bare number means seconds. Raises ValueError."""
    match = _WRITTEN.fullmatch(text.strip())
    if match is None or not any(match.groups()):
        raise ValueError(f"{text!r} is not a duration such as 90s, 2m or 1h30m")
    return sum(float(part) * unit for part, (_, unit) in zip(match.groups(), _UNITS, strict=True) if part)


def span(seconds: float) -> str:
    """Format a duration with its two largest units, as kubectl formats ages."""
    left = max(int(seconds), 0)
    parts: list[str] = []
    for name, unit in _UNITS:
        count, left = divmod(left, unit)
        if parts or count:
            parts.append(f"{count}{name}" if count else "")
    return "".join(parts[:2]) or "0s"
