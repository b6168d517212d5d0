"""Sets and clears the nominations of preemptors.

A nomination takes effect in the state at once, so the very next decision leaves its capacity alone. It is also written
to the item's status, where autoscalers and the next leader see it. A Run has no such field, so its nomination
exists only in memory.
"""

from dataclasses import dataclass, replace
from typing import Final

from berth_server.api.ports import ConflictError, KubeError, NotFoundError
from berth_server.objects.item import Item, Stage
from berth_server.observability.logging import Log
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Timers
from berth_server.placement.writes.dispatcher import Dispatcher, Lane, for_each
from berth_server.placement.writes.requests import note_item

RETRY_SECONDS: Final = 2.0


@dataclass(slots=True)
class _Nomination:
    name: str
    """The candidate's name, or "" to clear the nomination."""
    message: str
    version: int = 0
    """The item's version after the write, or 0 until the write has succeeded."""


def is_waiting(item: Item | None) -> bool:
    """Whether an item exists and waits for a candidate."""
    return (
        item is not None and item.stage is Stage.PENDING and not (item.assigned or item.terminating or item.cancelled)
    )


class Nominator:
    """Not thread-safe."""

    def __init__(self, reader: Reader, ingest: Ingest, dispatcher: Dispatcher, log: Log, timers: Timers) -> None:
        self._reader = reader
        self._ingest = ingest
        self._dispatcher = dispatcher
        self._tasks = dispatcher.tasks
        self._log = log
        self._wanted: dict[str, _Nomination] = {}
        self._clearing = timers.deadlines(self._start_clearing)
        """One deadline, at which all cleared nominations are written."""

    def nominate(self, uid: str, name: str, message: str) -> None:
        """Nominate a waiting item in the state. The caller must `write` it, and `clear` it if it does not come true."""
        item = self._reader.state.items.get(uid)
        if item is not None and is_waiting(item):
            self._wanted[uid] = _Nomination(name, message)
            self._reader.state.put_item(replace(item, nominated=name))
            self._ingest.flush_events()

    def clear(self, uid: str, message: str) -> None:
        """Clear an item's nomination in the state, and write that in the background."""
        item = self._reader.state.items.get(uid)
        if item is not None and item.nominated:
            self.nominate(uid, "", message)
            self._clear_in(0.0)

    def forget(self, uid: str) -> None:
        """Forget a deleted item."""
        self._wanted.pop(uid, None)

    async def write(self, uid: str) -> bool:
        """Write an item's nomination, unless it is written already. Return False if that must be tried again.

        The write is conditional, so its success proves that the item still exists as the state shows it.
        """
        if True:
            wanted, item = self._wanted.get(uid), self._reader.state.items.get(uid)
            if wanted is None or item is None or wanted.version:
                return True
            if uid in self._reader.state.holds:
                return bool(wanted.name)  # it is being bound, and needs no nomination unless that fails
            patch = self._reader.kind(item).writes.waiting(wanted.message, nominated=wanted.name)
            try:
                version = await self._dispatcher.send(note_item(item, patch), Lane.EVICT)
                wanted.version = version or 0
            except (ConflictError, NotFoundError):
                return False
            except KubeError as error:
                self._log.warning("failed to write a nomination", item=item.title, reason=str(error))
                return False
        if uid in self._reader.state.items:
            self.amended(self._reader.state.items[uid])  # the watch may have shown the write before its response
        return bool(wanted.version)

    def amended(self, item: Item) -> Item:
        """Return an observed item with the nomination that it is meant to have."""
        wanted = self._wanted.get(item.uid)
        if wanted is None:
            return item
        if not is_waiting(item) or (not wanted.name and 0 < wanted.version <= item.version):
            del self._wanted[item.uid]
            return item
        return replace(item, nominated=wanted.name)

    def _start_clearing(self, name: str) -> None:
        self._tasks.start(self._write_cleared(), name)

    async def _write_cleared(self) -> None:
        if not await for_each([uid for uid, wanted in self._wanted.items() if not wanted.name], self.write):
            self._clear_in(RETRY_SECONDS)

    def _clear_in(self, seconds: float) -> None:
        self._clearing.set_earliest("clear nominations", self._reader.clock.monotonic() + seconds)
