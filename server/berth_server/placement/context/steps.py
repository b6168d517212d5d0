"""Long work in short steps: whoever computes for longer than a moment lets the rest of the loop run in between."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import Final, TypeVar

from berth_server.objects.clock import Clock

T = TypeVar("T")
STEP_SECONDS: Final = 0.01
"""Of one step at most, but for the shortest piece of work that is not divided."""


class ShortSteps:
    """For one piece of work. `groups.algorithm.context.Pause`."""

    __slots__ = ("_clock", "_until")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._until = clock.monotonic() + STEP_SECONDS

    async def __call__(self) -> bool:
        """Let the loop run if the step has been long enough, and say whether it was."""
        if self._clock.monotonic() < self._until:
            return False
        await asyncio.sleep(0)
        self._until = self._clock.monotonic() + STEP_SECONDS
        return True

    async def each(self, values: Iterable[T]) -> AsyncIterator[T]:
        """Yield values that take microseconds each, with pauses. Nobody else may change `values` meanwhile."""
        for number, value in enumerate(values):
            if not number % 64:
                await self()
            yield value
