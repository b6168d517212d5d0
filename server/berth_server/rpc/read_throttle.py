"""Starts at most one read, and continues at most one, in each iteration of the event loop.

Without the throttle, reads that arrive together would all run in one iteration and delay other work, such as a bind or
a lease renewal. If iterations are slow despite the throttle, a read that cannot start at once is rejected with a retry
delay. The throttle treats all callers alike, and writes bypass it.

A long read works in short steps (`objects.steps`). Between two steps, a task awaits the function in the context
variable NEXT_STEP. The throttle sets that variable for each read, so that the steps of all running reads also take
turns.

So there are two lines. New reads wait in `_waiting`: if A, B and C arrive together, A starts at once, B in the next
iteration, and C in the one after. Running reads wait for `_step_lock` before each further step. A read that must not be
rejected, such as a dry run of Plan, skips the first line and joins the second.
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
"""While this many reads wait to start, further reads are rejected."""
RETRY_SECONDS: Final = 0.1
"""How long a rejected caller should wait before it tries again. The error carries this delay."""


class ReadThrottle:
    """Call `await throttle.wait_or_reject()` before each read. An instance belongs to one event loop.

    A read that waits, for example for a resourceVersion, blocks no other read.
    """

    def __init__(
        self, clock: Clock, *, late: float = LATE_SECONDS, most: int = MOST_WAITING, retry: float = RETRY_SECONDS
    ) -> None:
        """`late`, `most` and `retry` override LATE_SECONDS, MOST_WAITING and RETRY_SECONDS."""
        self._now = clock.monotonic
        self._slow_iteration_seconds = late
        self._max_waiting = most
        self._retry_seconds = retry

        self._has_started_a_read = False
        """Whether a read has started in this iteration, so that further reads must wait."""
        self._waiting: deque[asyncio.Future[None]] = deque()
        """A future for each read that waits to start, oldest first."""
        self._last_iteration_seconds = 0.0
        """The duration of the last iteration in which a read started."""

        self._step_lock = asyncio.Lock()
        """Lets only one running read begin its next step in each iteration."""

    async def wait_or_reject(self) -> None:
        """Wait until this read may start. Reads start in order of arrival.

        Raises PlacementError OVER_LIMIT instead of waiting if iterations are slow or too many reads are waiting.
        """
        NEXT_STEP.set(self._wait_for_next_step)
        if not self._has_started_a_read:
            self._claim_this_iteration()
            return
        if self._is_overloaded():
            raise self._busy_error()

        may_start: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(may_start)
        # If this read is cancelled just as it may start, `_start_next_read` is already scheduled for the next one.
        await may_start

    async def wait(self) -> None:
        """Wait until a read that is never rejected may start. It starts in turn with the steps of the running reads."""
        NEXT_STEP.set(self._wait_for_next_step)
        await self._wait_for_next_step()

    async def _wait_for_next_step(self) -> None:
        # Each read holds the lock for one iteration. The lock is fair, and its next owner wakes only after this task
        # has run its step.
        async with self._step_lock:
            await asyncio.sleep(0)

    def _claim_this_iteration(self) -> None:
        """Give this iteration to one read, and let the next read start in the next iteration."""
        self._has_started_a_read = True
        asyncio.get_running_loop().call_soon(self._start_next_read, self._now())

    def _start_next_read(self, last_read_started_at: float) -> None:
        """Wake the read that has waited longest, if any read waits."""
        self._last_iteration_seconds = self._now() - last_read_started_at
        while self._waiting:
            may_start = self._waiting.popleft()
            if may_start.cancelled():
                continue
            may_start.set_result(None)
            self._claim_this_iteration()
            return
        self._has_started_a_read = False

    def _is_overloaded(self) -> bool:
        is_loop_slow = self._last_iteration_seconds > self._slow_iteration_seconds
        return is_loop_slow or len(self._waiting) >= self._max_waiting

    def _busy_error(self) -> PlacementError:
        reads_ahead = len(self._waiting) + 1  # one more has started in this iteration
        return PlacementError(
            Reason.OVER_LIMIT,
            f"The server is busy, with {reads_ahead} reads ahead of this one: try again in {self._retry_seconds:g} s.",
            metadata={"limit": str(self._max_waiting), "subject": "reads"},
            retry_after=self._retry_seconds,
        )
