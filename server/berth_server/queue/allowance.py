"""Limits the time that the queue spends on keeping its order during backoffs.

Backoff exists to limit the cost of keys that keep failing. But `queue.precedence` ends backoffs early and postpones
other attempts, so a gang that never fits could be tried again and again. Such attempts therefore draw on an *allowance*
of time, which works like a token bucket. While it is spent, woken keys get no precedence.
"""

from math import inf
from typing import Final

BURST_SECONDS: Final = 2.0
"""The largest allowance."""
SHARE: Final = 0.1
"""The allowance grows by this share of the time that passes, up to BURST_SECONDS."""
_MOST_DEBT_SECONDS: Final = 3.0
"""How far the allowance can fall below zero. It then takes 30 s to recover, however long the attempt was."""


class Allowance:
    """A token bucket of seconds. Times are monotonic seconds."""

    __slots__ = ("_balance", "_charged_until")

    def __init__(self) -> None:
        self._balance = BURST_SECONDS
        """The seconds that were left at the time `_charged_until`."""
        self._charged_until = -inf

    def seconds_left(self, now: float) -> float:
        """Return the seconds that are left to spend. The result is negative after an attempt that took longer."""
        growth = SHARE * (now - self._charged_until)
        return min(self._balance + growth, BURST_SECONDS)

    def is_spent(self, now: float) -> bool:
        """Whether no time is left."""
        return self.seconds_left(now) <= 0

    def charge(self, started_at: float, now: float) -> None:
        """Charge the duration of an attempt that placed nothing."""
        # Attempts overlap, and no moment may be charged twice.
        charged_from = max(started_at, self._charged_until)
        # The allowance keeps growing by SHARE while the attempt runs.
        net_cost = (1 - SHARE) * (now - charged_from)
        self._balance = max(self.seconds_left(charged_from) - net_cost, -_MOST_DEBT_SECONDS)
        self._charged_until = now
