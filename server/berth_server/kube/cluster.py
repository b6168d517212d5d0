"""The `Store` of a real cluster: reads from and writes to an API server.

Lists and watches go to one `Informer` for each kind. Every write goes through `_write`, which chooses the timeout and
turns a failure into a KubeError.

Writes are not retried here, because only the caller knows which other writes are in flight. If the connection closes
during a write, the outcome is unknown and the caller must resolve it.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from math import inf
from typing import Any, Final

import msgspec
from typing_extensions import override

from berth_server.api.ports import (
    KubeError,
    Listing,
    ObjectRef,
    OutcomeUnknownError,
    RefusedError,
    Store,
    ThrottledError,
    WatchEvent,
)
from berth_server.kube.client.api_errors import DEFAULT_RETRY_AFTER, UnavailableError, read_failure, write_failure
from berth_server.kube.client.connection import JSON_TYPE, MERGE_PATCH, STRATEGIC_PATCH, Connection
from berth_server.kube.client.discovery import minor_version
from berth_server.kube.client.exchange import Response
from berth_server.kube.client.readiness import Start, start_of
from berth_server.kube.informer.informer import SILENCE_SECONDS, Informer
from berth_server.kube.scheme import Scheme
from berth_server.kube.write_timeout import SHORT_SECONDS, WriteTimeout
from berth_server.objects import wire
from berth_server.objects.clock import Clock
from berth_server.objects.decode import DecodeError
from berth_server.objects.repair import decode_served, unfolded
from berth_server.objects.resources import Identity, Resource
from berth_server.objects.writes import CreateObject, DeleteObject, ExactPatch, ObjectWrite, PatchObject
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics

CLIENT_MARGIN_SECONDS: Final = 1.0
"""How long the client waits beyond the timeout at which the API server aborts a write."""
BUSY_WRITES: Final = 16
BUSY_SECONDS: Final = 0.25
"""With BUSY_WRITES writes in this time the store is busy, and the event recorder delays Kubernetes Events."""
_OK: Final = 200
_CREATED: Final = 201
_ACCEPTED: Final = 202
_INVALID: Final = 422
_SERVER_ERROR: Final = 500
_LACKS_RIGHT: Final = 'is forbidden: User "'
"""The words in a 403 from authorization. A 403 from admission, such as from a webhook, has other words."""
_PROTOBUF: Final = "application/vnd.kubernetes.protobuf"
_MAGIC: Final = b"k8s\0"
"""Precedes the protobuf envelope, whose field number _OBJECT is the object."""
_OBJECT: Final = 2
_UID = (_OBJECT, 1, 5)
_VERSION = (_OBJECT, 1, 6)
"""The protobuf field numbers that lead from the envelope to `metadata.uid` and `metadata.resourceVersion`."""


_Scope = tuple[str, str, str]
"""The kind, namespace and subresource of the writes that a 429 pauses.

Other writes continue, because the 429 may come from a webhook that applies to only one namespace.
"""


class _Written(msgspec.Struct):
    """The part of a write's response that `apply` returns."""

    metadata: Identity


_written: Final = msgspec.json.Decoder(_Written)


