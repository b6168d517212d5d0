"""Encodes Timestamps and Durations. Timestamps use integer arithmetic, because a float would lose precision."""

from datetime import datetime
from typing import Final

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from berth_server.objects.timestamps import EPOCH

_DAY: Final = 86_400
_NANO: Final = 10**9


def put_instant(into: Timestamp, instant: datetime) -> None:
    """Fill a Timestamp from an aware datetime, exact to the microsecond."""
    since = instant - EPOCH
    into.seconds = since.days * _DAY + since.seconds
    into.nanos = since.microseconds * 1000


def put_span(into: Duration, span: float) -> None:
    """Fill a Duration from non-negative seconds, rounded to the nearest nanosecond."""
    into.seconds, into.nanos = divmod(round(span * _NANO), _NANO)
