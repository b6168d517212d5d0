"""An in-memory store, for clusters from files, dumps, `--play` and tests.

Versions, conflicts, the status subresource, merge patches and watches behave as in Kubernetes. The same contract tests
run against this store and a real API server. Objects are stored as JSON bytes, so unknown fields survive and callers
cannot mutate the objects.
"""

import asyncio
import uuid
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final, Self

import msgspec
from typing_extensions import override

from berth_server.api.ports import (
    ConflictError,
    EventType,
    GoneError,
    Listing,
    NotFoundError,
    ObjectRef,
    RefusedError,
    Store,
    WatchEvent,
)
from berth_server.kube.memory.history import History, StoredChange
from berth_server.kube.memory.mergepatch import merge_by_type, merge_patch
from berth_server.kube.memory.verbatim import Verbatim
from berth_server.kube.scheme import Scheme
from berth_server.objects.decode import DecodeError, Decoder
from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import Identity, Resource
from berth_server.objects.timestamps import format_time
from berth_server.objects.writes import CreateObject, DeleteObject, ObjectWrite, PatchObject

JSON = dict[str, Any]
PAGE: Final = 100
"""Objects in one page of a list. The structs of a small page stay in the CPU's cache until they are used."""
DEFAULT_HISTORY: Final = 8192
"""Changes kept for each kind: enough for 30 s of heartbeats from 1,000 Pods."""

MINOR: Final = 38
"""The minor version of Kubernetes that this store reports."""
_TURN: Final = 64
"""After this many events, a watch yields to the other tasks of the event loop."""


class Watch(AsyncIterator[WatchEvent]):
    """Iterates over the events of one kind after a version, in order, until it is closed or cancelled.

    It raises GoneError and ends if unread changes were dropped from the history. It supports one consumer, but any task
    may call `aclose`.
    """

    def __init__(self, kind: str, history: History, since: int, *, newest: int, decoder: Decoder) -> None:
        self._kind = kind
        self._decoder = decoder
        self._history = history
        self._since = since
        self._newest = newest
        self._place: int | None = None
        """The position of the next change in the history, or None before the first read."""
        self._closed = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchEvent:
        if self._place is not None and self._place % _TURN == 0:
            await asyncio.sleep(0)
        while not self._closed:
            change = self._take()
            if change is not None:
                return self._event(change)
            await self._history.changed()
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """End the iteration, even if it is waiting for an event."""
        self._closed = True
        self._history.wake()

    def _take(self) -> StoredChange | None:
        """Return the next change, or None if there is none yet.

        The caller must return the change without awaiting, so that a cancellation cannot lose it.
        """
        try:
            place = self._start() if self._place is None else self._place
            change = self._history.at(place)
        except GoneError:
            self._closed = True
            raise
        self._place = place if change is None else place + 1
        return change

    def _start(self) -> int:
        if self._since > self._newest:
            raise GoneError(f"version {self._since} is newer than the latest version of this store")
        return self._history.place_after(self._since)

    def _event(self, change: StoredChange) -> WatchEvent:
        kind = self._kind
        try:
            return WatchEvent(change.type, kind, change.version, self._decoder.decode_served(kind, change.json))
        except DecodeError as error:
            return WatchEvent(change.type, kind, change.version, undecodable=error.undecodable)


class _Encoded(Frozen):
    """A stored object as JSON bytes. An object from a file may instead stay a `Verbatim` until its first write."""

    json: bytes
    uid: str
    version: int


_Stored = _Encoded | Verbatim


