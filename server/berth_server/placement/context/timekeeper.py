"""Runs every timer of the scheduler.

Timers expire reservations, attempt leases and heartbeats, end backoffs and retry delays, and trigger status messages
and the circuit breaker's probes. Code that sets a deadline calls `schedule_wakeup`, and one task runs the timers when
they are due. That task can be late, so the service also runs the timers before each call that can reserve or bind.
Otherwise a decision could rely on a heartbeat that has already expired.
"""

import asyncio
from functools import partial
from math import inf
from typing import Protocol

from berth_server.objects.clock import Clock


class Timed(Protocol):
    """A component that has timers."""

    def next_due(self) -> float:
        """Return the monotonic time of the next timer, or infinity if none is set."""
        ...

    def pass_time(self, now: float) -> None:
        """Run all timers that are due by `now`. Afterwards `next_due` must be later than `now`."""
        ...


class Timekeeper:
    """Runs the timers of its sources, in the order in which the sources were added. Not thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._sources: list[Timed] = []
        self._due = inf
        """A lower bound on the next deadline. It can be too early if a timer was cancelled, but never too late."""
        self._waiter: asyncio.Future[None] | None = None

    def add(self, source: Timed) -> None:
        """Register a source of timers. Add each source once."""
        self._sources.append(source)
        self.schedule_wakeup(source.next_due())

    def schedule_wakeup(self, at: float) -> None:
        """Make sure that the timers run no later than monotonic time `at`."""
        if at < self._due:
            self._due = at
            if self._waiter is not None:
                ring(self._waiter)

    def catch_up(self) -> None:
        """Run all timers that are due. If none is due, this costs one comparison."""
        now = self._clock.monotonic()
        while now >= self._due:
            self._due = inf
            for source in self._sources:
                source.pass_time(now)
            # One source may have set another's deadline through `schedule_wakeup`.
            self._due = min([self._due, *(source.next_due() for source in self._sources)])

    async def keep(self) -> None:
        """Run timers as they become due, until cancelled. Start this task only once."""
        while True:
            self.catch_up()
            self._waiter = asyncio.get_running_loop().create_future()
            timer = self._clock.call_at(self._due, partial(ring, self._waiter))
            try:
                await self._waiter
            finally:
                timer.cancel()
                self._waiter = None


def ring(waiter: asyncio.Future[None]) -> None:
    """Resolve the future unless it is already done."""
    if not waiter.done():
        waiter.set_result(None)
