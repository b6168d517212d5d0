"""Sends all conditional status patches, bindings and deletions, one at a time for each item.

Because an item's writes are serialized, each write carries the resource version that the previous write returned, even
if the watch has not shown that version yet.

A *status message* is a patch that only says why an item is pending. Every other write, such as an assignment, is a
state change. A status message must not undo a state change, so it is dropped in two cases: a state change arrives while
the message waits to be sent, or the message was made for a version from before the last state change.

For example, a Pod is at version 7, and a status message is in flight. A bind, decided on version 7 too, waits for
the response, and then carries its version 8. The writer forgets the Pod once no write is active and the watch shows 8.

After a write of unknown outcome, `invalidate` patches the item at the version that this write carried. Only one of the
two can be applied, so if the patch succeeds, the earlier write will never land.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from datetime import datetime
from typing import Any

import msgspec
from typing_extensions import override

from berth_server.api.ports import ConflictError, KubeError, OutcomeUnknownError, Outgoing, Store, Writer
from berth_server.objects.conditions import with_own_conditions
from berth_server.objects.decode import version_of
from berth_server.objects.frozen import Mutable
from berth_server.objects.resources import Resource
from berth_server.objects.timestamps import format_time
from berth_server.objects.writes import NOW, Binding, DeleteObject, Deletion, StatusPatch, Write


class _ItemWrites(Mutable):
    """Serializes the writes of one item, and remembers the last write until the watch shows it."""

    lock: asyncio.Lock = msgspec.field(default_factory=asyncio.Lock)
    active_count: int = 0
    """The number of writes that are in flight or waiting."""

    written_version: int = 0
    """The version that the last status patch returned."""
    written_conditions: bytes = b""
    """The conditions that the last status patch returned."""
    watched_version: int = 0
    """The newest version that the watch has shown."""

    change_count: int = 0
    """How many state changes have arrived. A waiting status message is dropped if this count changes."""
    decided_version: int = 0
    """The version after the last state change. A status message for an older version would undo that state change."""

    def newest_version(self, item: Outgoing) -> int:
        """Return the version that the next write must carry."""
        return max(self.written_version, item.version)

    def newest_conditions(self, item: Outgoing) -> bytes:
        """Return the item's conditions. If the watch has not shown the last patch yet, its response has newer ones."""
        return self.written_conditions if self.written_version > item.version else item.conditions

    def remember_response(self, written: Resource) -> int:
        """Keep the version and the conditions that a patch returned, and return that version."""
        self.written_version = version_of(written)
        self.written_conditions = written.raw_conditions()
        return self.written_version

    def forget_versions(self) -> None:
        self.written_version = 0
        self.watched_version = 0
        self.decided_version = 0

    def is_idle(self) -> bool:
        """Whether no write is in flight or waiting, and the watch has caught up with the last write."""
        return self.active_count == 0 and self.watched_version >= self.written_version


