"""Lets many callers wait for the next news of the work list. It does not know what the news is."""

import asyncio
from functools import partial

from berth_server.objects.clock import Clock
from berth_server.placement.context.timekeeper import ring


class Notifier:
    """Wakes everybody who waits. Belongs to one event loop."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._waiting: set[asyncio.Future[None]] = set()

    def __len__(self) -> int:
        return len(self._waiting)

    def notify(self) -> None:
        """There is news: wake everybody who waits for it."""
        waiting, self._waiting = self._waiting, set()
        for waiter in waiting:
            ring(waiter)

    async def until(self, deadline: float) -> None:
        """Wait for news, at most until `deadline` (monotonic seconds).

        Each waiter has a future of its own, in place before the first await: an event that one of them clears could
        lose the news of another.
        """
        waiter = asyncio.get_running_loop().create_future()
        self._waiting.add(waiter)
        timer = self._clock.call_at(deadline, partial(ring, waiter))
        try:
            await waiter
        finally:
            timer.cancel()
            self._waiting.discard(waiter)
