"""Decodes the requests and encodes the responses of QueueService, by the rules of `decode` and `encode`."""

from collections.abc import Iterable
from datetime import datetime
from typing import Final, NamedTuple

from berth.v1 import queue_service_pb2 as pb
from berth_server.api import results
from berth_server.api.ports import LEASE_SECONDS
from berth_server.api.requests import ExistingItem
from berth_server.objects.clock import SECOND, Clock
from berth_server.objects.group import POD_GROUP
from berth_server.objects.timestamps import instant
from berth_server.rpc.codec import fields
from berth_server.rpc.codec.by_name import put_instant
from berth_server.rpc.codec.encode import int32
from berth_server.rpc.codec.fields import Violations
from berth_server.rpc.codec.manifest import POD

MAX_ITEMS: Final = 256
MAX_WAIT: Final = 60
MAX_LEASE: Final = 300
DEFAULT_INTERVAL: Final = 1.0
ANSWER_SECONDS: Final = 0.2
"""Pop stops waiting this long before its deadline, so that the response arrives in time.

If the response came too late, the popped items would not be scheduled until their leases expired.
"""


class PopArguments(NamedTuple):
    """The arguments of a Pop. Times are in seconds."""

    max_items: int
    wait: float
    lease: float

    def wait_within(self, seconds_to_deadline: float) -> float:
        """Return how long to wait for items: as long as requested, but ending just before the call's deadline."""
        longest_wait = max(seconds_to_deadline - ANSWER_SECONDS, 0.0)
        return min(self.wait, longest_wait)


def pop_arguments(request: pb.PopRequest) -> PopArguments:
    """Decode a Pop. Raises PlacementError INVALID_FIELD with all violations."""
    check = Violations()
    if not 0 <= request.max_items <= MAX_ITEMS:
        check.add("max_items", f"must be 0 to {MAX_ITEMS}, not {request.max_items}")
    arguments = PopArguments(
        max_items=request.max_items or 1,
        wait=fields.seconds(request.wait, "wait", check, most=MAX_WAIT),
        lease=fields.seconds(request.lease, "lease", check, most=MAX_LEASE) or LEASE_SECONDS,
    )
    return check.result_or_raise(arguments)


def attempt_of(request: pb.DoneRequest) -> str:
    """Decode a Done, and return its attempt ID."""
    check = Violations()
    return check.result_or_raise(fields.required(request.attempt_id, "attempt_id", check))


def stats_interval(request: pb.WatchQueueStatsRequest) -> float:
    """Decode a WatchQueueStats, and return the seconds between two responses."""
    check = Violations()
    interval = fields.seconds(request.interval, "interval", check, most=MAX_WAIT)
    return check.result_or_raise(interval or DEFAULT_INTERVAL)


def pop_response(popped: Iterable[results.PoppedItem], clock: Clock) -> pb.PopResponse:
    """Encode the popped items. `clock` converts the ends of their leases to wall time."""
    response = pb.PopResponse()
    for attempt in popped:
        into = response.items.add(
            attempt_id=attempt.attempt_id, attempt=int32(attempt.attempt), independent=attempt.is_independent
        )
        _put_item(into, attempt.item, is_group=attempt.is_group)
        put_instant(into.lease_until, _to_wall_time(attempt.lease_until, clock))
    return response


def _to_wall_time(monotonic_seconds: float, clock: Clock) -> datetime:
    seconds_from_now = monotonic_seconds - clock.monotonic()
    microseconds_from_now = round(seconds_from_now * SECOND)
    return instant(clock.wall() + microseconds_from_now)


def _put_item(into: pb.PoppedItem, item: ExistingItem, *, is_group: bool) -> None:
    if is_group:
        key = into.pod_group if item.kind == POD_GROUP else into.composite_pod_group
    else:
        key = into.item.pod if item.kind == POD else into.item.run
    key.namespace = item.namespace
    key.name = item.name
    key.uid = item.uid
