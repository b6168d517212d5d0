"""Which calls of one stream have to wait for which: those of one item go one after another, in the order of the stream.

An item is known by its UID. Calls that name only an attempt or a reservation are traced to it where this stream popped
the one, or the service knows the other.
"""

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from berth.v1 import queue_service_pb2 as pb
from berth.v1 import resources_pb2
from berth_server.placement.answers import PoppedItem
from berth_server.placement.ports import Service
from berth_server.rpc.codec.queue import MAX_LEASE

QUEUE_ORDER: Final = "queue order"
"""A lane for all plans under attempts: a driver sends them in queue order, and none may overtake another."""
_BY_ITEM: Final = frozenset({"plan", "reserve", "filter", "score"})


@dataclass(frozen=True, slots=True)
class _Attempt:
    """On which item, and when it was popped, in monotonic seconds."""

    uid: str
    popped: float


class Lanes:
    """Belongs to one stream. What it keeps is bounded by the calls in progress and by the leases that may be open."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._last: dict[str, asyncio.Task[None]] = {}
        self._attempts: dict[str, _Attempt] = {}

    def subject(self, verb: str, call: pb.DriveCall) -> str:
        """Return what the call is about; empty: nothing that others of the stream could be about."""
        if verb in _BY_ITEM:
            uid = _uid(getattr(call, verb).item)
            attempt_id = call.plan.attempt_id if verb == "plan" else ""
            return uid or self._of_attempt(attempt_id)
        if verb == "bind" and call.bind.HasField("target"):
            return _uid(call.bind.target.item)
        if verb == "done" or (verb == "bind" and call.bind.attempt_id):
            attempt_id = call.done.attempt_id if verb == "done" else call.bind.attempt_id
            return self._of_attempt(attempt_id)
        if verb in {"bind", "release"}:
            reservation_id = getattr(call, verb).reservation_id
            held = self._service.reservation(reservation_id)
            return reservation_id if held is None else held.uid
        return ""

    def before(self, subject: str) -> asyncio.Task[None] | None:
        """Return what a call about `subject` must wait for, if anything."""
        return self._last.get(subject)

    def enter(self, subjects: Iterable[str], task: asyncio.Task[None]) -> None:
        """Let what comes next on those subjects wait for `task`."""
        for subject in subjects:
            if subject:
                self._last[subject] = task

    def leave(self, subjects: Iterable[str], task: asyncio.Task[None]) -> None:
        """The task is done."""
        for subject in subjects:
            if self._last.get(subject) is task:
                del self._last[subject]

    def popped(self, items: Iterable[PoppedItem], now: float) -> None:
        """Remember which attempt is on which item; `now`: monotonic seconds."""
        for each in items:
            self._attempts[each.attempt_id] = _Attempt("" if each.is_group else each.item.uid, now)
        while self._attempts:
            oldest = next(iter(self._attempts))
            if now - self._attempts[oldest].popped <= MAX_LEASE:
                break
            del self._attempts[oldest]

    def done(self, attempt_id: str) -> None:
        """The attempt is over."""
        self._attempts.pop(attempt_id, None)

    def open_attempts(self) -> list[str]:
        """Return the attempts that were popped on this stream and are not done; their leases may have ended."""
        return list(self._attempts)

    def _of_attempt(self, attempt_id: str) -> str:
        known = self._attempts.get(attempt_id)
        return attempt_id if known is None else known.uid


def _uid(item: resources_pb2.Item) -> str:
    return item.pod.uid if item.HasField("pod") else item.run.uid
