"""Runs every timer of the scheduler: holds, leases, heartbeats, backoffs, retry delays, messages and probes.

Code that sets a deadline calls `schedule_wakeup`, and one task runs the timers when they are due. The service also runs
them before each call that can reserve or bind, so that a late task cannot cause a decision on an expired heartbeat.
"""

import asyncio
from functools import partial
from math import inf
from typing import Protocol

from berth_server.objects.clock import Clock


class Timed(Protocol):
    """Something that changes by itself when its time comes."""

    def next_due(self) -> float:
        """Monotonic time of its next change; infinity: it changes by nothing but events."""
        ...

    def pass_time(self, now: float) -> None:
        """Let everything happen that is due by `now`. Afterwards `next_due` is later than that."""
        ...


class Timekeeper:
    """Belongs to one event loop. Sources are added once, in the order in which they are let change."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._sources: list[Timed] = []
        self._due = inf
        """Nothing falls due before this. May be too early by what was taken back, never too late."""
        self._waiter: asyncio.Future[None] | None = None

    def add(self, source: Timed) -> None:
        """Let a source change when its time comes."""
        self._sources.append(source)
        self.schedule_wakeup(source.next_due())

    def schedule_wakeup(self, at: float) -> None:
        """Something falls due at `at`. Whoever waits for a later moment looks again."""
        if at < self._due:
            self._due = at
            if self._waiter is not None:
                ring(self._waiter)

    def catch_up(self) -> None:
        """Let everything happen that is due by now. Costs a comparison when nothing is."""
        now = self._clock.monotonic()
        while now >= self._due:
            self._due = inf
            for source in self._sources:
                source.pass_time(now)
            # A source may have set a deadline of another one, through `schedule_wakeup`.
            self._due = min([self._due, *(source.next_due() for source in self._sources)])

    async def keep(self) -> None:
        """Let time pass for ever, also while nobody looks at anything. Run it once."""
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
    """Wake whoever waits, if nobody did so before."""
    if not waiter.done():
        waiter.set_result(None)
