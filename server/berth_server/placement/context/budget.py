"""Rate-limits status messages, so that they never delay assignments at the API server.

An API server handles a few hundred status writes per second. Assignments and terminal statuses are counted but never
delayed. At most 50 messages are written per second. While other writes are being sent, there is also at most one
message for every ten of those writes.
"""

from math import inf
from typing import Final

MESSAGES_A_SECOND: Final = 50
SHARE: Final = 10
_SECOND: Final = 1.0


class WriteBudget:
    """Counts writes in one-second windows of the monotonic clock. Not thread-safe."""

    __slots__ = ("_before", "_began", "_messages", "_others")

    def __init__(self) -> None:
        self._began = -inf
        self._messages = self._others = self._before = 0
        """The counts of the current window. `_before` is the previous window's value of `_others`."""

    def record_write(self, now: float) -> None:
        """Count a write other than a status message."""
        self._roll(now)
        self._others += 1

    def record_message(self, now: float) -> None:
        """Count a status message."""
        self._roll(now)
        self._messages += 1

    def free_at(self, now: float) -> float:
        """Return the earliest time, `now` or later, at which the next message may be written."""
        self._roll(now)
        others = max(self._others, self._before)
        limit = min(MESSAGES_A_SECOND, max(1, others // SHARE)) if others else MESSAGES_A_SECOND
        return now if self._messages < limit else self._began + _SECOND

    def _roll(self, now: float) -> None:
        if now < self._began + _SECOND:
            return
        self._before = self._others if now < self._began + 2 * _SECOND else 0
        self._began, self._messages, self._others = now, 0, 0
