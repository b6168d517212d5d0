"""A watch on the in-memory store. It reads the history of one kind, and decodes each change into an event."""

import asyncio
from collections.abc import AsyncIterator
from typing import Final, Self

from berth_server.api.ports import GoneError, WatchEvent
from berth_server.kube.memory.history import History, StoredChange
from berth_server.objects.decode import DecodeError, Decoder

_EVENTS_PER_BATCH: Final = 64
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