class EmbeddedStore(Store):
    """Implements `api.ports.Store`, plus create, update and delete to simulate other clients.

    Kinds are named by `Scheme.store_name`. Use the store on one event loop. A write is atomic, and watches may see it
    before the call returns. `now` supplies the creation timestamps.
    """

    def __init__(
        self,
        scheme: Scheme,
        *,
        history: int = DEFAULT_HISTORY,
        now: Callable[[], datetime] = lambda: datetime.now(UTC),
        new_uid: Callable[[], str] = lambda: str(uuid.uuid4()),
    ) -> None:
        self._scheme = scheme
        self._objects: dict[str, dict[tuple[str, str], _Stored]] = {}
        """The objects by kind, and then by namespace and name."""
        self._histories: dict[str, History] = {}
        self._version = 0
        self._limit = history
        self._now = now
        self._new_uid = new_uid

    @property
    def version(self) -> int:
        """The resource version of the last write to any object."""
        return self._version

    # --- api.ports.Store ---------------------------------------------------------------------------------------

    @override
    async def list(self, kind: str) -> AsyncIterator[Listing]:
        """Objects are sorted by namespace and name."""
        version = self._version
        objects = [stored for _, stored in sorted(self._objects.get(kind, {}).items())]
        for start in range(0, len(objects) or 1, PAGE):  # an empty list still has one page
            is_last = start + PAGE >= len(objects)
            page = objects[start : start + PAGE]
            decoder = self._scheme.decoder
            resources, undecodable = decoder.decode_all(
                kind, (stored.resource(decoder) if isinstance(stored, Verbatim) else stored.json for stored in page)
            )
            yield Listing(kind, version, resources, undecodable, first=start == 0, last=is_last)

    @override
    def watch(self, kind: str, since: int) -> Watch:
        """Iteration raises GoneError if `since` has expired or is newer than the store."""
        return Watch(kind, self._history(kind), since, newest=self._version, decoder=self._scheme.decoder)

    @override
    def age(self, kind: str) -> float:
        """An in-memory watch never lags."""
        return 0.0

    @override
    async def read(self, ref: ObjectRef) -> Resource:
        # As on an API server, a read goes by name, whatever the UID.
        return self._decoded(ref.kind, self._find(replace(ref, uid="")))

    @override
    async def minor(self) -> int:
        return MINOR

    @override
    async def patch_status(self, ref: ObjectRef, status: Mapping[str, Any], *, version: int) -> Resource:
        """A no-op patch succeeds and keeps the version.

        Also raises RefusedError if the patched object cannot be decoded.
        """
        if not self._scheme.api(ref.kind).has_status:
            raise NotFoundError(f"{ref.kind} has no status subresource")
        stored = self._find(ref)
        _check_version(ref, stored, str(version))
        old = _json(stored)
        # A round trip through JSON copies the caller's values and turns msgspec.Raw into plain data.
        patch = msgspec.json.decode(msgspec.json.encode(status))
        if self._scheme.api(ref.kind).merges_conditions and patch.get("conditions"):
            old_conditions = (old.get("status") or {}).get("conditions") or ()
            patch["conditions"] = merge_by_type(old_conditions, patch["conditions"])
        new = {**old, "status": merge_patch(old.get("status"), patch)}
        if _canonical(new) == _canonical(old):
            return self._decoded(ref.kind, stored)
        successor = self._successor(stored, new)
        resource = self._decoded(ref.kind, successor)
        await self._commit(ref, EventType.MODIFIED, successor)
        return resource

    @override
    async def bind(self, ref: ObjectRef, target: str, *, version: int) -> None:
        """Like an API server, it sets PodScheduled, clears the nomination and keeps the generation."""
        stored = self._find(replace(ref, uid=""))
        if ref.uid and ref.uid != stored.uid:
            raise ConflictError(f"{_named(ref)} has the uid {stored.uid}, not {ref.uid}")
        _check_version(ref, stored, str(version))
        old = _json(stored)
        spec = old.get("spec") or {}
        metadata = old["metadata"]
        if spec.get("nodeName") or spec.get("schedulingGates") or metadata.get("deletionTimestamp"):
            raise ConflictError(f"{_named(ref)} is already assigned, gated or terminating")
        status = {key: value for key, value in (old.get("status") or {}).items() if key != "nominatedNodeName"}
        bound = {"type": "PodScheduled", "status": "True", "lastTransitionTime": format_time(self._now())}
        other_conditions = [
            condition for condition in status.get("conditions") or () if condition.get("type") != bound["type"]
        ]
        new = {
            **old,
            "spec": {**spec, "nodeName": target},
            "status": {**status, "conditions": [*other_conditions, bound]},
        }
        await self._commit(ref, EventType.MODIFIED, self._successor(stored, new))

    @override
    async def dry_run_bind(self, ref: ObjectRef, target: str) -> None:
        """Accept every binding, because this store has no admission."""

    @override
    async def apply(self, write: ObjectWrite) -> Identity:
        if isinstance(write, CreateObject):
            return msgspec.convert(
                (await self.create(write.manifest(self._scheme.api(write.kind))))["metadata"], Identity
            )
        ref = ObjectRef(write.kind, write.namespace, write.name, write.uid)
        stored = self._find(ref)
        _check_version(ref, stored, str(write.version or ""))  # version 0 means any version
        if isinstance(write, DeleteObject):
            await self.delete(ref)
            return Identity(write.name, write.namespace, write.uid)
        assert isinstance(write, PatchObject)
        # As on an API server, a patch of the status subresource may change the metadata instead.
        if write.subresource and "status" in write.body:
            return (await self.patch_status(ref, write.body["status"], version=stored.version)).metadata
        patch = msgspec.json.decode(msgspec.json.encode(write.body))
        return msgspec.convert((await self.update(merge_patch(_json(stored), patch)))["metadata"], Identity)

    # --- writes of other clients -------------------------------------------------------------------------------

    def load(self, objects: Iterable[JSON | Verbatim]) -> None:
        """Add objects with their status, as when restoring a backup. Versions are assigned in the given order.

        A missing uid or creationTimestamp is generated. Raises ConflictError if an object already exists.
        """
        for raw in objects:
            if isinstance(raw, Verbatim):
                self._add_verbatim(raw)
            else:
                ref, stored = self._new(raw, raw["metadata"])
                self._record(ref, EventType.ADDED, stored)

    async def create(self, raw: JSON) -> JSON:
        """Create an object as POST does: assign a new UID, and drop the status if the kind has a status subresource.

        Returns the stored object. Raises ConflictError if the name is taken.
        """
        if self._scheme.api(self._scheme.store_name(raw)).has_status:
            raw = {key: value for key, value in raw.items() if key != "status"}
        ref, stored = self._new(raw, {**raw["metadata"], "uid": "", "creationTimestamp": "", "generation": 1})
        await self._commit(ref, EventType.ADDED, stored)
        return _json(stored)

    async def update(self, raw: JSON) -> JSON:
        """Replace an object as PUT does, keeping its UID, its creation time and its status subresource.

        Returns the stored object. Raises NotFoundError, or ConflictError if the resourceVersion or UID does not match.
        Without a resourceVersion, the update is unconditional.
        """
        ref = self._ref_of(raw)
        metadata = raw["metadata"]
        stored = self._find(ref)
        _check_version(ref, stored, metadata.get("resourceVersion"))
        if metadata.get("uid", stored.uid) != stored.uid:
            raise ConflictError(f"{_named(ref)} has the uid {stored.uid}, not {metadata['uid']}")
        old = _json(stored)
        new = _updated(old, raw, status_apart=self._scheme.api(ref.kind).has_status)
        if _canonical(new) != _canonical(old):
            stored = self._successor(stored, new)
            await self._commit(ref, EventType.MODIFIED, stored)
        return _json(stored)

    async def delete(self, ref: ObjectRef) -> None:
        """Delete an object immediately, ignoring its finalizers. Raises NotFoundError."""
        stored = self._find(ref)
        await self._commit(ref, EventType.DELETED, self._successor(stored, _json(stored)))

    def get(self, ref: ObjectRef) -> JSON:
        """Return a copy of the object. Raises NotFoundError."""
        return _json(self._find(ref))

    def has_any(self, kind: str) -> bool:
        """Whether there is an object of this kind."""
        return bool(self._objects.get(kind))

    def sources(self, kind: str, namespace: str) -> Iterable[msgspec.Raw | bytes]:
        """Yield the JSON of a namespace's objects. It may lack the metadata that the store has filled in."""
        for (object_namespace, _), stored in self._objects.get(kind, {}).items():
            if object_namespace == namespace:
                yield stored.source if isinstance(stored, Verbatim) else stored.json

    # --- helpers -----------------------------------------------------------------------------------------------

    def _add_verbatim(self, new: Verbatim) -> None:
        """Add an object that has its UID and creation time. Watches get no event for it, so they must list again."""
        if self._objects.setdefault(new.kind, {}).setdefault((new.namespace, new.name), new) is not new:
            raise ConflictError(f"{_named(ObjectRef(new.kind, new.namespace, new.name))} already exists")
        self._version += 1
        new.version = self._version
        self._history(new.kind).skip_to(self._version)

    def _decoded(self, kind: str, stored: _Stored) -> Resource:
        try:
            return self._scheme.decoder.decode(kind, stored.json)
        except DecodeError as error:
            raise RefusedError(str(error), code=422, reason="Invalid") from None

    def _ref_of(self, raw: JSON) -> ObjectRef:
        metadata = raw["metadata"]
        return ObjectRef(self._scheme.store_name(raw), metadata.get("namespace") or "", metadata["name"])

    def _history(self, kind: str) -> History:
        history = self._histories.get(kind)
        if history is None:
            history = self._histories[kind] = History(self._limit)
        return history

    def _find(self, ref: ObjectRef) -> _Stored:
        stored = self._objects.get(ref.kind, {}).get((ref.namespace, ref.name))
        if stored is None:
            raise NotFoundError(f"{_named(ref)} does not exist")
        if ref.uid and ref.uid != stored.uid:
            raise NotFoundError(f"{_named(ref)} has the uid {stored.uid}, not {ref.uid}")
        return stored

    def _new(self, raw: JSON, metadata: JSON) -> tuple[ObjectRef, _Stored]:
        """Return the reference and the encoding of a new object, without storing it. Raises ConflictError."""
        ref = self._ref_of(raw)
        if (ref.namespace, ref.name) in self._objects.get(ref.kind, {}):
            raise ConflictError(f"{_named(ref)} already exists")
        uid = metadata.get("uid") or self._new_uid()
        created = metadata.get("creationTimestamp") or format_time(self._now())
        metadata = {**metadata, "uid": uid, "creationTimestamp": created}
        placeholder = _Encoded(json=b"", uid=uid, version=0)  # `_successor` takes only the UID from it
        return ref, self._successor(placeholder, {**raw, "metadata": metadata})

    def _successor(self, stored: _Stored, raw: JSON) -> _Stored:
        """Return `raw` encoded with the next resource version, without storing it."""
        version = self._version + 1
        metadata = {**raw["metadata"], "resourceVersion": str(version)}
        return _Encoded(msgspec.json.encode({**raw, "metadata": metadata}), stored.uid, version)

    async def _commit(self, ref: ObjectRef, event: EventType, stored: _Stored) -> None:
        self._record(ref, event, stored)
        # Yield, so that a writer in a loop does not starve the watches.
        await asyncio.sleep(0)

    def _record(self, ref: ObjectRef, event: EventType, stored: _Stored) -> None:
        objects = self._objects.setdefault(ref.kind, {})
        if event is EventType.DELETED:
            del objects[ref.namespace, ref.name]
        else:
            objects[ref.namespace, ref.name] = stored
        self._version = stored.version
        self._history(ref.kind).append(StoredChange(event, stored.version, stored.json))


