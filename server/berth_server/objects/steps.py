"""Splits long computations into short steps, so that they do not block the event loop."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from typing import Final, TypeVar

from berth_server.objects.clock import Clock

T = TypeVar("T")
STEP_SECONDS: Final = 0.01
"""The target length of a step. An indivisible piece of work can exceed it."""


class ShortSteps:
    """Yields to the event loop at intervals during one computation. Implements `groups.algorithm.context.Pause`."""

    __slots__ = ("_clock", "_until")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._until = clock.monotonic() + STEP_SECONDS

    async def __call__(self) -> bool:
        """Yield to the event loop if the current step is used up. Return whether it yielded."""
        if self._clock.monotonic() < self._until:
            return False
        await asyncio.sleep(0)
        self._until = self._clock.monotonic() + STEP_SECONDS
        return True

    async def each(self, values: Iterable[T]) -> AsyncIterator[T]:
        """Iterate over `values`, yielding to the event loop at intervals.

        Each value must take only microseconds to process, and `values` must not change during the iteration.
        """
        for number, value in enumerate(values):
            if not number % 64:
                await self()
            yield value

    async def filtered(self, values: Sequence[T], wants: Callable[[T], object]) -> list[T]:
        """Return the wanted values. This is several times faster than `each`, for a test that takes a microsecond."""
        wanted: list[T] = []
        for start in range(0, len(values), 1024):
            await self()
            wanted += filter(wants, values[start : start + 1024])
        return wanted
