"""A watch on the in-memory store. It reads the history of one kind, and decodes each change into an event."""

import asyncio
from bisect import bisect_right
from collections import deque
from collections.abc import AsyncIterator
from operator import attrgetter
from typing import Final, Self

from berth_server.api.ports import EventType, GoneError, WatchEvent
from berth_server.objects.decode import DecodeError, Decoder
from berth_server.objects.frozen import Frozen

_EVENTS_PER_BATCH: Final = 64
"""After this many events, a watch yields to the other tasks of the event loop."""

_version_of: Final = attrgetter("version")


class StoredChange(Frozen):
    """One change. `json` is the object after the change, or its last state if it was deleted."""

    type: EventType
    version: int
    json: bytes


class Watch(AsyncIterator[WatchEvent]):
    """Iterates over the events of one kind after a version, in order, until it is closed or cancelled.

    It raises GoneError and ends if unread changes were dropped from the history. It supports one consumer, but any task
    may call `aclose`.
    """

    def __init__(self, kind: str, history: "History", since: int, *, newest: int, decoder: Decoder) -> None:
        self._kind = kind
        self._decoder = decoder
        self._history = history
        self._since = since
        self._store_version_at_start = newest
        self._position: int | None = None
        """The position of the next change in the history, or None before the first read."""
        self._closed = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchEvent:
        if self._position is not None and self._position % _EVENTS_PER_BATCH == 0:
            await asyncio.sleep(0)
        while not self._closed:
            change = self._take_next_change()
            if change is not None:
                return self._decode_event(change)
            await self._history.changed()
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """End the iteration, even if it is waiting for an event."""
        self._closed = True
        self._history.wake()

    def _take_next_change(self) -> StoredChange | None:
        """Return the next change, or None if there is none yet.

        The caller must return the change without awaiting, so that a cancellation cannot lose it.
        """
        try:
            position = self._first_position() if self._position is None else self._position
            change = self._history.at(position)
        except GoneError:
            self._closed = True
            raise
        self._position = position if change is None else position + 1
        return change

    def _first_position(self) -> int:
        if self._since > self._store_version_at_start:
            raise GoneError(f"version {self._since} is newer than the latest version of this store")
        return self._history.position_after(self._since)

    def _decode_event(self, change: StoredChange) -> WatchEvent:
        kind = self._kind
        try:
            return WatchEvent(change.type, kind, change.version, self._decoder.decode_served(kind, change.json))
        except DecodeError as error:
            return WatchEvent(change.type, kind, change.version, undecodable=error.undecodable)


class History:
    """The last `limit` changes of one kind, in version order. Only the store appends to it.

    All watches of the kind share this buffer. Each watch keeps only a position in the buffer, so an event is stored
    once. A watch that falls too far behind gets GoneError and must list again; it never misses an event silently.
    """

    def __init__(self, limit: int) -> None:
        self._changes: deque[StoredChange] = deque(maxlen=limit)
        self._next_position = 0
        """The position of the next change. Positions count all changes so far, including the dropped ones."""
        self._oldest_watchable_version = 0
        """The oldest version after which no change was dropped. A watch cannot start before this version."""
        self._waiting: set[asyncio.Future[None]] = set()

    def append(self, change: StoredChange) -> None:
        """Append the newest change and wake the waiting watches."""
        if len(self._changes) == self._changes.maxlen:
            self._oldest_watchable_version = self._changes[0].version
        self._changes.append(change)
        self._next_position += 1
        self.wake()

    def skip_to(self, version: int) -> None:
        """Forget all changes up to `version`. A watch that has not seen them gets GoneError."""
        self._changes.clear()
        # Count a change that is not kept, so that even a watch that was up to date has fallen behind.
        self._next_position += 1
        self._oldest_watchable_version = version
        self.wake()

    def wake(self) -> None:
        """Wake all tasks that wait in `changed`."""
        for waiter in self._waiting:
            if not waiter.done():
                waiter.set_result(None)
        self._waiting.clear()

    def position_after(self, version: int) -> int:
        """Return the position of the first change after `version`. Raises GoneError if that change was dropped."""
        if version < self._oldest_watchable_version:
            raise GoneError(f"version {version} is too old: changes are kept from {self._oldest_watchable_version} on")
        dropped_count = self._next_position - len(self._changes)
        index = bisect_right(self._changes, version, key=_version_of)
        return dropped_count + index

    def at(self, position: int) -> StoredChange | None:
        """Return the change at a position, or None if it has not happened yet. Raises GoneError if it was dropped."""
        if position == self._next_position:
            return None
        behind = self._next_position - position
        if behind > len(self._changes):
            raise GoneError(f"fell {behind} changes behind, and {len(self._changes)} are kept")
        return self._changes[-behind]

    async def changed(self) -> None:
        """Wait until something is appended, or `wake` is called."""
        waiter = asyncio.get_running_loop().create_future()
        self._waiting.add(waiter)
        try:
            await waiter
        finally:
            self._waiting.discard(waiter)
