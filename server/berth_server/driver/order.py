"""Keeps plans in queue order while some of them overlap. It knows nothing of what is planned."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager


class PlanOrder:
    """A fair readers-writer lock: turns begin in the order in which they were asked for."""

    def __init__(self) -> None:
        self._line = asyncio.Lock()
        self._overlapping = 0
        self._idle = asyncio.Event()
        self._idle.set()

    @asynccontextmanager
    async def turn(self, *, overlapping: bool) -> AsyncIterator[None]:
        """Wait for a turn. Overlapping turns may be open together; any other is open alone."""
        async with self._line:
            if not overlapping:
                await self._idle.wait()
                yield
                return
        self._overlapping += 1
        self._idle.clear()
        try:
            yield
        finally:
            self._overlapping -= 1
            if not self._overlapping:
                self._idle.set()