class KubernetesStore(Store):
    """Implements `api.ports.Store`. Belongs to one event loop."""

    def __init__(
        self,
        connection: Connection,
        scheme: Scheme,
        metrics: Metrics,
        log: Log,
        clock: Clock,
        *,
        silence: float = SILENCE_SECONDS,
        write_timeout: WriteTimeout | None = None,
    ) -> None:
        self._connection = connection
        self._scheme = scheme
        self._monotonic = clock.monotonic
        self._paused_until: dict[_Scope, float] = {}
        self._sent_at = deque([-inf] * BUSY_WRITES, BUSY_WRITES)
        """When the last BUSY_WRITES writes were sent, oldest first, in monotonic seconds."""
        self._write_timeout = write_timeout or WriteTimeout(clock.monotonic)
        self._informers = {
            name: Informer(followed, scheme.decoder, connection, metrics, log, clock, silence=silence)
            for name, followed in scheme.followed.items()
        }

    @override
    def list(self, kind: str) -> AsyncIterator[Listing]:
        """Waits while the API server is unavailable or does not yet serve a required resource."""
        return self._informers[kind].list()

    @override
    def watch(self, kind: str, since: int) -> AsyncIterator[WatchEvent]:
        """Reconnects when a connection is lost."""
        return self._informers[kind].watch(since)

    @override
    def age(self, kind: str) -> float:
        return self._informers[kind].age()

    @override
    async def version_to_reach(self, kind: str, since: int, namespace: str = "") -> int:
        return await self._informers[kind].version_to_reach(since, namespace)

    def busy(self) -> bool:
        """Whether BUSY_WRITES writes were sent within the last BUSY_SECONDS."""
        return self._monotonic() < self._sent_at[0] + BUSY_SECONDS

    async def newest(self, kind: str) -> int:
        """Return the API server's current resource version for `kind`. Raises a KubeError."""
        return await self._informers[kind].newest()

    async def last_change(self, kind: str, since: int, until: int) -> int:
        """Return the version that a watch from `since` must reach to show every change up to `until`."""
        return await self._informers[kind].last_change(since, until)

    @override
    async def read(self, ref: ObjectRef) -> Resource:
        answer = await self._connection.request("GET", self._scheme.api(ref.kind).path(ref.namespace, ref.name))
        if answer.code != _OK:
            raise read_failure(answer.code, answer.body, answer.retry_after)
        try:
            return self._scheme.decoder.decode_served(ref.kind, answer.body)
        except DecodeError as error:
            raise UnavailableError(str(error)) from None

    @override
    async def minor(self) -> int:
        """The result is not cached, because the API server may be upgraded at any time."""
        return await minor_version(self._connection)

    @override
    async def patch_status(self, ref: ObjectRef, status: Mapping[str, Any], *, version: int) -> Resource:
        content = STRATEGIC_PATCH if self._scheme.api(ref.kind).merges_conditions else MERGE_PATCH
        body = {"metadata": {"resourceVersion": str(version)}, "status": status}
        answer = await self._write("PATCH", ref, "status", body, content)
        try:
            return self._scheme.decoder.decode_served(ref.kind, answer.body)
        except DecodeError as error:
            # The write succeeded, but the returned object cannot be decoded.
            raise OutcomeUnknownError(str(error)) from None

    @override
    async def bind(self, ref: ObjectRef, target: str, *, version: int) -> None:
        await self._write("POST", ref, "binding", _binding(ref, target, resourceVersion=str(version)), JSON_TYPE)

    @override
    async def dry_run_bind(self, ref: ObjectRef, target: str) -> None:
        await self._write("POST", ref, "binding", _binding(ref, target), JSON_TYPE, dry_run=True)

    @override
    async def apply(self, write: ObjectWrite) -> Identity:
        ref = ObjectRef(write.kind, write.namespace, write.name)
        api = self._scheme.api(write.kind)
        # The preconditions keep the write from reaching an object that was replaced or changed meanwhile.
        preconditions = {"uid": write.uid} | ({"resourceVersion": str(write.version)} if write.version else {})
        match write:
            case PatchObject():
                body = {**write.body, "metadata": {**write.body.get("metadata", {}), **preconditions}}
                try:
                    answer = await self._write("PATCH", ref, write.subresource, body, MERGE_PATCH)
                except RefusedError as error:
                    if error.code != _INVALID or not isinstance(write, ExactPatch):
                        raise
                    # An ExactPatch is for an object with raw JSON in an immutable field. A merge patch re-encodes that
                    # JSON, which the API server has refused as a change. An update in protobuf keeps the bytes.
                    answer = await self._write("PUT", ref, write.subresource, await self._edited(write), _PROTOBUF)
            case CreateObject():
                answer = await self._write("POST", replace(ref, name=""), "", write.manifest(api), JSON_TYPE)
            case DeleteObject():
                await self._write("DELETE", ref, "", {"preconditions": preconditions}, JSON_TYPE)
                return Identity(write.name, write.namespace, write.uid)
            case _:
                raise TypeError(type(write).__name__)
        return decode_served(_written, answer.body).metadata

    async def _edited(self, write: ExactPatch) -> bytes:
        """Return the stored object in protobuf, with the patch and its preconditions. Raises a KubeError."""
        path = self._scheme.api(write.kind).path(write.namespace, write.name)
        answer = await self._connection.request("GET", path, accept=_PROTOBUF)
        if answer.code != _OK:
            raise read_failure(answer.code, answer.body, answer.retry_after)
        # `wire.replaced` sets the protobuf field at a path of field numbers, and leaves all other bytes as they are.
        message = wire.replaced(answer.body.removeprefix(_MAGIC), (_OBJECT, *write.path), write.values)
        message = wire.replaced(message, _UID, [write.uid.encode()])
        return _MAGIC + wire.replaced(message, _VERSION, [str(write.version).encode()])

    async def _write(
        self, method: str, ref: ObjectRef, subresource: str, body: Any, content_type: str, *, dry_run: bool = False
    ) -> Response:
        """Send one write and return the successful response. Raises a KubeError."""
        scope = ref.kind, ref.namespace, subresource
        if (wait := self._paused_until.get(scope, 0.0) - self._monotonic()) > 0:
            await asyncio.sleep(wait)
        path = self._scheme.api(ref.kind).path(ref.namespace, ref.name) + (f"/{subresource}" if subresource else "")
        timeout = self._write_timeout.seconds()
        began = self._monotonic()
        self._sent_at.append(began)
        try:
            answer = await self._connection.request(
                method,
                f"{path}?timeout={timeout}s&fieldManager=berth{'&dryRun=All' if dry_run else ''}",
                # `unfolded` restores the values that were wrapped on reading because msgspec cannot decode them.
                body=body if isinstance(body, bytes) else unfolded(msgspec.json.encode(body)),
                content_type=content_type,
                seconds=timeout + CLIENT_MARGIN_SECONDS,
                # The Lease must also cover the time beyond the usual timeout.
                extra_seconds=timeout - SHORT_SECONDS,
            )
        except UnavailableError as error:
            # At its timeout, the API server may close the connection instead of answering, so later writes may need
            # more time. If the client's own timeout has passed, that proves nothing: this process may have been paused.
            took = self._monotonic() - began
            if took < timeout + CLIENT_MARGIN_SECONDS:
                self._write_timeout.answered(timeout, took, failed=True)
            lost = OutcomeUnknownError(str(error))
            lost.timeout = timeout
            raise lost from None
        took = self._monotonic() - began
        gets_more_time = self._write_timeout.answered(timeout, took, failed=answer.code >= _SERVER_ERROR)
        if answer.code in (_OK, _CREATED, _ACCEPTED):
            return answer
        failure = write_failure(answer.code, answer.body, answer.retry_after)
        if await self._is_denied_by_a_start(failure):
            failure = ThrottledError(f"the API server is still starting: {failure}", retry_after=DEFAULT_RETRY_AFTER)
        if isinstance(failure, ThrottledError):
            self._pause(scope, failure.retry_after)
        if isinstance(failure, OutcomeUnknownError):
            # The 5xx may come from a proxy, while the API server still works on the write.
            failure.timeout = timeout
            if gets_more_time:
                # A `status` would tell the caller that more time cannot help. But a retry will get a longer timeout.
                failure.status = ""
        raise failure

    async def _is_denied_by_a_start(self, failure: KubeError) -> bool:
        """Whether the API server has denied a write only because it is starting, and has not read Berth's roles yet.

        Such a write can be repeated. Reporting it as refused would end a caller's reservation for good.
        """
        if not isinstance(failure, RefusedError) or _LACKS_RIGHT not in str(failure):
            return False
        try:
            return await start_of(self._connection) is not Start.FINISHED
        except KubeError:
            return False

    def _pause(self, scope: _Scope, seconds: float) -> None:
        """Delay the writes of `scope` for at least `seconds`, and forget the pauses that have ended."""
        now = self._monotonic()
        self._paused_until = {paused: until for paused, until in self._paused_until.items() if until > now}
        self._paused_until[scope] = max(self._paused_until.get(scope, now), now + seconds)


def _binding(ref: ObjectRef, target: str, **preconditions: str) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"name": ref.name, "namespace": ref.namespace, "uid": ref.uid, **preconditions},
        "target": {"apiVersion": "v1", "kind": "Node", "name": target},
    }
