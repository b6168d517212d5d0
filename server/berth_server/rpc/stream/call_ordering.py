"""Orders the calls of one stream: calls for the same item run one at a time, in stream order.

A call's subjects are the identifiers of its item, and calls that share a subject are ordered. Both the UID and the name
of an item are subjects. An attempt ID resolves to its item if the attempt was popped on this stream. A reservation ID
resolves to its item if the service knows the reservation.

For example, a client sends a Bind and the Done of the same attempt without waiting between them. Both calls have the
attempt ID as a subject, so the Done waits for the Bind. A Bind of another item runs at the same time.
"""

import asyncio
from collections.abc import Iterable
from typing import Final

from berth.v1 import queue_service_pb2 as pb
from berth.v1 import resources_pb2
from berth_server.api.ports import Service
from berth_server.api.results import PoppedItem
from berth_server.objects.frozen import Frozen
from berth_server.rpc.codec.manifest import DEFAULT_NAMESPACE, POD, RUN
from berth_server.rpc.codec.queue import MAX_LEASE

QUEUE_ORDER: Final = "queue order"
"""A subject shared by all plans with an attempt ID, so that they run in the order in which the client popped them."""


class _Attempt(Frozen):
    """The UID of an attempt's item (empty for a group), and when it was popped, in monotonic seconds."""

    uid: str
    popped: float


class CallOrdering:
    """The ordering state of one stream. Its size is bounded by the calls in progress and the unexpired leases."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._last: dict[str, asyncio.Task[None]] = {}
        """For each subject, the task of the newest call that has not finished."""
        self._attempts: dict[str, _Attempt] = {}
        """The attempts that were popped on this stream and are not done, by ID, oldest first."""

    def subjects(self, verb: str, call: pb.DriveCall) -> tuple[str, ...]:
        """Return the call's subjects: every identifier that another call could use for the same item.

        An identifier that is not known is an empty string, which the caller must skip.
        """
        if verb == "plan" and call.plan.attempt_id:
            return *_of_item(call.plan.item), *self._of_attempt(call.plan.attempt_id), QUEUE_ORDER
        if verb in {"plan", "reserve", "filter", "score"}:
            return _of_item(getattr(call, verb).item)
        if verb == "bind":
            bind = call.bind
            named = _of_item(bind.target.item) if bind.HasField("target") else self._of_reservation(bind.reservation_id)
            return *named, *self._of_attempt(bind.attempt_id)
        if verb == "release":
            return self._of_reservation(call.release.reservation_id)
        return self._of_attempt(call.done.attempt_id) if verb == "done" else ()

    def before(self, subject: str) -> asyncio.Task[None] | None:
        """Return the task that a new call with this subject must wait for, if any."""
        return self._last.get(subject)

    def enter(self, subjects: Iterable[str], task: asyncio.Task[None]) -> None:
        """Make later calls with any of these subjects wait for `task`."""
        for subject in subjects:
            self._last[subject] = task

    def leave(self, subjects: Iterable[str], task: asyncio.Task[None]) -> None:
        """Record that `task` has finished."""
        for subject in subjects:
            if self._last.get(subject) is task:
                del self._last[subject]

    def popped(self, items: Iterable[PoppedItem], now: float) -> None:
        """Record the item of each popped attempt, and drop expired attempts. `now` is in monotonic seconds."""
        for item in items:
            self._attempts[item.attempt_id] = _Attempt("" if item.is_group else item.item.uid, now)
        while self._attempts:
            oldest = next(iter(self._attempts))
            if now - self._attempts[oldest].popped <= MAX_LEASE:
                break
            del self._attempts[oldest]

    def done(self, attempt_id: str) -> None:
        """Forget a finished attempt."""
        self._attempts.pop(attempt_id, None)

    def open_attempts(self) -> list[str]:
        """Return the attempts that were popped on this stream and are not done; their leases may have ended."""
        return list(self._attempts)

    def _of_attempt(self, attempt_id: str) -> tuple[str, str]:
        """Return the attempt's ID and the UID of its item. The UID is empty for an unknown attempt or a group."""
        known = self._attempts.get(attempt_id)
        return attempt_id, "" if known is None else known.uid

    def _of_reservation(self, reservation_id: str) -> tuple[str, ...]:
        """Return the UID and the name of the reserved item, or only the ID if the reservation is unknown."""
        held = self._service.reservation(reservation_id)
        return (reservation_id,) if held is None else (held.uid, f"{held.kind}/{held.namespace}/{held.name}")


def _of_item(item: resources_pb2.Item) -> tuple[str, str]:
    """Return the item's UID and its `kind/namespace/name`. Each is empty if the request does not give it."""
    kind, key = (POD, item.pod) if item.HasField("pod") else (RUN, item.run)
    full_name = f"{kind}/{key.namespace or DEFAULT_NAMESPACE}/{key.name}" if key.name else ""
    return key.uid, full_name
