"""A lock that keeps plans in queue order while allowing some of them to overlap."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager


class PlanOrder:
    """A fair readers-writer lock: turns start in the order in which they were requested."""

    def __init__(self) -> None:
        self._line = asyncio.Lock()
        self._overlapping = 0
        self._idle = asyncio.Event()
        self._idle.set()

    @asynccontextmanager
    async def turn(self, *, overlapping: bool) -> AsyncIterator[None]:
        """Wait for a turn. Overlapping turns can run together, and any other turn is exclusive."""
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
