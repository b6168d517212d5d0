"""Starts at most one read, and continues at most one, in each iteration of the event loop.

Without the throttle, reads that arrive together would all run in one iteration and delay other work, such as a bind or
a lease renewal. If iterations are slow despite the throttle, a read that cannot start at once is rejected with a retry
delay. The throttle treats all callers alike, and writes bypass it.

A *read* is a read-only RPC, such as Filter or Explain. A long read works in short steps (`objects.steps`). The throttle
sets NEXT_STEP for the read's task, so that the steps of all running reads also take turns.
"""

import asyncio
from collections import deque
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.clock import Clock
from berth_server.objects.steps import NEXT_STEP

LATE_SECONDS: Final = 0.05
"""While an iteration of the event loop takes longer than this, reads are rejected instead of queued."""
MOST_WAITING: Final = 256
RETRY_SECONDS: Final = 0.1


class ReadThrottle:
    """Call `await throttle.take()` before each read. An instance belongs to one event loop.

    A read that waits, for example for a resourceVersion, blocks no other read.
    """

    def __init__(
        self, clock: Clock, *, late: float = LATE_SECONDS, most: int = MOST_WAITING, retry: float = RETRY_SECONDS
    ) -> None:
        self._now = clock.monotonic
        self._late = late
        self._most = most
        self._retry = retry
        self._has_started_a_read = False
        """Whether a read has started in this iteration, so that further reads must wait."""
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._stepping = asyncio.Lock()
        """Lets only one running read begin its next step in each iteration."""
        self._last_iteration_seconds = 0.0
        """The duration in seconds of the last iteration in which a read started."""

    async def take(self) -> None:
        """Wait until this read may start. Reads start in order of arrival.

        Raises PlacementError OVER_LIMIT instead of waiting if iterations are slow or too many reads are waiting.
        """
        NEXT_STEP.set(self._next_step)  # a context variable: what this task awaits between two of its steps
        if self._has_started_a_read:
            if self._last_iteration_seconds > self._late or len(self._waiting) >= self._most:
                raise self._refusal()
            turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiting.append(turn)
            # If this read is cancelled just as its turn comes, `_end` is already scheduled and wakes the next one.
            await turn
            return
        self._begin()

    async def wait(self) -> None:
        """Like `take`, for a read that is never rejected. It starts in turn with the steps of the running reads."""
        NEXT_STEP.set(self._next_step)
        await self._next_step()

    async def _next_step(self) -> None:
        # The lock is fair, and its next owner wakes only after this task has run its step.
        async with self._stepping:
            await asyncio.sleep(0)

    def _begin(self) -> None:
        """Give this iteration to one read, and schedule `_end` for the next iteration."""
        self._has_started_a_read = True
        asyncio.get_running_loop().call_soon(self._end, self._now())

    def _end(self, began: float) -> None:
        """Wake the next waiting read. This runs one iteration of the event loop after `_begin`."""
        self._last_iteration_seconds = self._now() - began
        while self._waiting:
            turn = self._waiting.popleft()
            if not turn.done():  # a cancelled read is done
                turn.set_result(None)
                self._begin()
                return
        self._has_started_a_read = False

    def _refusal(self) -> PlacementError:
        return PlacementError(
            Reason.OVER_LIMIT,
            f"The server is busy, with {len(self._waiting) + 1} reads ahead of this one: try again in"
            f" {self._retry:g} s.",
            metadata={"limit": str(self._most), "subject": "reads"},
            retry_after=self._retry,
        )
