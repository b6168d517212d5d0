"""Writes Kubernetes Events (`events.k8s.io/v1`), after the binds and at a limited rate.

Recording never blocks: Events wait in bounded queues, and only what overflows them is dropped. Warnings with the same
object, reason and note (apart from its numbers) form a series: one Event with a count, updated at most once a minute.
"""

import asyncio
import secrets
from collections import OrderedDict, deque
from collections.abc import Callable
from datetime import datetime
from enum import IntEnum
from itertools import islice
from math import inf
from typing import Any, Final, NamedTuple

import msgspec
from typing_extensions import override

from berth_server.api.ports import ConflictError, KubeError, NotFoundError, ObjectRef, Recorder, RefusedError
from berth_server.kube.client.api_errors import write_failure
from berth_server.kube.client.connection import JSON_TYPE, MERGE_PATCH, Connection
from berth_server.kube.scheme import EVENTS, Scheme
from berth_server.objects.conditions import without_counts
from berth_server.objects.frozen import Mutable
from berth_server.objects.tasks import Tasks
from berth_server.objects.timestamps import format_time
from berth_server.observability.metrics import Metrics

CONTROLLER: Final = "berth.dev/scheduler"
DECISION_ANNOTATION: Final = "berth.dev/decision-id"
REPEAT_SECONDS: Final = 60.0
"""The shortest time between two updates of a series."""
SERIES_SECONDS: Final = 360.0
"""An occurrence after a pause longer than this starts a new Event. The API server deletes Events after an hour."""
PER_SECOND: Final = 200.0
"""The most Events that are sent in a second."""
MAX_QUEUED: Final = 12_000
"""The size of each queue. It holds a burst of 10,000 items, and the Events of their groups."""
MAX_SERIES: Final = MAX_QUEUED
YIELD_SECONDS: Final = 30.0
"""How long an Event waits for a pause in the binds."""
RETRY_SECONDS: Final = 5.0
GIVE_UP_SECONDS: Final = 300.0
"""A failed Event is sent again after RETRY_SECONDS, until this long after it was first queued."""
DRAIN_SECONDS: Final = 4.0
"""How long a shutdown waits for queued Events.

With the grace period of running calls, this fits into the 30 s that Kubernetes gives a Pod to stop.
"""
_MAX_IN_FLIGHT: Final = 16
_BATCH: Final = 8
_POLL_SECONDS: Final = 0.05
_NOTE_BYTES: Final = 1024
_TIMEOUT_SECONDS: Final = 5.0
_NAME_CHARACTERS: Final = 220
"""How much of the object's name goes into an Event's name. With the random suffix, that stays below 253 characters."""


class _Queue(IntEnum):
    """The queues in which Events wait. An earlier queue is served first."""

    DISRUPTIONS = 0
    """These Events are few, and nothing records them again. So they do not wait for a pause in the binds."""
    WARNINGS = 1
    BINDS = 2
    RETRIES = 3
    """Last, so that a namespace whose Events all fail delays no other."""


class _Reason(NamedTuple):
    """What follows from an Event's reason: the Event's `action` and `type` fields, and its queue."""

    action: str
    type: str
    queue: _Queue


_REASONS: Final = {
    "Preempted": _Reason("Preempting", "Normal", _Queue.DISRUPTIONS),
    "GroupBelowMinCount": _Reason("Scheduling", "Warning", _Queue.DISRUPTIONS),
    "FailedScheduling": _Reason("Scheduling", "Warning", _Queue.WARNINGS),
    "Scheduled": _Reason("Binding", "Normal", _Queue.BINDS),
}


