"""Writes Kubernetes Events (`events.k8s.io/v1`), at a lower priority than all other writes.

Occurrences with the same object, reason and note (apart from its numbers) form a series: one Event with a count,
updated at most once a minute. Events wait while many binds are in flight, and are sent at a limited rate. If the queue
is full they are dropped and counted, so recording never blocks. If an Event could not be created, the recorder tries
again at its next occurrence.
"""

import asyncio
import secrets
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

import msgspec

from berth_server.api.ports import KubeError, ObjectRef
from berth_server.kube.client.connection import JSON_TYPE, MERGE_PATCH, Connection
from berth_server.kube.scheme import EVENTS, Scheme
from berth_server.objects.conditions import without_counts
from berth_server.objects.timestamps import format_time
from berth_server.observability.metrics import Metrics

CONTROLLER: Final = "berth.dev/scheduler"
DECISION_ANNOTATION: Final = "berth.dev/decision-id"
REPEAT_SECONDS: Final = 60.0
SERIES_SECONDS: Final = 360.0
"""An occurrence after a pause longer than this starts a new Event. The API server deletes Events after an hour."""
PER_SECOND: Final = 10.0
MAX_QUEUED: Final = 256
MAX_SERIES: Final = 4096
_NOTE_BYTES: Final = 1024
_TIMEOUT_SECONDS: Final = 5.0
_NAME_CHARACTERS: Final = 220
_NOT_FOUND: Final = 404
_ACTIONS: Final = {
    "Scheduled": ("Binding", "Normal"),
    "FailedScheduling": ("Scheduling", "Warning"),
    "GroupBelowMinCount": ("Scheduling", "Warning"),
    "Preempted": ("Preempting", "Normal"),
}
"""The action and the type of an Event, by reason."""


@dataclass(slots=True)
class _Series:
    """One Event on the API server and its number of occurrences. Times are monotonic seconds."""

    namespace: str
    name: str
    count: int
    last: float
    told: float
    created: bool = False
    queued: bool = False
    """Whether a request to create the Event is in the queue."""


@dataclass(frozen=True, slots=True)
class _New:
    series: _Series
    body: dict[str, Any]


_Pending = _New | _Series


class EventRecorder:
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
        self._series: OrderedDict[tuple[str, str, str], _Series] = OrderedDict()
        self._queue: asyncio.Queue[_Pending] = asyncio.Queue(MAX_QUEUED)

    def record(
        self, regarding: ObjectRef, reason: str, note: str, *, related: ObjectRef | None = None, decision_id: str = ""
    ) -> None:
        """See Recorder. A series keeps the note and the decision ID of its first occurrence."""
        now, key = self._monotonic(), (regarding.uid, reason, without_counts(note))
        known = self._series.get(key)
        if known is None or now - known.last > SERIES_SECONDS:
            if self._queue.full():
                # A full queue is common in a burst, so check for it before the work of building the Event.
                self._metrics.events["dropped"].inc()
                return
            name = f"{regarding.name[:_NAME_CHARACTERS]}.{secrets.token_hex(8)}"
            self._series[key] = known = _Series(regarding.namespace or "default", name, 1, now, now)
            self._create(known, self._body(known, regarding, reason, note, related, decision_id))
        else:
            known.count += 1
            known.last = now
            if not known.created and not known.queued:
                # Creating the Event failed earlier. Retry, so that `kubectl describe` shows it.
                self._create(known, self._body(known, regarding, reason, note, related, decision_id))
            elif known.created and now - known.told >= REPEAT_SECONDS and self._enqueue(known):
                known.told = now
        self._series.move_to_end(key)
        while len(self._series) > MAX_SERIES or now - next(iter(self._series.values())).last > SERIES_SECONDS:
            self._series.popitem(last=False)

    async def run(self) -> None:
        """Send until cancelled."""
        while True:
            pending = await self._queue.get()
            while self._busy():  # noqa: ASYNC110 -- polling keeps notifications out of the bind path
                await asyncio.sleep(1 / PER_SECOND)
            try:
                sent = await self._send(pending)
            except KubeError:
                sent = False
            self._metrics.events["sent" if sent else "failed"].inc()
            await asyncio.sleep(1 / PER_SECOND)

    def _create(self, series: _Series, body: dict[str, Any]) -> None:
        series.queued = self._enqueue(_New(series, body))

    def _enqueue(self, pending: _Pending) -> bool:
        try:
            self._queue.put_nowait(pending)
        except asyncio.QueueFull:
            self._metrics.events["dropped"].inc()
            return False
        return True

    async def _send(self, pending: _Pending) -> bool:
        if isinstance(pending, _New):
            series, method, name = pending.series, "POST", ""
            series.queued = False
            body, content = pending.body, JSON_TYPE
        else:
            series, method, name = pending, "PATCH", pending.name
            body = {"series": {"count": series.count, "lastObservedTime": _micro_time(self._now())}}
            content = MERGE_PATCH
        path = EVENTS.path(series.namespace, name)
        answer = await self._connection.request(
            method, path, body=msgspec.json.encode(body), content_type=content, seconds=_TIMEOUT_SECONDS
        )
        # 409 means that an earlier request created the Event, but its response was lost.
        series.created = answer.code in {200, 201, 409}
        if answer.code == _NOT_FOUND:
            # The Event has expired on the API server, so the next occurrence starts a new one.
            series.last = -SERIES_SECONDS
        return series.created

    def _body(
        self, series: _Series, regarding: ObjectRef, reason: str, note: str, related: ObjectRef | None, decision_id: str
    ) -> dict[str, Any]:
        action, severity = _ACTIONS[reason]
        annotations = {"annotations": {DECISION_ANNOTATION: decision_id}} if decision_id else {}
        body = {
            "apiVersion": "events.k8s.io/v1",
            "kind": "Event",
            "metadata": {"namespace": series.namespace, "name": series.name, **annotations},
            "eventTime": _micro_time(self._now()),
            "reportingController": CONTROLLER,
            "reportingInstance": self._instance,
            "action": action,
            "reason": reason,
            "type": severity,
            "note": note.encode()[:_NOTE_BYTES].decode(errors="ignore"),
            "regarding": self._reference(regarding),
        }
        return body if related is None else {**body, "related": self._reference(related)}

    def _reference(self, ref: ObjectRef) -> dict[str, str]:
        api = self._scheme.api(ref.kind)
        version = f"{api.group}/{api.version}" if api.group else api.version
        return {"apiVersion": version, "kind": api.name, "namespace": ref.namespace, "name": ref.name, "uid": ref.uid}


def _micro_time(now: datetime) -> str:
    """Format a MicroTime. The API server requires six decimals, even on a whole second."""
    return format_time(now.replace(microsecond=now.microsecond or 1))
