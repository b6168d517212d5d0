"""The `Store` of a real cluster: reads from and writes to an API server.

It inherits its lists and watches from `Informers`. Writes are built here and sent by a `WriteSender`, which chooses
the timeout and turns a failure into a KubeError.

Writes are not retried here, because only the caller knows which other writes are in flight. If the connection closes
during a write, the outcome is unknown and the caller must resolve it. One write has a second form: if the API
server refuses an ExactPatch as invalid, the change is sent again as an update in protobuf.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import replace
from http import HTTPStatus
from math import inf
from typing import Any, Final

import msgspec
from typing_extensions import override

from berth_server.api.ports import (
    KubeError,
    ObjectRef,
    OutcomeUnknownError,
    RefusedError,
    Store,
    ThrottledError,
)
from berth_server.kube.client.connection import JSON_TYPE, MERGE_PATCH, STRATEGIC_PATCH, Connection
from berth_server.kube.client.discovery import Start, minor_version, read_start_state
from berth_server.kube.client.errors import DEFAULT_RETRY_AFTER, UnavailableError, read_failure, write_failure
from berth_server.kube.client.exchange import Response
from berth_server.kube.informer.informer import SILENCE_SECONDS
from berth_server.kube.informer.informers import Informers
from berth_server.kube.scheme import Scheme
from berth_server.kube.write_timeout import SHORT_SECONDS, WriteScope, WriteTimeout
from berth_server.objects import wire
from berth_server.objects.clock import Clock
from berth_server.objects.decode import DecodeError
from berth_server.objects.json_repair import decode_served, unfolded
from berth_server.objects.resources import Identity, Resource
from berth_server.objects.writes import CreateObject, DeleteObject, ExactPatch, ObjectWrite, PatchObject
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics

_NO_SUBRESOURCE: Final = ""

ExtendLease = Callable[[int], AbstractAsyncContextManager[int]]
"""Takes the extra seconds that a write wants, and yields those that it gets. Without an election, it gets all."""


class KubernetesStore(Informers, Store):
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
        extend_lease: ExtendLease = nullcontext,
    ) -> None:
        super().__init__(connection, scheme, metrics, log, clock, silence=silence)
        self._connection = connection
        self._scheme = scheme
        self._sender = WriteSender(connection, scheme, extend_lease, clock.monotonic)

    def busy(self) -> bool:
        """Whether many writes were sent just now. The event recorder then delays Kubernetes Events."""
        return self._sender.is_busy()

    @override
    async def read(self, ref: ObjectRef) -> Resource:
        path = self._scheme.api(ref.kind).path(ref.namespace, ref.name)
        answer = await self._connection.request("GET", path)
        if answer.code != HTTPStatus.OK:
            raise read_failure(answer.code, answer.body, answer.retry_after)
        try:
            return self._scheme.decoder.decode_served(ref.kind, answer.body)
        except DecodeError as error:
            raise UnavailableError(str(error)) from None

    @override
    async def minor_version(self) -> int:
        """The result is not cached, because the API server may be upgraded at any time."""
        return await minor_version(self._connection)

    @override
    async def patch_status(self, ref: ObjectRef, status: Mapping[str, Any], *, version: int) -> Resource:
        content_type = STRATEGIC_PATCH if self._scheme.api(ref.kind).merges_conditions else MERGE_PATCH
        body = {"metadata": {"resourceVersion": str(version)}, "status": status}
        answer = await self._sender.send("PATCH", ref, "status", body, content_type)
        try:
            return self._scheme.decoder.decode_served(ref.kind, answer.body)
        except DecodeError as error:
            # The write succeeded, but the returned object cannot be decoded.
            raise OutcomeUnknownError(str(error)) from None

    @override
    async def bind(self, ref: ObjectRef, target: str, *, version: int) -> None:
        binding = _binding_manifest(ref, target, resourceVersion=str(version))
        await self._sender.send("POST", ref, "binding", binding, JSON_TYPE)

    @override
    async def dry_run_bind(self, ref: ObjectRef, target: str) -> None:
        binding = _binding_manifest(ref, target)
        await self._sender.send("POST", ref, "binding", binding, JSON_TYPE, dry_run=True)

    @override
    async def apply(self, write: ObjectWrite) -> Identity:
        ref = ObjectRef(write.kind, write.namespace, write.name)
        match write:
            case PatchObject():
                return _identity_in(await self._patch_object(ref, write))
            case CreateObject():
                return _identity_in(await self._create_object(ref, write))
            case DeleteObject():
                await self._delete_object(ref, write)
                return Identity(write.name, write.namespace, write.uid)
            case _:
                raise TypeError(type(write).__name__)

    async def _create_object(self, ref: ObjectRef, write: CreateObject) -> Response:
        collection = replace(ref, name="")
        manifest = write.manifest(self._scheme.api(write.kind))
        return await self._sender.send("POST", collection, _NO_SUBRESOURCE, manifest, JSON_TYPE)

    async def _delete_object(self, ref: ObjectRef, write: DeleteObject) -> None:
        options = {"preconditions": _preconditions(write)}
        await self._sender.send("DELETE", ref, _NO_SUBRESOURCE, options, JSON_TYPE)

    async def _patch_object(self, ref: ObjectRef, write: PatchObject) -> Response:
        metadata = {**write.body.get("metadata", {}), **_preconditions(write)}
        body = {**write.body, "metadata": metadata}
        try:
            return await self._sender.send("PATCH", ref, write.subresource, body, MERGE_PATCH)
        except RefusedError as error:
            if error.code == HTTPStatus.UNPROCESSABLE_ENTITY and isinstance(write, ExactPatch):
                return await self._update_in_protobuf(ref, write)
            raise

    async def _update_in_protobuf(self, ref: ObjectRef, write: ExactPatch) -> Response:
        """Read the object in protobuf, apply the patch to its bytes, and write the object back.

        An ExactPatch is for an object with raw JSON in an immutable field. A merge patch re-encodes that JSON, which
        the API server may refuse as a change. An update in protobuf keeps the bytes.
        """
        path = self._scheme.api(write.kind).path(write.namespace, write.name)
        stored = await self._connection.request("GET", path, accept=PROTOBUF_TYPE)
        if stored.code != HTTPStatus.OK:
            raise read_failure(stored.code, stored.body, stored.retry_after)

        patched = patch_protobuf(stored.body, write)
        return await self._sender.send("PUT", ref, write.subresource, patched, PROTOBUF_TYPE)


def _preconditions(write: ObjectWrite) -> dict[str, str]:
    """Return the metadata that keeps the write from reaching an object that was replaced or changed meanwhile."""
    preconditions = {"uid": write.uid}
    if write.version:
        preconditions["resourceVersion"] = str(write.version)
    return preconditions


class _Written(msgspec.Struct):
    """The part of a write's response that `apply` returns."""

    metadata: Identity


