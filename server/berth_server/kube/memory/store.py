"""An in-memory store, for clusters from files, dumps, `--play` and tests.

Versions, conflicts, the status subresource, merge patches and watches behave as in Kubernetes. The same contract tests
run against this store and a real API server. Objects are stored as JSON bytes, so unknown fields survive and callers
cannot mutate the objects.

All kinds share one counter of resource versions. A write has two steps, with no `await` between them:

1. `_encode_next` encodes the object with the next version. Nothing is stored yet, so the write may still fail.
2. `_commit` stores the object, advances the counter, and appends the change to the kind's `History` for the watches.

`load` may also get a `Verbatim`: an object that is still the bytes of its file. It is stored as it is and without an
event, and stays so until its first write.
"""

import asyncio
import uuid
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

import msgspec
from typing_extensions import override

from berth_server.api.ports import (
    ConflictError,
    EventType,
    Listing,
    NotFoundError,
    ObjectRef,
    RefusedError,
    Store,
)
from berth_server.kube.memory.edits import (
    is_bindable,
    is_same_json,
    merge_patch,
    with_binding,
    with_status_patch,
    with_update,
)
from berth_server.kube.memory.manifest_object import Verbatim
from berth_server.kube.memory.watch import History, StoredChange, Watch
from berth_server.kube.scheme import Scheme
from berth_server.objects.decode import DecodeError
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
        self._histories: defaultdict[str, History] = defaultdict(lambda: History(history))
        self._version = 0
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
        decoder = self._scheme.decoder
        for start in range(0, max(len(objects), 1), PAGE):  # an empty list still has one page
            end = start + PAGE
            page = objects[start:end]
            # A `Verbatim` may still have the struct from its validation, which saves decoding it again.
            contents = (stored.resource(decoder) if isinstance(stored, Verbatim) else stored.json for stored in page)
            resources, undecodable = decoder.decode_all(kind, contents)
            yield Listing(kind, version, resources, undecodable, first=start == 0, last=end >= len(objects))

    @override
    def watch(self, kind: str, since: int) -> Watch:
        """Iteration raises GoneError if `since` has expired or is newer than the store."""
        return Watch(kind, self._histories[kind], since, newest=self._version, decoder=self._scheme.decoder)

    @override
    def age(self, kind: str) -> float:
        """An in-memory watch never lags."""
        return 0.0

    @override
    async def read(self, ref: ObjectRef) -> Resource:
        return self._decode_resource(ref.kind, self._find_by_name(ref))

    @override
    async def minor_version(self) -> int:
        return MINOR

    @override
    async def patch_status(self, ref: ObjectRef, status: Mapping[str, Any], *, version: int) -> Resource:
        """A no-op patch succeeds and keeps the version.

        Also raises RefusedError if the patched object cannot be decoded.
        """
        api = self._scheme.api(ref.kind)
        if not api.has_status:
            raise NotFoundError(f"{ref.kind} has no status subresource")
        stored = self._find(ref)
        _check_version(ref, stored, str(version))

        old = _decode_json(stored)
        new = with_status_patch(old, _plain_copy(status), merges_conditions=api.merges_conditions)
        if is_same_json(new, old):
            return self._decode_resource(ref.kind, stored)

        successor = self._encode_next(new, stored.uid)
        resource = self._decode_resource(ref.kind, successor)  # if this raises, nothing has been stored
        await self._commit(ref, EventType.MODIFIED, successor)
        return resource

    @override
    async def bind(self, ref: ObjectRef, target: str, *, version: int) -> None:
        """Like an API server, it sets PodScheduled, clears the nomination and keeps the generation."""
        stored = self._find_by_name(ref)
        if ref.uid and ref.uid != stored.uid:
            raise ConflictError(f"{ref.title} has the uid {stored.uid}, not {ref.uid}")
        _check_version(ref, stored, str(version))

        old = _decode_json(stored)
        if not is_bindable(old):
            raise ConflictError(f"{ref.title} is already assigned, gated or terminating")
        new = with_binding(old, target, self._now())
        await self._commit(ref, EventType.MODIFIED, self._encode_next(new, stored.uid))

    @override
    async def dry_run_bind(self, ref: ObjectRef, target: str) -> None:
        """Accept every binding, because this store has no admission."""

    @override
    async def apply(self, write: ObjectWrite) -> Identity:
        if isinstance(write, CreateObject):
            manifest = write.manifest(self._scheme.api(write.kind))
            return _identity_of(await self.create(manifest))

        ref = ObjectRef(write.kind, write.namespace, write.name, write.uid)
        stored = self._find(ref)
        if write.version:  # version 0 means any version
            _check_version(ref, stored, str(write.version))

        if isinstance(write, DeleteObject):
            await self.delete(ref)
            return Identity(write.name, write.namespace, write.uid)
        assert isinstance(write, PatchObject)
        return await self._apply_patch(write, ref, stored)

    async def _apply_patch(self, write: PatchObject, ref: ObjectRef, stored: _Stored) -> Identity:
        if write.subresource and "status" in write.body:
            resource = await self.patch_status(ref, write.body["status"], version=stored.version)
            return resource.metadata
        # As on an API server, a patch of the status subresource may change the metadata instead.
        patched = merge_patch(_decode_json(stored), _plain_copy(write.body))
        return _identity_of(await self.update(patched))

    # --- writes of other clients -------------------------------------------------------------------------------

    def load(self, objects: Iterable[JSON | Verbatim]) -> None:
        """Add objects with their status, as when restoring a backup. Versions are assigned in the given order.

        A missing uid or creationTimestamp is generated. Raises ConflictError if an object already exists.
        """
        for raw in objects:
            if isinstance(raw, Verbatim):
                self._take_over_verbatim(raw)
            else:
                ref, stored = self._encode_new_object(raw, raw["metadata"])
                self._record(ref, EventType.ADDED, stored)

    async def create(self, raw: JSON) -> JSON:
        """Create an object as POST does: assign a new UID, and drop the status if the kind has a status subresource.

        Returns the stored object. Raises ConflictError if the name is taken.
        """
        accepted = dict(raw)
        if self._scheme.api(self._scheme.store_name(raw)).has_status:
            accepted.pop("status", None)
        # The empty UID and creation time are replaced by generated ones.
        metadata = {**raw["metadata"], "uid": "", "creationTimestamp": "", "generation": 1}
        ref, stored = self._encode_new_object(accepted, metadata)
        await self._commit(ref, EventType.ADDED, stored)
        return _decode_json(stored)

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
            raise ConflictError(f"{ref.title} has the uid {stored.uid}, not {metadata['uid']}")

        old = _decode_json(stored)
        new = with_update(old, raw, keeps_status=self._scheme.api(ref.kind).has_status)
        if is_same_json(new, old):
            return old
        successor = self._encode_next(new, stored.uid)
        await self._commit(ref, EventType.MODIFIED, successor)
        return _decode_json(successor)

    async def delete(self, ref: ObjectRef) -> None:
        """Delete an object immediately, ignoring its finalizers. Raises NotFoundError."""
        stored = self._find(ref)
        await self._commit(ref, EventType.DELETED, self._encode_next(_decode_json(stored), stored.uid))

    def get(self, ref: ObjectRef) -> JSON:
        """Return a copy of the object. Raises NotFoundError."""
        return _decode_json(self._find(ref))

    def has_any(self, kind: str) -> bool:
        """Whether there is an object of this kind."""
        return bool(self._objects.get(kind))

    def sources(self, kind: str, namespace: str) -> Iterable[msgspec.Raw | bytes]:
        """Yield the JSON of a namespace's objects. It may lack the metadata that the store has filled in."""
        for (object_namespace, _), stored in self._objects.get(kind, {}).items():
            if object_namespace == namespace:
                yield stored.source if isinstance(stored, Verbatim) else stored.json

    # --- helpers -----------------------------------------------------------------------------------------------

    def _take_over_verbatim(self, new: Verbatim) -> None:
        """Take over an object that has its UID and creation time, and set its `version` in place.

        Watches get no event for the object, so they must list again.
        """
        objects = self._objects.setdefault(new.kind, {})
        existing = objects.setdefault((new.namespace, new.name), new)
        if existing is not new:
            raise ConflictError(f"{ObjectRef(new.kind, new.namespace, new.name).title} already exists")
        self._version += 1
        new.version = self._version
        self._histories[new.kind].skip_to(self._version)

    def _decode_resource(self, kind: str, stored: _Stored) -> Resource:
        try:
            return self._scheme.decoder.decode(kind, stored.json)
        except DecodeError as error:
            raise RefusedError(str(error), code=422, reason="Invalid") from None

    def _ref_of(self, raw: JSON) -> ObjectRef:
        metadata = raw["metadata"]
        return ObjectRef(self._scheme.store_name(raw), metadata.get("namespace") or "", metadata["name"])

    def _find(self, ref: ObjectRef) -> _Stored:
        stored = self._objects.get(ref.kind, {}).get((ref.namespace, ref.name))
        if stored is None:
            raise NotFoundError(f"{ref.title} does not exist")
        if ref.uid and ref.uid != stored.uid:
            raise NotFoundError(f"{ref.title} has the uid {stored.uid}, not {ref.uid}")
        return stored

    def _find_by_name(self, ref: ObjectRef) -> _Stored:
        """Find an object whatever its UID, as an API server does for a read or a binding."""
        return self._find(replace(ref, uid=""))

    def _encode_new_object(self, raw: JSON, metadata: JSON) -> tuple[ObjectRef, _Stored]:
        """Return the reference and the encoding of a new object, without storing it. Raises ConflictError."""
        ref = self._ref_of(raw)
        if (ref.namespace, ref.name) in self._objects.get(ref.kind, {}):
            raise ConflictError(f"{ref.title} already exists")
        uid = metadata.get("uid") or self._new_uid()
        created = metadata.get("creationTimestamp") or format_time(self._now())
        completed_metadata = {**metadata, "uid": uid, "creationTimestamp": created}
        return ref, self._encode_next({**raw, "metadata": completed_metadata}, uid)

    def _encode_next(self, raw: JSON, uid: str) -> _Encoded:
        """Return `raw` with the next resource version, without storing it."""
        version = self._version + 1
        metadata = {**raw["metadata"], "resourceVersion": str(version)}
        return _Encoded(msgspec.json.encode({**raw, "metadata": metadata}), uid, version)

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
        self._histories[ref.kind].append(StoredChange(event, stored.version, stored.json))


def _decode_json(stored: _Stored) -> JSON:
    raw: JSON = msgspec.json.decode(stored.json)
    return raw


def _plain_copy(patch: Mapping[str, Any]) -> Any:
    """Copy the caller's values by a round trip through JSON, which also turns msgspec.Raw into plain data."""
    return msgspec.json.decode(msgspec.json.encode(patch))


def _identity_of(raw: JSON) -> Identity:
    return msgspec.convert(raw["metadata"], Identity)


def _check_version(ref: ObjectRef, stored: _Stored, version: str | None) -> None:
    if version and version != str(stored.version):
        raise ConflictError(f"{ref.title} is at version {stored.version}, not {version}")
