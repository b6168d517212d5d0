"""How many messages may be written now, so that assignments never wait for them at the API server.

An API server takes a few hundred status writes a second. Assignments and ends go first: they are counted here and never
held back. Messages get fifty a second, and while others are written no more than a tenth of those.
"""

from math import inf
from typing import Final

MESSAGES_A_SECOND: Final = 50
SHARE: Final = 10
_SECOND: Final = 1.0


class WriteBudget:
    """Counts by the second, on the monotonic clock. Written by those who write; belongs to one event loop."""

    __slots__ = ("_before", "_began", "_messages", "_others")

    def __init__(self) -> None:
        self._began = -inf
        self._messages = self._others = self._before = 0
        """Of this second; `_before`: the others of the last one."""

    def record_write(self, now: float) -> None:
        """Count a write that is no message."""
        self._roll(now)
        self._others += 1

    def record_message(self, now: float) -> None:
        """Count a message."""
        self._roll(now)
        self._messages += 1

    def free_at(self, now: float) -> float:
        """Return when the next message may be written: `now`, or later."""
        self._roll(now)
        others = max(self._others, self._before)
        limit = min(MESSAGES_A_SECOND, max(1, others // SHARE)) if others else MESSAGES_A_SECOND
        return now if self._messages < limit else self._began + _SECOND

    def _roll(self, now: float) -> None:
        if now < self._began + _SECOND:
            return
        self._before = self._others if now < self._began + 2 * _SECOND else 0
        self._began, self._messages, self._others = now, 0, 0