class _Event(Mutable):
    """One Event and its occurrences. Its request is built when it is sent. Floats are monotonic seconds."""

    regarding: ObjectRef
    reason: str
    note: str
    related: ObjectRef | None
    decision_id: str
    first_time: datetime
    last_seen: float
    count: int = 1
    name: str = ""
    """Retries keep the name, so that they cannot create a duplicate."""
    queued_at: float = -inf
    retry_at: float = -inf
    is_pending: bool = False
    """Whether the Event is queued or in flight."""
    is_created: bool = False
    """Whether the API server has the Event, so that further occurrences only patch its count."""


class EventRecorder(Recorder):
    """Implements `api.ports.Recorder`. `record` never waits; `run` sends."""

    def __init__(
        self,
        connection: Connection,
        scheme: Scheme,
        metrics: Metrics,
        instance: str,
        now: Callable[[], datetime],
        monotonic: Callable[[], float],
        busy: Callable[[], bool],
    ) -> None:
        """`busy` returns whether more important writes are in flight."""
        self._connection = connection
        self._scheme = scheme
        self._metrics = metrics
        self._instance = instance
        self._now = now
        self._monotonic = monotonic
        self._busy = busy
        self._series: OrderedDict[tuple[str, str, str], _Event] = OrderedDict()
        """The recent warnings by the object's UID, the reason and the note without numbers. The stalest comes first."""
        self._queues = {queue: deque[_Event]() for queue in _Queue}
        self._has_queued = asyncio.Event()
        self._sending = Tasks()

    @override
    def record(
        self, regarding: ObjectRef, reason: str, note: str, *, related: ObjectRef | None = None, decision_id: str = ""
    ) -> None:
        """A series keeps the note and the decision ID of its first occurrence."""
        now = self._monotonic()
        event = _Event(regarding, reason, note, related, decision_id, self._now(), now)
        if _REASONS[reason].type == "Warning":
            event = self._join_series(event)
        # A series that the API server already has is updated at most once in REPEAT_SECONDS.
        is_due = not event.is_created or now - event.queued_at >= REPEAT_SECONDS
        if is_due and not event.is_pending:
            event.queued_at = now
            self._enqueue(event, _REASONS[reason].queue)

    async def run(self) -> None:
        """Send until cancelled."""
        try:
            while True:
                await self._has_queued.wait()
                # Several Events in one turn of the loop take less CPU than a turn for each.
                free_slots = _MAX_IN_FLIGHT - len(self._sending)
                sendable = iter(self._take_next, None)  # ends when `_take_next` returns None
                batch = list(islice(sendable, min(_BATCH, free_slots)))
                for event in batch:
                    self._sending.start(self._deliver(event), "send an Event")
                if not any(self._queues.values()):
                    self._has_queued.clear()
                # Keep to the rate. If all Events must wait, poll, so that a bind never has to wake this task.
                await asyncio.sleep(len(batch) / PER_SECOND if batch else _POLL_SECONDS)
        finally:
            self._sending.cancel()
            await self._sending.drain()

    @override
    async def drain(self) -> None:
        until = self._monotonic() + DRAIN_SECONDS
        untried = [events for queue, events in self._queues.items() if queue is not _Queue.RETRIES]
        while (self._sending or any(untried)) and self._monotonic() < until:  # noqa: ASYNC110 -- only at shutdown
            await asyncio.sleep(_POLL_SECONDS)

    def _join_series(self, event: _Event) -> _Event:
        """Count an occurrence, and return the Event of its series."""
        now = event.last_seen
        key = (event.regarding.uid, event.reason, without_counts(event.note))
        earlier = self._series.pop(key, None)
        if earlier is not None and now - earlier.last_seen <= SERIES_SECONDS:
            earlier.count += 1
            earlier.last_seen = now
            event = earlier
        self._series[key] = event
        # Drop the stalest series while there are too many, or while it has ended.
        while len(self._series) > MAX_SERIES or now - next(iter(self._series.values())).last_seen > SERIES_SECONDS:
            self._series.popitem(last=False)
        return event

    def _enqueue(self, event: _Event, queue: _Queue) -> None:
        event.is_pending = len(self._queues[queue]) < MAX_QUEUED
        if event.is_pending:
            self._queues[queue].append(event)
            self._has_queued.set()
        else:
            self._metrics.events["dropped"].inc()

    def _take_next(self) -> _Event | None:
        """Remove and return the next Event that may be sent now, or None if all must wait."""
        now = self._monotonic()
        is_busy = self._busy()
        for queue, events in self._queues.items():
            if not events or events[0].retry_at > now:
                continue
            # While binds are busy, only disruptions and Events that have waited for YIELD_SECONDS may go.
            if not is_busy or queue is _Queue.DISRUPTIONS or now >= events[0].queued_at + YIELD_SECONDS:
                return events.popleft()
        return None

    async def _deliver(self, event: _Event) -> None:
        failure = await self._send(event)
        now = self._monotonic()
        event.is_pending = False
        # A conflict means that an earlier request created the Event, but its response was lost.
        if failure is None or isinstance(failure, ConflictError):
            event.is_created = True
            self._metrics.events["sent"].inc()
        elif _is_transient(failure) and now < event.queued_at + GIVE_UP_SECONDS:
            event.retry_at = now + RETRY_SECONDS
            self._enqueue(event, _Queue.RETRIES)
        else:
            self._metrics.events["failed"].inc()
            if isinstance(failure, NotFoundError):
                # The Event has expired on the API server, so the next occurrence starts a new one.
                event.last_seen = -inf

    async def _send(self, event: _Event) -> KubeError | None:
        """Create the Event, or update its count. Return the failure, or None on success."""
        namespace = event.regarding.namespace or "default"
        event.name = event.name or f"{event.regarding.name[:_NAME_CHARACTERS]}.{secrets.token_hex(8)}"
        if event.is_created:
            method = "PATCH"
            path = EVENTS.path(namespace, event.name)
            content = MERGE_PATCH
            body = {"series": {"count": event.count, "lastObservedTime": _micro_time(self._now())}}
        else:
            method = "POST"
            path = EVENTS.path(namespace, "")
            content = JSON_TYPE
            body = self._manifest(event, namespace)
        try:
            response = await self._connection.request(
                method, path, body=msgspec.json.encode(body), content_type=content, seconds=_TIMEOUT_SECONDS
            )
        except KubeError as error:
            return error
        return None if response.code in {200, 201} else write_failure(response.code, response.body)

    def _manifest(self, event: _Event, namespace: str) -> dict[str, Any]:
        annotations = {"annotations": {DECISION_ANNOTATION: event.decision_id}} if event.decision_id else {}
        body = {
            "apiVersion": "events.k8s.io/v1",
            "kind": "Event",
            "metadata": {"namespace": namespace, "name": event.name, **annotations},
            "eventTime": _micro_time(event.first_time),
            "reportingController": CONTROLLER,
            "reportingInstance": self._instance,
            "action": _REASONS[event.reason].action,
            "reason": event.reason,
            "type": _REASONS[event.reason].type,
            "note": event.note.encode()[:_NOTE_BYTES].decode(errors="ignore"),
            "regarding": self._reference(event.regarding),
        }
        return body if event.related is None else {**body, "related": self._reference(event.related)}

    def _reference(self, ref: ObjectRef) -> dict[str, str]:
        api = self._scheme.api(ref.kind)
        version = f"{api.group}/{api.version}" if api.group else api.version
        return {"apiVersion": version, "kind": api.name, "namespace": ref.namespace, "name": ref.name, "uid": ref.uid}


def _is_transient(failure: KubeError) -> bool:
    """Whether the same request may succeed later."""
    return failure.is_unreachable or not isinstance(failure, RefusedError | NotFoundError)


def _micro_time(now: datetime) -> str:
    """Format a MicroTime, which needs six decimals. `format_time` omits them on a whole second, so add 1 µs there."""
    return format_time(now.replace(microsecond=now.microsecond or 1))