_written_decoder: Final = msgspec.json.Decoder(_Written)


def _identity_in(answer: Response) -> Identity:
    return decode_served(_written_decoder, answer.body).metadata


def _binding_manifest(ref: ObjectRef, target: str, **preconditions: str) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"name": ref.name, "namespace": ref.namespace, "uid": ref.uid, **preconditions},
        "target": {"apiVersion": "v1", "kind": "Node", "name": target},
    }


# --- sending one write ------------------------------------------------------------------------------------------------

CLIENT_MARGIN_SECONDS: Final = 1.0
"""How long the client waits beyond the timeout at which the API server aborts a write."""
BUSY_WRITES: Final = 16
BUSY_SECONDS: Final = 0.25
"""With BUSY_WRITES writes in this time the store is busy, and the event recorder delays Kubernetes Events."""
_SUCCESS_CODES: Final = (200, 201, 202)
_LACKS_RIGHT: Final = 'is forbidden: User "'
"""The words in a 403 from authorization. A 403 from admission, such as from a webhook, has other words."""


class WriteSender:
    """Sends writes, and never retries one. A failure becomes the KubeError that says what may have happened.

    - No response, or a 5xx: the outcome is unknown. The error has the write's timeout, until which it may still land.
    - A 429: similar writes pause for as long as the API server asks.
    - A 403 from an API server that is starting and has not read Berth's roles: reported as throttling, with such a
      pause.
    - Another known code, such as 404, 409 or 422: nothing was written. `client.errors` has the list.

    Each write also affects later ones. `WriteTimeout` learns how long it took, so that later writes get more time while
    an admission webhook is slow. And it counts towards `is_busy`, which delays Kubernetes Events.
    """

    def __init__(
        self, connection: Connection, scheme: Scheme, extend_lease: ExtendLease, monotonic: Callable[[], float]
    ) -> None:
        self._connection = connection
        self._scheme = scheme
        self._extend_lease = extend_lease
        self._write_timeout = WriteTimeout(monotonic)
        self._monotonic = monotonic
        self._paused_until: dict[WriteScope, float] = {}
        """A 429 pauses only one namespace, because it may come from a webhook that applies to no other."""
        self._recent_send_times = deque([-inf] * BUSY_WRITES, maxlen=BUSY_WRITES)
        """When the last BUSY_WRITES writes were sent, oldest first, in monotonic seconds."""

    def is_busy(self) -> bool:
        """Whether BUSY_WRITES writes were sent within the last BUSY_SECONDS."""
        oldest = self._recent_send_times[0]
        return self._monotonic() < oldest + BUSY_SECONDS

    async def send(
        self, method: str, ref: ObjectRef, subresource: str, body: Any, content_type: str, *, dry_run: bool = False
    ) -> Response:
        """Send one write and return the successful response. `body` is bytes, or data for JSON. Raises a KubeError."""
        target = WriteScope(ref.kind, subresource, ref.namespace, ref.name)
        if self._paused_until and target.whole_namespace in self._paused_until:
            await self._wait_for_end_of_pause(target.whole_namespace)

        wanted_extra = self._write_timeout.seconds(target) - SHORT_SECONDS
        if not wanted_extra:
            return await self._send(method, target, body, content_type, SHORT_SECONDS, dry_run=dry_run)
        async with self._extend_lease(wanted_extra) as extra:
            return await self._send(method, target, body, content_type, SHORT_SECONDS + extra, dry_run=dry_run)

    async def _send(
        self, method: str, target: WriteScope, body: Any, content_type: str, seconds: int, *, dry_run: bool
    ) -> Response:
        began = self._monotonic()
        self._recent_send_times.append(began)
        try:
            response = await self._connection.request(
                method,
                self._path_with_query(target, seconds, dry_run=dry_run),
                body=_encode_body(body),
                content_type=content_type,
                seconds=seconds + CLIENT_MARGIN_SECONDS,
                # The Lease must also cover the time beyond the usual timeout.
                extra_seconds=seconds - SHORT_SECONDS,
            )
        except UnavailableError as error:
            self._record_missing_response(target, seconds, took=self._monotonic() - began)
            unknown = OutcomeUnknownError(str(error))
            unknown.timeout = seconds
            raise unknown from None

        took = self._monotonic() - began
        is_server_error = response.code >= HTTPStatus.INTERNAL_SERVER_ERROR
        retry_gets_more_time = self._write_timeout.record_write(target, seconds, took, failed=is_server_error)
        if response.code in _SUCCESS_CODES:
            return response

        failure = await self._failure_of(response, seconds, retry_gets_more_time=retry_gets_more_time)
        if isinstance(failure, ThrottledError):
            self._pause(target.whole_namespace, failure.retry_after)
        raise failure

    def _path_with_query(self, target: WriteScope, timeout: int, *, dry_run: bool) -> str:
        path = self._scheme.api(target.kind).path(target.namespace, target.name)
        if target.subresource:
            path += f"/{target.subresource}"
        query = f"timeout={timeout}s&fieldManager=berth"
        if dry_run:
            query += "&dryRun=All"
        return f"{path}?{query}"

    def _record_missing_response(self, target: WriteScope, timeout: int, took: float) -> None:
        # At its timeout, the API server may close the connection instead of answering, so later writes may need more
        # time. If the client's own timeout has passed, that proves nothing: this process may have been paused.
        if took < timeout + CLIENT_MARGIN_SECONDS:
            self._write_timeout.record_write(target, timeout, took, failed=True)

    async def _failure_of(self, response: Response, timeout_seconds: int, *, retry_gets_more_time: bool) -> KubeError:
        failure = write_failure(response.code, response.body, response.retry_after)
        if await self._is_denied_while_starting(failure):
            return ThrottledError(f"the API server is still starting: {failure}", retry_after=DEFAULT_RETRY_AFTER)

        if isinstance(failure, OutcomeUnknownError):
            # The 5xx may come from a proxy, while the API server still works on the write until the timeout.
            failure.timeout = timeout_seconds
            if retry_gets_more_time:
                # `status` is set only for an answer that more time would not have changed.
                failure.status = ""
        return failure

    async def _is_denied_while_starting(self, failure: KubeError) -> bool:
        """Whether the API server has denied a write only because it is starting, and has not read Berth's roles yet.

        Such a write can be repeated. Reporting it as refused would end a caller's reservation for good.
        """
        if not isinstance(failure, RefusedError) or _LACKS_RIGHT not in str(failure):
            return False
        try:
            return await read_start_state(self._connection) is not Start.FINISHED
        except KubeError:
            return False

    def _pause(self, scope: WriteScope, seconds: float) -> None:
        """Delay the writes of `scope` for at least `seconds`, and forget the pauses that have ended."""
        now = self._monotonic()
        self._paused_until = {paused: until for paused, until in self._paused_until.items() if until > now}
        current_end = self._paused_until.get(scope, now)
        self._paused_until[scope] = max(current_end, now + seconds)

    async def _wait_for_end_of_pause(self, scope: WriteScope) -> None:
        seconds_left = self._paused_until[scope] - self._monotonic()
        if seconds_left > 0:
            await asyncio.sleep(seconds_left)