def _updated(old: JSON, raw: JSON, *, status_apart: bool) -> JSON:
    """Return `raw` with the fields of `old` that an update must keep, and a new generation if the spec changed.

    `status_apart` means that the kind has a status subresource, so the update keeps the old status.
    """
    kept = {key: old["metadata"].get(key) for key in ("uid", "creationTimestamp", "generation", "resourceVersion")}
    new = {**raw, "metadata": {**raw["metadata"], **{key: value for key, value in kept.items() if value is not None}}}
    if status_apart:
        new.pop("status", None)
        if "status" in old:
            new["status"] = old["status"]
    if _canonical(_body(new)) != _canonical(_body(old)):
        new["metadata"]["generation"] = (kept["generation"] or 0) + 1
    return new


def _body(raw: JSON) -> JSON:
    """Return the fields whose changes increment metadata.generation."""
    return {key: value for key, value in raw.items() if key not in {"metadata", "status"}}


def _canonical(raw: JSON) -> bytes:
    # Compare encoded JSON, because == treats 1, 1.0 and true as equal.
    return msgspec.json.encode(raw, order="sorted")


def _json(stored: _Stored) -> JSON:
    raw: JSON = msgspec.json.decode(stored.json)
    return raw


def _check_version(ref: ObjectRef, stored: _Stored, version: str | None) -> None:
    if version and version != str(stored.version):
        raise ConflictError(f"{_named(ref)} is at version {stored.version}, not {version}")


def _named(ref: ObjectRef) -> str:
    return f"{ref.kind} {ref.namespace}/{ref.name}" if ref.namespace else f"{ref.kind} {ref.name}"
