"""Knows whether a driver works, and lets one decide at a time, so that several keep the order of the queue.

The queue relies on entries being decided in the order of their Pops. A driver sees to that for its own entries, but
two drivers would race: one has popped 32 urgent Runs, the other 32 ordinary Runs, and each gets half of the free slots.
So a Pop waits while another driver has undecided attempts. Binds still overlap.

A driver is a connection, or "" for the built-in driver. Times are monotonic seconds.
"""

from collections.abc import Callable, Iterator, Sized
from contextlib import contextmanager
from typing import Final

import msgspec

from berth.no_driver import DRIVER_IS_MISSING
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Mutable
from berth_server.queue.entry_info import DRIVER_RESPONSE_SECONDS

MISSING_SECONDS: Final = 30.0
"""A driver that restarts, or looks for a new leader, is back within this time."""


class DriverPresence:
    """Knows whether the drivers of other processes have gone. The built-in driver cannot go without the server.

    A server that only callers use needs no driver. So until one has called, it is missed only by work in the queue.
    """

    def __init__(self, clock: Clock, queue: Sized) -> None:
        self.has_called = False
        self._clock = clock
        self._queue = queue
        self._open_calls = 0
        self._heard_at: float | None = None
        """None as long as no such driver is expected."""

    def expect(self) -> None:
        """Give a driver MISSING_SECONDS from now to call."""
        self._heard_at = self._clock.monotonic()

    def note_caller(self) -> None:
        """Stop expecting a driver that has never called, because a caller places the work."""
        if not self.has_called:
            self._heard_at = None

    @contextmanager
    def calling(self, driver: str) -> Iterator[None]:
        """Count a driver as present during its call. An idle driver waits inside Pop."""
        self._open_calls += 1
        try:
            yield
        finally:
            self._open_calls -= 1
            self.has_called |= bool(driver)
            if self.has_called:
                self.expect()

    def why_missing(self) -> str:
        """Return a clause if no driver works, or else ""."""
        if self._heard_at is None or self._open_calls or not (self.has_called or len(self._queue)):
            return ""
        return DRIVER_IS_MISSING if self._clock.monotonic() - self._heard_at >= MISSING_SECONDS else ""


class DecidingDriver(Mutable):
    """A driver with undecided attempts."""

    silent_at: float = 0.0
    """When the others stop waiting for it, unless it makes progress."""
    undecided: dict[str, bool] = msgspec.field(default_factory=dict)
    """For the id of each attempt, whether its entry is a tree of groups."""

    @property
    def has_only_trees(self) -> bool:
        """Whether no single item is undecided."""
        return all(self.undecided.values())


class Drivers:
    """The drivers that have undecided attempts. `wake_pops` is called when one has decided its last."""

    def __init__(self, wake_pops: Callable[[], None]) -> None:
        self._wake_pops = wake_pops
        self._deciding: dict[str, DecidingDriver] = {}

    def ahead_of(self, driver: str, now: float) -> list[DecidingDriver]:
        """Return the drivers that a Pop of this one must wait for, and forget those that have fallen silent."""
        self._deciding = {name: each for name, each in self._deciding.items() if now < each.silent_at}
        return [each for name, each in self._deciding.items() if name != driver]

    def note_pop(self, driver: str, attempt_id: str, now: float, *, is_group: bool) -> None:
        """Let the other drivers wait for this attempt."""
        deciding = self._deciding.setdefault(driver, DecidingDriver())
        deciding.undecided[attempt_id] = is_group
        deciding.silent_at = now + DRIVER_RESPONSE_SECONDS

    def note_progress(self, driver: str, attempt_id: str, now: float, *, is_decided: bool) -> None:
        """Give the driver more time, if the others wait for this attempt."""
        deciding = self._deciding.get(driver)
        if deciding is None or attempt_id not in deciding.undecided:
            return
        deciding.silent_at = now + DRIVER_RESPONSE_SECONDS
        if is_decided:
            del deciding.undecided[attempt_id]
        if not deciding.undecided:
            del self._deciding[driver]
            self._wake_pops()