def _encode_body(body: Any) -> bytes:
    if isinstance(body, bytes):
        return body
    # `unfolded` restores the values that were wrapped on reading because msgspec cannot decode them.
    return unfolded(msgspec.json.encode(body))


PROTOBUF_TYPE: Final = "application/vnd.kubernetes.protobuf"
_PROTOBUF_MAGIC: Final = b"k8s\0"
_OBJECT_FIELD: Final = 2
_METADATA_FIELD: Final = 1
_UID_PATH: Final = (_OBJECT_FIELD, _METADATA_FIELD, 5)
_RESOURCE_VERSION_PATH: Final = (_OBJECT_FIELD, _METADATA_FIELD, 6)


def patch_protobuf(stored: bytes, write: ExactPatch) -> bytes:
    """Return the stored object with the patch and its preconditions. All other bytes stay as they are.

    An object in protobuf is four magic bytes and then an envelope, which has the object in one of its fields. A path
    lists the field numbers that lead from the envelope to a value.
    """
    envelope = stored.removeprefix(_PROTOBUF_MAGIC)
    envelope = wire.replaced(envelope, (_OBJECT_FIELD, *write.path), write.values)
    envelope = wire.replaced(envelope, _UID_PATH, [write.uid.encode()])
    envelope = wire.replaced(envelope, _RESOURCE_VERSION_PATH, [str(write.version).encode()])
    return _PROTOBUF_MAGIC + envelope
