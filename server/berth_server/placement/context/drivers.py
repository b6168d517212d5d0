"""Lets one driver decide at a time, so that several drivers keep the order of the queue.

The queue relies on entries being decided in the order of their Pops. A driver sees to that for its own entries, but
two drivers would race: one has popped 32 urgent Runs, the other 32 ordinary Runs, and each gets half of the free slots.
So a Pop waits while another driver has undecided attempts. Binds still overlap.

A driver is a connection, or "" for the built-in driver. Times are monotonic seconds.
"""

from collections.abc import Callable

import msgspec

from berth_server.objects.frozen import Mutable
from berth_server.queue.entry_info import DRIVER_RESPONSE_SECONDS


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
