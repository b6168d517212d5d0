"""Parses and formats RFC 3339 timestamps, as Kubernetes objects use them. This module must not read a clock.

Parsing is as strict as Go's time.Parse, so that Berth accepts no timestamp that the API server rejects. All times are
UTC and exact to the microsecond, the unit of meta/v1 MicroTime.
"""

import re
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final

EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)

_TIMESTAMP: Final = re.compile(
    r"[0-9]{4}-[0-9]{2}-[0-9]{2}T(?:[01][0-9]|2[0-3]):[0-9]{2}:[0-9]{2}"
    r"(?:\.[0-9]{1,9})?(?:Z|[+-](?:[01][0-9]|2[0-3]):[0-5][0-9])"
)


def parse_time(text: str) -> datetime | None:
    """Return the time in UTC, or None if it is not RFC 3339 or is outside the years 1 to 9999.

    T and Z must be capitals, and the offset is required. A fraction has up to nine digits and is truncated to
    microseconds. As in Go, a leap second is invalid.
    """
    if not _TIMESTAMP.fullmatch(text):
        return None
    try:
        return datetime.fromisoformat(text).astimezone(UTC)
    except (ValueError, OverflowError):
        return None


def format_time(moment: datetime) -> str:
    """Format a time in UTC: like meta/v1 Time if it is whole seconds, else with six decimals like MicroTime.

    The result round-trips through `parse_time`. Raises ValueError for a naive datetime.
    """
    if moment.tzinfo is None:
        raise ValueError("cannot format a naive datetime: it needs a time zone")
    return moment.astimezone(UTC).replace(tzinfo=None).isoformat() + "Z"


def format_to_the_second(wall: int) -> str:
    """Format wall microseconds for a message, without the fraction of a second."""
    return format_time(instant(wall).replace(microsecond=0))


@lru_cache(maxsize=1024)
def micros(text: str | None) -> int | None:
    """Return an RFC 3339 instant in wall microseconds, None if there is none or it can't be parsed."""
    moment = parse_time(text) if text else None
    return None if moment is None else (moment - EPOCH) // _MICROSECOND


def instant(wall: int) -> datetime:
    """Return wall microseconds as a datetime."""
    return EPOCH + wall * _MICROSECOND
