"""Runs every timer of the scheduler.

Most components ask `Timers.deadlines` for a table of deadlines, and are called back with each key whose time has come.
For example, `Attempts` has one deadline for the lease of each attempt. The others implement `Timed`, and are asked for
their next deadline: the queue and the state, which know no clock, and the reconciler, whose next write depends on its
rate.

One task runs the timers when they are due. That task can be late, so the service also runs them before each call that
can reserve or bind. Otherwise a decision could rely on a heartbeat that has already expired.
"""

import asyncio
from collections.abc import Callable, Hashable
from functools import partial
from math import inf
from typing import Generic, Protocol, TypeVar

from typing_extensions import override

from berth_server.objects.clock import Clock, ScheduleWakeup
from berth_server.objects.heap import LazyHeap

KeyT = TypeVar("KeyT", bound=Hashable)


class Timed(Protocol):
    """A component that computes its next deadline. When that moves closer, it calls `Timers.schedule_wakeup`."""

    def next_deadline(self) -> float:
        """Return the monotonic time of the next timer, or infinity if none is set."""
        ...

    def run_expired_timers(self, now: float) -> None:
        """Run all timers that are due by `now`. Afterwards `next_deadline` must be later than `now`."""
        ...


class Timers:
    """Runs the timers of its sources, in the order in which the sources were added."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._sources: list[Timed] = []
        self._due = inf
        """A lower bound on the next deadline. It can be too early if a timer was cancelled, but never too late."""
        self._waiter: asyncio.Future[None] | None = None
        """The future on which `keep` sleeps. Resolving it makes `keep` look at `_due` again."""

    def add(self, *sources: Timed) -> None:
        """Register sources of timers. Add each source once."""
        for source in sources:
            self._sources.append(source)
            self.schedule_wakeup(source.next_deadline())

    def deadlines(self, action: Callable[[KeyT], None]) -> "Deadlines[KeyT]":
        """Return a new, empty set of deadlines. `action` is called with each key whose deadline has passed."""
        deadlines = Deadlines(action, self.schedule_wakeup)
        self.add(deadlines)
        return deadlines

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
                source.run_expired_timers(now)
            # One source may have set another's deadline through `schedule_wakeup`.
            self._due = min([self._due, *(source.next_deadline() for source in self._sources)])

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


class Deadlines(Timed, Generic[KeyT]):
    """At most one deadline for each key, in monotonic seconds. A deadline is removed before its action runs."""

    def __init__(self, action: Callable[[KeyT], None], schedule_wakeup: ScheduleWakeup) -> None:
        self._action = action
        self._schedule_wakeup = schedule_wakeup
        self._heap: LazyHeap[KeyT, float] = LazyHeap()

    def __contains__(self, key: KeyT) -> bool:
        return key in self._heap

    def set(self, key: KeyT, at: float) -> None:
        """Set or replace the key's deadline."""
        self._heap.push(key, at)
        self._schedule_wakeup(at)

    def set_earliest(self, key: KeyT, at: float) -> None:
        """Set the key's deadline, unless it has an earlier one."""
        if key not in self._heap or at < self._heap[key]:
            self.set(key, at)

    def cancel(self, key: KeyT) -> None:
        """Remove the key's deadline, if it has one."""
        self._heap.discard(key)

    @override
    def next_deadline(self) -> float:
        head = self._heap.head()
        if head is None:
            return inf
        due, _ = head
        return due

    @override
    def run_expired_timers(self, now: float) -> None:
        while (head := self._heap.head()) is not None:
            due, key = head
            if due > now:
                break
            self._heap.discard(key)
            self._action(key)


def ring(waiter: asyncio.Future[None]) -> None:
    """Resolve the future unless it is already done."""
    if not waiter.done():
        waiter.set_result(None)
