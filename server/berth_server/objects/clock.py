"""The injected clock: monotonic time for durations, wall time for timestamps from other machines.

The two diverge, because NTP steps only the wall clock. No other module uses the `time` module, and timers are set
through this clock, so that tests can control time.
"""

import asyncio
import math
import time
from collections.abc import Callable
from typing import Final, Protocol

from typing_extensions import override

SECOND: Final = 1_000_000
"""Wall time is integer microseconds since the epoch, so that a boundary such as 15.000 s compares exactly."""
FOR_EVER: Final = 2**62
"""A wall time that is never reached."""
_SINCE_BOOT: Final = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
_RESOLUTION: Final = 0.001
"""Seconds added to each timer. The event loop may fire a timer this much early, when nothing is due yet."""


class Timer(Protocol):
    """A scheduled callback."""

    def cancel(self) -> None:
        """Cancel the callback. Do nothing if it has already run."""
        ...


ScheduleWakeup = Callable[[float], None]
"""Requests a wake-up at the given monotonic time, in seconds."""


def ignored(_at: float) -> None:
    """Do nothing. This is the default `ScheduleWakeup`, for callers that run no timers."""


class Never(Timer):
    """A timer that never fires."""

    @override
    def cancel(self) -> None:
        pass


class Clock(Protocol):
    """A source of time and timers."""

    def monotonic(self) -> float:
        """Return the seconds since an arbitrary start. The value never decreases."""
        ...

    def wall(self) -> int:
        """Return this machine's wall time, in microseconds since the epoch."""
        ...

    def call_at(self, when: float, call: Callable[[], object]) -> Timer:
        """Run `call` on the running event loop at or soon after monotonic time `when`. Infinity means never."""
        ...


class SystemClock(Clock):
    """The clocks of this machine."""

    @override
    def monotonic(self) -> float:
        return time.monotonic()

    @override
    def wall(self) -> int:
        return time.time_ns() // 1000

    @override
    def call_at(self, when: float, call: Callable[[], object]) -> Timer:
        """The timer never fires early: timers, like the clock, pause while the machine is suspended."""
        if when == math.inf:
            return Never()
        return asyncio.get_running_loop().call_later(max(when - self.monotonic(), 0.0) + _RESOLUTION, call)


class SinceBoot(SystemClock):
    """A clock that keeps running while the machine is suspended, if the system has CLOCK_BOOTTIME.

    Use it for a timeout that other machines also measure, because their clocks keep running during the suspension.
    """

    @override
    def monotonic(self) -> float:
        """Do not compare the value with that of another clock."""
        return time.clock_gettime(_SINCE_BOOT)


class StoppedClock(Clock):
    """A clock that stays at the time it was set to, such as the time of a dump or of a replayed decision."""

    def __init__(self, wall: int, monotonic: float) -> None:
        self.set(wall, monotonic)

    def set(self, wall: int, monotonic: float) -> None:
        """Move both clocks, forwards or back."""
        self._wall = wall
        self._monotonic = monotonic

    @override
    def monotonic(self) -> float:
        return self._monotonic

    @override
    def wall(self) -> int:
        return self._wall

    @override
    def call_at(self, when: float, call: Callable[[], object]) -> Timer:
        """The timer never fires."""
        return Never()


async def sleep(clock: Clock, seconds: float) -> None:
    """Wait for `seconds` of the clock's monotonic time."""
    over = asyncio.Event()
    timer = clock.call_at(clock.monotonic() + seconds, over.set)
    try:
        await over.wait()
    finally:
        timer.cancel()
