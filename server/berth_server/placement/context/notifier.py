"""A broadcast signal that wakes all waiting tasks. It carries no data."""

import asyncio
from functools import partial

from berth_server.objects.clock import Clock
from berth_server.placement.context.timers import ring


class Notifier:
    """Wakes all waiting tasks at once."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._waiting: set[asyncio.Future[None]] = set()

    def __len__(self) -> int:
        return len(self._waiting)

    def notify(self) -> None:
        """Wake every task that is waiting in `until`."""
        while self._waiting:
            ring(self._waiting.pop())  # resolves the future, unless it is done

    async def until(self, deadline: float) -> None:
        """Wait for `notify`, or until `deadline` in monotonic seconds.

        Each waiter registers its own future before the first await. With a shared asyncio.Event, one waiter could clear
        the signal before another had seen it.
        """
        waiter = asyncio.get_running_loop().create_future()
        self._waiting.add(waiter)
        timer = self._clock.call_at(deadline, partial(ring, waiter))
        try:
            await waiter
        finally:
            timer.cancel()
            self._waiting.discard(waiter)
