"""The only code that sends a write to Kubernetes: conditional patches and bindings, one at a time for each item.

An item's writes queue behind each other, so that the next one carries the version that the last one returned, which the
watch may not have shown yet. A message that waits gives way to any other write. Nothing is decided here.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from berth_server.api.ports import ConflictError, KubeError, OutcomeUnknownError, Outgoing, Store
from berth_server.objects.conditions import with_own
from berth_server.objects.decode import version_of
from berth_server.objects.resources import Resource
from berth_server.objects.timestamps import format_time
from berth_server.objects.writes import NOW, Binding, StatusPatch, Write


@dataclass(slots=True)
class _Slot:
    """One item's place in line. `version` and `conditions`: of the last write, for as long as the view lags behind it.

    `seen`: how far the view is. `users`: writes that are under way or wait.
    """

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    version: int = 0
    conditions: bytes = b""
    seen: int = 0
    users: int = 0
    superseded: int = 0
    """Rises with every write that is no message: a message that waited since before gives way."""
    decided: int = 0
    """The version that the last assignment or end made. A message about an older one would undo that write."""


class StatusWriter:
    """Implements `api.ports.Writer` over any store."""

    def __init__(self, store: Store, now: Callable[[], datetime]) -> None:
        self._store = store
        self._now = now
        self._slots: dict[str, _Slot] = {}

    async def write(self, item: Outgoing, what: Write) -> int:
        """See Writer."""
        slot = self._supersede(item)
        async with self._turn(item, slot):
            sent = self._bind(item, slot, what) if isinstance(what, Binding) else self._patch(item, slot, what)
            slot.decided = await sent
            return slot.decided

    async def invalidate(self, item: Outgoing, sent: int, what: StatusPatch) -> int:
        """See Writer. A patch that changes nothing succeeds and keeps no other write out: the outcome stays open."""
        slot = self._supersede(item)
        async with self._turn(item, slot):
            changed = self._changed(item, slot, what)
            version = self._written(slot, await self._store.patch_status(item.ref, changed, version=sent))
        if version <= sent:
            raise OutcomeUnknownError("the fence changed nothing", version=sent)
        return version

    async def note(self, item: Outgoing, what: StatusPatch) -> int | None:
        """See Writer."""
        slot = self._slot(item)
        before = slot.superseded
        async with self._turn(item, slot):
            if slot.superseded != before or item.version < slot.decided:
                return None
            return await self._patch(item, slot, what)

    def seen(self, uid: str, version: int) -> None:
        """See Writer."""
        slot = self._slots.get(uid)
        if slot is not None:
            slot.seen = max(slot.seen, version)
            self._let_go(uid, slot)

    def rewound(self) -> None:
        """See Writer. A write that is on its way tells its version when it is answered."""
        self._slots = {uid: slot for uid, slot in self._slots.items() if slot.users}
        for slot in self._slots.values():
            slot.version = slot.seen = slot.decided = 0

    def _slot(self, item: Outgoing) -> _Slot:
        return self._slots.setdefault(item.ref.uid, _Slot())

    def _supersede(self, item: Outgoing) -> _Slot:
        slot = self._slot(item)
        slot.superseded += 1
        return slot

    @asynccontextmanager
    async def _turn(self, item: Outgoing, slot: _Slot) -> AsyncIterator[None]:
        """Wait for the writes before, and keep the slot for as long as anybody writes through it."""
        slot.users += 1
        try:
            async with slot.lock:
                yield
        finally:
            slot.users -= 1
            self._let_go(item.ref.uid, slot)

    def _let_go(self, uid: str, slot: _Slot) -> None:
        # The view may have shown the last write before its answer came, and a deleted item is never seen again.
        if not slot.users and slot.seen >= slot.version:
            self._slots.pop(uid, None)

    async def _patch(self, item: Outgoing, slot: _Slot, what: StatusPatch) -> int:
        changed, version = self._changed(item, slot, what), max(slot.version, item.version)
        with _telling(version):
            written = await self._store.patch_status(item.ref, changed, version=version)
        return self._written(slot, written)

    async def _bind(self, item: Outgoing, slot: _Slot, what: Binding) -> int:
        version = max(slot.version, item.version)
        with _telling(version):
            await self._store.bind(item.ref, what.candidate.name, version=version)
        return version + 1

    def _changed(self, item: Outgoing, slot: _Slot, what: StatusPatch) -> dict[str, Any]:
        now = self._now()
        changed = {key: format_time(now) if value is NOW else value for key, value in what.status.items()}
        if what.conditions:
            newest = slot.conditions if slot.version > item.version else item.conditions
            changed["conditions"] = with_own(newest, what.conditions, now)
        return changed

    def _written(self, slot: _Slot, written: Resource) -> int:
        slot.version = version_of(written)
        slot.conditions = written.raw_conditions()
        return slot.version


@contextmanager
def _telling(version: int) -> Iterator[None]:
    """Let every conflict, and every outcome that is unknown, tell the version that the write carried."""
    try:
        yield
    except (OutcomeUnknownError, ConflictError) as error:
        error.version = version
        raise
    except KubeError:
        raise
    except Exception as error:  # a bug on the way: nobody knows what was sent
        raise OutcomeUnknownError(repr(error), version=version) from error
