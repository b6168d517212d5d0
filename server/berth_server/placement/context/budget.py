"""Rate-limits status messages. An API server handles a few hundred writes a second, and assignments need them most."""

from math import inf
from typing import Final

MESSAGES_A_SECOND: Final = 50
"""kube-scheduler's default rate for all its writes."""
_SECOND: Final = 1.0


class WriteBudget:
    """Counts messages in one-second windows of the monotonic clock. Not thread-safe."""

    __slots__ = ("_began", "_messages")

    def __init__(self) -> None:
        self._began = -inf
        self._messages = 0

    def record_message(self, now: float) -> None:
        """Count a status message."""
        if now >= self._began + _SECOND:
            self._began, self._messages = now, 0
        self._messages += 1

    def free_at(self, now: float) -> float:
        """Return the earliest time, `now` or later, at which the next message may be written."""
        return now if self._messages < MESSAGES_A_SECOND else max(now, self._began + _SECOND)
