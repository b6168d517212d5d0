"""The `Store` of a real cluster: reads from and writes to an API server.

Lists and watches go to one `Informer` for each kind. Writes are built here and sent by a `WriteSender`, which chooses
the timeout and turns a failure into a KubeError.

Writes are not retried here, because only the caller knows which other writes are in flight. If the connection closes
during a write, the outcome is unknown and the caller must resolve it. One write has a second form: if the API
server refuses an ExactPatch as invalid, the change is sent again as an update in protobuf.
"""

from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from http import HTTPStatus
from typing import Any, Final

import msgspec
from typing_extensions import override

from berth_server.api.ports import Listing, ObjectRef, OutcomeUnknownError, RefusedError, Store, WatchEvent
from berth_server.kube.client.api_errors import UnavailableError, read_failure
from berth_server.kube.client.connection import JSON_TYPE, MERGE_PATCH, STRATEGIC_PATCH, Connection
from berth_server.kube.client.discovery import minor_version
from berth_server.kube.client.exchange import Response
from berth_server.kube.informer.informer import SILENCE_SECONDS, Informer
from berth_server.kube.protobuf_patch import PROTOBUF_TYPE, patch_protobuf
from berth_server.kube.scheme import Scheme
from berth_server.kube.write_sender import WriteSender
from berth_server.kube.write_timeout import WriteTimeout
from berth_server.objects.clock import Clock
from berth_server.objects.decode import DecodeError
from berth_server.objects.repair import decode_served
from berth_server.objects.resources import Identity, Resource
from berth_server.objects.writes import CreateObject, DeleteObject, ExactPatch, ObjectWrite, PatchObject
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics

_NO_SUBRESOURCE: Final = ""


class _Written(msgspec.Struct):
    """The part of a write's response that `apply` returns."""

    metadata: Identity


_written_decoder: Final = msgspec.json.Decoder(_Written)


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
        """After `silence` seconds in which a watch sends nothing, its connection is considered dead."""
        self._connection = connection
        self._scheme = scheme
        timeout = write_timeout or WriteTimeout(clock.monotonic)
        self._sender = WriteSender(connection, scheme, timeout, clock.monotonic)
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
        """Whether many writes were sent just now. The event recorder then delays Kubernetes Events."""
        return self._sender.is_busy()

    async def newest(self, kind: str) -> int:
        """Return the API server's current resource version for `kind`. Raises a KubeError."""
        return await self._informers[kind].newest()

    async def last_change(self, kind: str, since: int, until: int) -> int:
        """Return the version that a watch from `since` must reach to show every change up to `until`."""
        return await self._informers[kind].last_change(since, until)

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


def _identity_in(answer: Response) -> Identity:
    return decode_served(_written_decoder, answer.body).metadata


def _binding_manifest(ref: ObjectRef, target: str, **preconditions: str) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"name": ref.name, "namespace": ref.namespace, "uid": ref.uid, **preconditions},
        "target": {"apiVersion": "v1", "kind": "Node", "name": target},
    }
