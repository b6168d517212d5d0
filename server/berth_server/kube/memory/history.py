"""The bounded buffer of recent changes of one kind, which all its watches share.

Each watch keeps only a position in the buffer, so an event is stored once. A watch that falls too far behind gets
GoneError and must list again; it never misses an event silently.
"""

import asyncio
from bisect import bisect_right
from collections import deque
from operator import attrgetter
from typing import Final

from berth_server.api.ports import EventType, GoneError
from berth_server.objects.frozen import Frozen

_version_of: Final = attrgetter("version")


class StoredChange(Frozen):
    """One change. `json` is the object after the change, or its last state if it was deleted."""

    type: EventType
    version: int
    json: bytes


class History:
    """The last `limit` changes of one kind, in version order. Only the store appends to it."""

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
