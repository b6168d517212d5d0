"""Limits the work that the queue spends on keeping its order during backoffs.

Backoff exists to limit the cost of entries that keep failing. But `queue.precedence` ends backoffs early and postpones
other attempts, so a gang that never fits could be tried again and again. Such attempts therefore draw on an
*allowance*, which works like a token bucket. While it is spent, woken entries get no precedence.

The allowance counts work instead of time, so that a slow API server or a busy machine does not spend it. Each step of
an evaluation, such as trying a member or a topology domain, is a work of 1. That is in the order of 0.03 ms.
"""

from math import inf
from typing import Final

POSTPONED_WORK: Final = 15
"""The work of an attempt that is postponed, and so evaluates nothing."""
REJECTED_WORK: Final = 75
"""The work of an attempt that finds no place, besides its steps."""
BURST_WORK: Final = 60_000
"""The largest allowance."""
WORK_PER_SECOND: Final = 6_000
"""How fast the allowance grows, up to BURST_WORK."""
_MOST_DEBT: Final = 30 * WORK_PER_SECOND
"""How far the allowance can fall below zero. It then takes 30 s to recover, however large the attempt was."""


class Allowance:
    """A token bucket of work. Times are monotonic seconds."""

    __slots__ = ("_balance", "_charged_at")

    def __init__(self) -> None:
        self._balance: float = BURST_WORK
        """The work that was left at the time `_charged_at`."""
        self._charged_at = -inf

    def work_left(self, now: float) -> float:
        """Return the work that is left to spend. The result is negative after an attempt that took more."""
        growth = WORK_PER_SECOND * (now - self._charged_at)
        return min(self._balance + growth, BURST_WORK)

    def is_spent(self, now: float) -> bool:
        """Whether no work is left."""
        return self.work_left(now) <= 0

    def charge(self, work: int, started_at: float, now: float) -> None:
        """Charge the work of an attempt that placed nothing.

        The allowance has not grown during the attempt. Otherwise a slow machine could do nothing else for ever.
        """
        grown_until = max(started_at, self._charged_at)  # attempts overlap
        self._balance = max(self.work_left(grown_until) - work, -_MOST_DEBT)
        self._charged_at = now
