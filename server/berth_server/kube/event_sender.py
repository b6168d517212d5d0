"""The requests that write one Kubernetes Event. `recorder` decides which Event is sent, and when.

The first request creates the Event. If the same warning occurs again, later requests only patch the Event's count.
"""

import secrets
from collections.abc import Callable
from datetime import datetime
from math import inf
from typing import Any, Final

import msgspec

from berth_server.api.ports import KubeError, ObjectRef
from berth_server.kube.client.api_errors import write_failure
from berth_server.kube.client.connection import JSON_TYPE, MERGE_PATCH, Connection
from berth_server.kube.scheme import EVENTS, Scheme
from berth_server.objects.frozen import Mutable
from berth_server.objects.timestamps import format_time

CONTROLLER: Final = "berth.dev/scheduler"
DECISION_ANNOTATION: Final = "berth.dev/decision-id"
_NOTE_BYTES: Final = 1024
_TIMEOUT_SECONDS: Final = 5.0
_NAME_CHARACTERS: Final = 220
"""How much of the object's name goes into an Event's name. With the random suffix, that stays below 253 characters."""


class OutgoingEvent(Mutable):
    """One Event and its occurrences. Its request is built when it is sent. Floats are monotonic seconds."""

    regarding: ObjectRef
    related: ObjectRef | None
    reason: str
    action: str
    type: str
    note: str
    decision_id: str

    first_time: datetime
    last_seen: float
    count: int = 1

    name: str = ""
    """Empty until the first request. Retries keep the name, so that they cannot create a duplicate."""
    queued_at: float = -inf
    retry_at: float = -inf
    is_pending: bool = False
    """Whether the Event is queued or in flight."""
    is_created: bool = False
    """Whether the API server has the Event, so that further occurrences only patch its count."""


class EventSender:
    """Writes Events to the API server. `instance` names this replica in them."""

    def __init__(self, connection: Connection, scheme: Scheme, instance: str, now: Callable[[], datetime]) -> None:
        self._connection = connection
        self._scheme = scheme
        self._instance = instance
        self._now = now

    async def send(self, event: OutgoingEvent) -> KubeError | None:
        """Create the Event, or update its count. Return the failure, or None on success."""
        namespace = event.regarding.namespace or "default"
        if not event.name:
            event.name = f"{event.regarding.name[:_NAME_CHARACTERS]}.{secrets.token_hex(8)}"

        if event.is_created:
            patch = {"series": {"count": event.count, "lastObservedTime": _format_micro_time(self._now())}}
            return await self._request("PATCH", EVENTS.path(namespace, event.name), patch, MERGE_PATCH)
        return await self._request("POST", EVENTS.path(namespace, ""), self._manifest(event, namespace), JSON_TYPE)

    async def _request(self, method: str, path: str, body: dict[str, Any], content_type: str) -> KubeError | None:
        try:
            response = await self._connection.request(
                method, path, body=msgspec.json.encode(body), content_type=content_type, seconds=_TIMEOUT_SECONDS
            )
        except KubeError as error:
            return error
        if response.code in {200, 201}:
            return None
        return write_failure(response.code, response.body)

    def _manifest(self, event: OutgoingEvent, namespace: str) -> dict[str, Any]:
        metadata: dict[str, Any] = {"namespace": namespace, "name": event.name}
        if event.decision_id:
            metadata["annotations"] = {DECISION_ANNOTATION: event.decision_id}

        manifest = {
            "apiVersion": "events.k8s.io/v1",
            "kind": "Event",
            "metadata": metadata,
            "eventTime": _format_micro_time(event.first_time),
            "reportingController": CONTROLLER,
            "reportingInstance": self._instance,
            "action": event.action,
            "reason": event.reason,
            "type": event.type,
            "note": _truncate_note(event.note),
            "regarding": self._object_reference(event.regarding),
        }
        if event.related is not None:
            manifest["related"] = self._object_reference(event.related)
        return manifest

    def _object_reference(self, ref: ObjectRef) -> dict[str, str]:
        api = self._scheme.api(ref.kind)
        version = f"{api.group}/{api.version}" if api.group else api.version
        return {"apiVersion": version, "kind": api.name, "namespace": ref.namespace, "name": ref.name, "uid": ref.uid}


def _truncate_note(note: str) -> str:
    """Cut the note to the size that the API server accepts, and drop a character that the cut has split."""
    return note.encode()[:_NOTE_BYTES].decode(errors="ignore")


def _format_micro_time(now: datetime) -> str:
    """Format a MicroTime, which needs six decimals. `format_time` omits them on a whole second, so add 1 µs there."""
    return format_time(now.replace(microsecond=now.microsecond or 1))