class StatusWriter(Writer):
    """Implements `api.ports.Writer` over any store."""

    def __init__(self, store: Store, now: Callable[[], datetime]) -> None:
        self._store = store
        self._now = now
        self._writes_by_uid: dict[str, _ItemWrites] = {}
        """The items with a write that is waiting, in flight, or not yet shown by the watch, by UID."""

    @override
    async def write(self, item: Outgoing, what: Write) -> int:
        """Bind, delete or patch the item after its earlier writes, and return its new version."""
        writes = self._announce_change(item)
        async with self._exclusive_access(item, writes):
            match what:
                case Binding():
                    writes.decided_version = await self._bind(item, writes, what)
                case Deletion():
                    writes.decided_version = await self._delete(item, writes)
                case StatusPatch():
                    writes.decided_version = await self._patch(item, writes, what)
            return writes.decided_version

    @override
    async def invalidate(self, item: Outgoing, sent: int, what: StatusPatch) -> int:
        """Patch the item, so that an earlier write of unknown outcome, which carried the version `sent`, cannot land.

        Raises OutcomeUnknownError if the patch changes nothing, because the version then stays at `sent`.
        """
        writes = self._announce_change(item)
        async with self._exclusive_access(item, writes):
            changed = self._status_body(item, writes, what)
            written = await self._store.patch_status(item.ref, changed, version=sent)
            version = writes.remember_response(written)
        if version <= sent:
            # The message calls the invalidating patch a fence.
            raise OutcomeUnknownError("the fence changed nothing", version=sent)
        return version

    @override
    async def write_status_message(self, item: Outgoing, what: StatusPatch) -> int | None:
        """Send a status message, and return the item's new version. Return None if another write has outdated it."""
        writes = self._writes_of(item)
        change_count_at_arrival = writes.change_count
        async with self._exclusive_access(item, writes):
            if writes.change_count != change_count_at_arrival:
                return None
            if item.version < writes.decided_version:
                return None
            return await self._patch(item, writes, what)

    @override
    def record_watched_version(self, uid: str, version: int) -> None:
        """Record that the watch has shown this version of the item."""
        writes = self._writes_by_uid.get(uid)
        if writes is not None:
            writes.watched_version = max(writes.watched_version, version)
            self._drop_if_idle(uid, writes)

    @override
    def forget_versions(self) -> None:
        """Forget all versions, because the cluster's versions have gone back, as after a restore of etcd.

        Only the items with an active write stay. A write in flight records its version when its response arrives.
        """
        self._writes_by_uid = {uid: writes for uid, writes in self._writes_by_uid.items() if writes.active_count}
        for writes in self._writes_by_uid.values():
            writes.forget_versions()

    def _writes_of(self, item: Outgoing) -> _ItemWrites:
        return self._writes_by_uid.setdefault(item.ref.uid, _ItemWrites())

    def _announce_change(self, item: Outgoing) -> _ItemWrites:
        """Return the item's writes, and make the status messages that wait among them give up."""
        writes = self._writes_of(item)
        writes.change_count += 1
        return writes

    @asynccontextmanager
    async def _exclusive_access(self, item: Outgoing, writes: _ItemWrites) -> AsyncIterator[None]:
        """Wait for the item's earlier writes, and keep the item in `_writes_by_uid` until this write ends."""
        writes.active_count += 1
        try:
            async with writes.lock:
                yield
        finally:
            writes.active_count -= 1
            self._drop_if_idle(item.ref.uid, writes)

    def _drop_if_idle(self, uid: str, writes: _ItemWrites) -> None:
        # This runs after each watch event and after each write, because either may come last. The watch may show a
        # write before its response arrives, and it never shows a deleted item again.
        if writes.is_idle():
            self._writes_by_uid.pop(uid, None)

    async def _patch(self, item: Outgoing, writes: _ItemWrites, what: StatusPatch) -> int:
        changed = self._status_body(item, writes, what)
        version = writes.newest_version(item)
        with _attaching_version(version):
            written = await self._store.patch_status(item.ref, changed, version=version)
        return writes.remember_response(written)

    async def _bind(self, item: Outgoing, writes: _ItemWrites, what: Binding) -> int:
        version = writes.newest_version(item)
        with _attaching_version(version):
            await self._store.bind(item.ref, what.candidate.name, version=version)
        # A binding returns no version, so return the lowest that it can have got.
        return version + 1

    async def _delete(self, item: Outgoing, writes: _ItemWrites) -> int:
        ref = item.ref
        version = writes.newest_version(item)
        with _attaching_version(version):
            # With version 0, the only precondition is the UID.
            await self._store.apply(DeleteObject(ref.kind, ref.namespace, ref.name, ref.uid, version=0))
        # As for a binding, the new version is unknown, so return the lowest that it can be.
        return version + 1

    def _status_body(self, item: Outgoing, writes: _ItemWrites, what: StatusPatch) -> dict[str, Any]:
        """Return the `status` of the patch, with the current time filled in and the conditions merged."""
        now = self._now()
        changed = {key: format_time(now) if value is NOW else value for key, value in what.status.items()}
        if what.conditions:
            newest = writes.newest_conditions(item)
            # `with_own_conditions` sets Berth's conditions, and keeps those of other components.
            changed["conditions"] = with_own_conditions(newest, what.conditions, now, item.generation)
        return changed


@contextmanager
def _attaching_version(version: int) -> Iterator[None]:
    """Attach the version that the write carried to every ConflictError and OutcomeUnknownError.

    An exception that is not a KubeError becomes an OutcomeUnknownError.
    """
    try:
        yield
    except (OutcomeUnknownError, ConflictError) as error:
        error.version = version
        raise
    except KubeError:
        raise
    except Exception as error:  # a bug; the write may have been sent
        raise OutcomeUnknownError(repr(error), version=version) from error
