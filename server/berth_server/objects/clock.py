"""Two clocks, injected: durations run on the monotonic one, stamps of other machines are compared with the wall clock.

They are separate because they diverge: NTP steps the wall clock, nothing steps the other. No other module reads `time`,
and whoever waits for a moment waits for it here, so that a test can move the time that the product goes by.
"""

import asyncio
import math
import time
from collections.abc import Callable
from typing import Final, Protocol

SECOND: Final = 1_000_000
"""Wall time is int microseconds since the epoch: a boundary such as 15.000 s is met exactly, which floats can't."""
_SINCE_BOOT: Final = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
_RESOLUTION: Final = 0.001
"""Seconds. Timers of the event loop may fire this much early, and would find nothing due."""


class Timer(Protocol):
    """A call that is still to come."""

    def cancel(self) -> None:
        """Call it off; of one that was made, nothing."""
        ...


ScheduleWakeup = Callable[[float], None]
"""Is told of a moment, in monotonic seconds, at which something falls due."""


def ignored(_at: float) -> None:
    """Do nothing about a moment: where nobody waits for time."""


class _Never:
    """The timer of a moment that does not come."""

    def cancel(self) -> None:
        """See Timer."""


class Clock(Protocol):
    """Time as the process knows it."""

    def monotonic(self) -> float:
        """Seconds since an arbitrary start; never goes back."""
        ...

    def wall(self) -> int:
        """Microseconds since the epoch, as this machine's clock says."""
        ...

    def call_at(self, when: float, call: Callable[[], object]) -> Timer:
        """Make a call on the running event loop at monotonic time `when`, or soon after; infinity: never."""
        ...


class SystemClock:
    """The clocks of this machine."""

    def monotonic(self) -> float:
        """See Clock."""
        return time.monotonic()

    def wall(self) -> int:
        """See Clock."""
        return time.time_ns() // 1000

    def call_at(self, when: float, call: Callable[[], object]) -> Timer:
        """See Clock. Never early: timers, too, stand still while the machine is suspended."""
        if when == math.inf:
            return _Never()
        return asyncio.get_running_loop().call_later(max(when - self.monotonic(), 0.0) + _RESOLUTION, call)


class SinceBoot(SystemClock):
    """Goes on while the machine is suspended, where the system has such a clock: for what others wait for meanwhile."""

    def monotonic(self) -> float:
        """See Clock. No instant of any other clock compares with it."""
        return time.clock_gettime(_SINCE_BOOT)


class StoppedClock:
    """Shows the time that it was set to: the moment of a dump, or of a decision in it."""

    def __init__(self, wall: int, monotonic: float) -> None:
        self.set(wall, monotonic)

    def set(self, wall: int, monotonic: float) -> None:
        """Move both clocks, forwards or back."""
        self._wall, self._monotonic = wall, monotonic

    def monotonic(self) -> float:
        """See Clock."""
        return self._monotonic

    def wall(self) -> int:
        """See Clock."""
        return self._wall

    def call_at(self, when: float, call: Callable[[], object]) -> Timer:  # noqa: ARG002 -- as the Protocol has it
        """See Clock. No moment comes."""
        return _Never()
