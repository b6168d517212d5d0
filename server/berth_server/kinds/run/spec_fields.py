"""Reads single fields of a Run's spec, whose JSON may have any type.

Each function takes a `raw` JSON value and the `path` of its field. It does not raise, but adds any problem to `faults`.
"""

from typing import TypeVar

from berth.durations import parse_duration
from berth_server.objects.faults import Faults

T = TypeVar("T")


def typed_field(expected_type: type[T], raw: object, path: str, faults: Faults) -> T | None:
    """Return `raw` if it has this type. Otherwise return None, and report a non-null value as unsupported."""
    if raw is None or isinstance(raw, expected_type):
        return raw
    faults.unsupported(path, raw)
    return None


def duration_field(raw: object, path: str, faults: Faults) -> float | None:
    """Parse a duration in seconds. A malformed or negative duration counts as absent and is not an error."""
    text = typed_field(str, raw, path, faults)
    if text is None:
        return None
    seconds = parse_duration(text)
    if seconds is None or seconds < 0:
        return None
    return seconds
