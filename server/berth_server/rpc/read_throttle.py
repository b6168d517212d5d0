"""Runs reads in rounds, so that they delay neither writes nor the reads of other callers.

gRPC hands calls to Python one by one, in order of arrival. If each read were computed as it came, a line would form
inside gRPC, where no caller can overtake, and which no limit or metric sees. So two phases alternate:

1. A round: one waiting read starts, and one long read takes its next step (`objects.steps`).
2. A pause (`intake`), until gRPC has no more calls to hand over. New reads only join the line, and others run.

On an idle server, a read starts at once.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, TypeVar

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.clock import Clock
from berth_server.objects.steps import NEXT_STEP
from berth_server.rpc.admission import CallLimiter
from berth_server.rpc.deadlines import DeadlineError
from berth_server.rpc.intake import Intake
from berth_server.rpc.read_line import Origin, ReadLine, WaitingRead

T = TypeVar("T")
MOST_WAITING: Final = 3000
"""The places in the line. A refusal costs half as much as a Score, so a burst is better kept than sent back."""
BYTES_PER_PLACE: Final = 32 * 2**10
"""A request takes a further place for each this many bytes, which is about the memory of a waiting call."""
MOST_RUNNING: Final = 128
"""While this many reads of a caller have started and not ended, its others stay in line."""
RETRY_SECONDS: Final = 0.1
"""How long a refused caller should wait before it tries again. The error carries this delay."""
_USABLE_SHARE_OF_DEADLINE: Final = 0.9
"""A read is refused if it waits, or would wait, for more than this share of its time."""


class ReadThrottle:
    """Run each read through `run`. An instance belongs to one event loop."""

    def __init__(self, clock: Clock, limit: CallLimiter, *, most: int = MOST_WAITING) -> None:
        """`limit` counts the running reads. `most` overrides MOST_WAITING."""
        self._now = clock.monotonic
        self._limit = limit
        self._max_waiting = most
        self.intake = Intake(clock.monotonic, on_end=self._run_round)

        self._new_reads = ReadLine()
        self._next_steps = ReadLine()
        """A line of its own, because others may depend on a read that has started, as for an index that it builds."""
        self._running: dict[str, int] = {}

    @property
    def waiting(self) -> int:
        """How many places of the line are taken."""
        return self._new_reads.places

    async def run(self, read: Callable[[], Awaitable[T]], origin: Origin, deadline: float, size: int) -> T:
        """Run a read of `size` bytes in its round. Raises PlacementError, or DeadlineError after `deadline`."""
        if not self.intake.is_pausing and self._may_start(origin.caller):
            self.intake.pause_after_lone_read()
        else:
            await self._wait_to_start(origin, deadline, size)
        if self._now() >= deadline:
            raise DeadlineError("The deadline passed before the read could start.")

        outer_step = NEXT_STEP.get()
        NEXT_STEP.set(partial(self._wait_for_next_step, origin))
        self._running[origin.caller] = self._running.get(origin.caller, 0) + 1
        try:
            with self._limit:
                return await read()
        finally:
            NEXT_STEP.set(outer_step)
            self._end_read(origin.caller)

    def _may_start(self, caller: str) -> bool:
        return self._running.get(caller, 0) < MOST_RUNNING

    def _end_read(self, caller: str) -> None:
        self._running[caller] -= 1
        if not self._running[caller]:
            del self._running[caller]
        if self.waiting:
            self.intake.pause_soon()  # the caller may have been at MOST_RUNNING

    async def _wait_to_start(self, origin: Origin, deadline: float, size: int) -> None:
        line = self._new_reads
        if line.places < self._max_waiting:  # pauses that only bring refusals would starve the line
            self.intake.note_waiting_read()
        read = WaitingRead(
            origin,
            asyncio.get_running_loop().create_future(),
            places=1 + size // BYTES_PER_PLACE,
            since=self._now(),
            reads_ahead=len(line.reads_of(origin)),
        )
        usable_seconds = _USABLE_SHARE_OF_DEADLINE * (deadline - read.since)
        if self._would_wait_too_long(read, usable_seconds):
            raise self._busy_error("this read would not start before its deadline")

        line.add(read)
        while line.places > self._max_waiting:
            self._refuse(line.pop_excess())
        # Not every long wait can be foreseen, and a timeout would tell the caller nothing.
        timer = asyncio.get_running_loop().call_later(usable_seconds, self._refuse, read)
        try:
            if not await self._wait_in(line, read):
                raise self._busy_error("too many reads wait")
        finally:
            timer.cancel()

    def _refuse(self, read: WaitingRead) -> None:
        self._new_reads.discard(read)
        if not read.may_start.done():
            read.may_start.set_result(False)

    def _would_wait_too_long(self, read: WaitingRead, usable_seconds: float) -> bool:
        """Judge by the oldest read of the same connection, unless that one has joined a longer line."""
        oldest = next(iter(self._new_reads.reads_of(read.origin)), None)
        if oldest is None or oldest.reads_ahead > read.reads_ahead:
            return False
        expected_wait = read.since - oldest.since
        return expected_wait > usable_seconds

    async def _wait_for_next_step(self, origin: Origin) -> None:
        read = WaitingRead(origin, asyncio.get_running_loop().create_future())
        self._next_steps.add(read)
        await self._wait_in(self._next_steps, read)

    async def _wait_in(self, line: ReadLine, read: WaitingRead) -> bool:
        self.intake.pause_soon()
        try:
            return await read.may_start
        except asyncio.CancelledError:
            line.discard(read)
            raise

    def _busy_error(self, why: str) -> PlacementError:
        return PlacementError(
            Reason.OVER_LIMIT,
            f"The server is busy, and {why}: try again in {RETRY_SECONDS:g} s, or send fewer reads at once.",
            metadata={"limit": str(self._max_waiting), "subject": "reads"},
            retry_after=RETRY_SECONDS,
        )

    def _run_round(self) -> None:
        if not self._new_reads.places and not self._next_steps.places:
            return
        has_started = _wake_next(self._new_reads, self._may_start)
        has_continued = _wake_next(self._next_steps, lambda _caller: True)
        if has_started or has_continued:
            self.intake.pause_soon()


def _wake_next(line: ReadLine, may_run: Callable[[str], bool]) -> bool:
    """Wake the next read. Return False if there is none."""
    while read := line.pop_next(may_run):
        if not read.may_start.cancelled():
            read.may_start.set_result(True)
            return True
    return False
