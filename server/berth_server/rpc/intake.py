"""Pauses the reads until gRPC has handed over the calls that wait inside it.

gRPC does not say how many calls wait, so a pause ends when calls stop coming. Usually a *look* is enough, which lasts a
few iterations of the event loop. But a thread of gRPC has to fetch each call, and on a busy machine that thread may not
run during a look. So now and then a pause is *thorough*: it sleeps between several looks, while these find more reads.
"""

import asyncio
import time
from collections.abc import Callable
from typing import Final

from berth_server.objects.token_bucket import TokenBucket

_QUIET_ITERATIONS: Final = 8
"""gRPC needs up to six iterations of the event loop to hand over a call. A look ends after this many without one."""
LONGEST_LOOK_SECONDS: Final = 0.005
"""A look ends after this time, so that a stream of writes leaves time for reads."""
_LONE_READS_PER_LOOK: Final = 8
"""While no read waits, only one in this many is followed by a look. Each look slows a single caller."""
READS_PER_THOROUGH_PAUSE: Final = 64
"""Such a pause costs as much as several cheap reads, and a few steady callers never need one."""
_SLEEP_SECONDS: Final = 0.001
"""The shortest timer of uvloop."""
_EMPTY_LOOKS: Final = 3
"""A thorough pause ends after this many looks in a row without a new read."""
_READS_OF_A_BURST: Final = 5
"""A pause that runs out of time after finding this many reads has probably left more."""
_IDLE_SHARE: Final = 0.15
"""The most of its time that the loop idles in pauses. A steady stream of reads would otherwise never let one end."""
LONGEST_PAUSE_SECONDS: Final = 0.04


class Intake:
    """Runs one pause at a time, and calls `on_end` after each."""

    def __init__(self, now: Callable[[], float], on_end: Callable[[], None]) -> None:
        self._now = now
        self._on_end = on_end
        self._pausing: asyncio.Task[None] | asyncio.Handle | None = None
        self._lone_reads = 0
        self._quiet_iterations = 0
        self._reads = 0
        """How many reads have had to wait since the last thorough pause."""
        self._idle_seconds = TokenBucket(_IDLE_SHARE, LONGEST_PAUSE_SECONDS)

    @property
    def is_pausing(self) -> bool:
        """Whether reads must wait."""
        return self._pausing is not None

    def pause_soon(self) -> None:
        """Begin a pause after the tasks that are ready now, unless one is under way."""
        if self._pausing is None:
            self._pausing = asyncio.create_task(self._pause(), name="take in calls")

    def pause_after_lone_read(self) -> None:
        """Like `pause_soon`, for a read that starts at once. Most of these pauses end with the current iteration."""
        if self._lone_reads % _LONE_READS_PER_LOOK == 0:
            self.pause_soon()
        else:
            self._pausing = asyncio.get_running_loop().call_soon(self._end_pause)
        self._lone_reads += 1

    def note_call(self) -> None:
        """Record that gRPC has handed over a call of any method."""
        self._quiet_iterations = 0

    def note_waiting_read(self) -> None:
        """Record that a read could not start at once."""
        self._reads += 1
        self._lone_reads = 0

    async def _pause(self) -> None:
        await self._look()
        if self._reads >= READS_PER_THOROUGH_PAUSE:
            await self._look_thoroughly()
        self._end_pause()

    def _end_pause(self) -> None:
        self._pausing = None
        self._on_end()

    async def _look(self) -> None:
        end = self._now() + LONGEST_LOOK_SECONDS
        self._quiet_iterations = 1
        while self._quiet_iterations < _QUIET_ITERATIONS and self._now() < end:
            self._quiet_iterations += 1
            await asyncio.sleep(0)

    async def _look_thoroughly(self) -> None:
        end = self._now() + LONGEST_PAUSE_SECONDS
        reads_at_start = self._reads
        empty_looks = 0
        while empty_looks < _EMPTY_LOOKS and self._may_idle():
            if self._now() >= end:
                if self._reads - reads_at_start < _READS_OF_A_BURST:
                    break  # the time went to other work, or to other processes
                return  # the next pause is thorough too
            reads_before = self._reads
            await self._sleep_and_look()
            empty_looks = empty_looks + 1 if self._reads == reads_before else 0
        self._reads = 0

    def _may_idle(self) -> bool:
        self._idle_seconds.refill(self._now())
        return self._idle_seconds.balance > 0

    async def _sleep_and_look(self) -> None:
        cpu_before = time.thread_time()
        await asyncio.sleep(_SLEEP_SECONDS)
        await self._look()
        worked = time.thread_time() - cpu_before
        self._idle_seconds.balance -= max(_SLEEP_SECONDS - worked, 0.0)
