"""Makes the driver's plans start in queue order, while the plans of independent items may overlap.

Each attempt is a task of its own, and plans during a *turn*. Usually the turn is exclusive, so that a plan sees the
reservations of all earlier plans. Over gRPC, independent items take overlapping turns to share one round trip.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager


class PlanOrder:
    """A fair readers-writer lock: turns start in the order in which they were requested."""

    def __init__(self) -> None:
        self._line = asyncio.Lock()
        """Every turn waits here first. An asyncio lock serves its waiters in the order of their arrival."""
        self._overlapping_turns = 0
        self._no_overlapping_turns = asyncio.Event()
        """Set exactly while `_overlapping_turns` is 0."""
        self._no_overlapping_turns.set()

    @asynccontextmanager
    async def exclusive_turn(self) -> AsyncIterator[None]:
        """Wait until all earlier turns have ended, and keep later turns waiting until this one ends."""
        async with self._line:
            await self._no_overlapping_turns.wait()
            yield

    @asynccontextmanager
    async def overlapping_turn(self) -> AsyncIterator[None]:
        """Wait until all earlier exclusive turns have ended. Other overlapping turns may run at the same time."""
        async with self._line:
            self._overlapping_turns += 1
            self._no_overlapping_turns.clear()
        try:
            yield
        finally:
            self._overlapping_turns -= 1
            if self._overlapping_turns == 0:
                self._no_overlapping_turns.set()
