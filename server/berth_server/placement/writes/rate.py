"""Limits how many status writes start in a second, so that a flood of messages does not crowd out the binds."""

from math import inf
from typing import Final

MESSAGES_A_SECOND: Final = 50
"""The rate of the three lanes for status together.

It is kube-scheduler's default for all its writes. An API server handles a few hundred, and binds need them most.
"""


class StatusRate:
    """Counts writes in windows of one second. The first write after the end of a window opens the next one."""

    def __init__(self) -> None:
        self._window_ends = -inf
        self._writes_in_window = 0

    def allowed_from(self) -> float:
        """Return the monotonic time from which the next write may start. It may be in the past."""
        is_window_full = self._writes_in_window >= MESSAGES_A_SECOND
        return self._window_ends if is_window_full else -inf

    def count_write(self, now: float) -> None:
        """Count a write that starts now."""
        if now >= self._window_ends:
            self._window_ends = now + 1
            self._writes_in_window = 0
        self._writes_in_window += 1
