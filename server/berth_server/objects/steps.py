"""Splits long computations into short steps, so that they do not block the event loop.

A step ends by elapsed time and not after a number of objects, because users decide what one object costs.

A computation creates one `ShortSteps`, and calls `await pause()` on it between two objects. That returns at once until
10 ms have passed, and then lets the other tasks run, such as the one that renews the Lease.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextvars import ContextVar
from typing import Final, TypeVar

from berth_server.objects.clock import Clock

T = TypeVar("T")
STEP_SECONDS: Final = 0.01
"""The target length of a step. An indivisible piece of work can exceed it."""


async def _next_iteration() -> None:
    await asyncio.sleep(0)


NEXT_STEP: Final[ContextVar[Callable[[], Awaitable[None]]]] = ContextVar("next step", default=_next_iteration)
"""How the current task waits between two steps. By default it waits for the next iteration of the event loop.

`rpc.read_throttle` sets another function for read calls, which makes them alternate. Otherwise a hundred reads would
each run a step of 10 ms in the same iteration, and that iteration would take a second.
"""


class ShortSteps:
    """Yields to the event loop at intervals during one computation. Implements `groups.algorithm.context.Pause`."""

    __slots__ = ("_clock", "_step_end")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._step_end = clock.monotonic() + STEP_SECONDS

    def is_used_up(self) -> bool:
        """Whether the current step has taken its time. Code that cannot await returns early if so."""
        return self._clock.monotonic() >= self._step_end

    async def __call__(self) -> bool:
        """Yield to the event loop if the current step is used up. Return whether it yielded."""
        if not self.is_used_up():
            return False
        # Tasks can share an instance, and then they share each step. Wait until this task gets a step with time left.
        while True:
            previous_end = self._step_end
            wait_for_next_step = NEXT_STEP.get()
            await wait_for_next_step()
            is_first_to_wake = self._step_end == previous_end  # no other task has begun a step meanwhile
            if is_first_to_wake:
                self._step_end = self._clock.monotonic() + STEP_SECONDS
                return True
            if not self.is_used_up():
                return True  # use the rest of the step that another task has begun
            # Another task has begun the step and used it up, so wait again.

    async def each(self, values: Iterable[T]) -> AsyncIterator[T]:
        """Iterate over `values` in short steps. They must not change during the iteration."""
        for value in values:
            if self.is_used_up():
                await self()
            yield value

    async def filtered(self, values: Sequence[T], wants: Callable[[T], object]) -> list[T]:
        """Return the values for which `wants` is true, in short steps. This is faster than `each`."""
        wanted: list[T] = []
        now = self._clock.monotonic
        for value in values:
            if now() >= self._step_end:
                await self()
            if wants(value):
                wanted.append(value)
        return wanted
