"""Tracks whether a standing reservation is getting nearer to its start, so that a useless one can be given up.

A reservation makes progress in two ways:

- Less of its capacity is in use than ever before. For example, 6 of the 8 GPUs that it keeps are free, up from 5.
- The earliest start that was ever expected for it is still ahead. Until then it waits according to plan.
"""

from math import inf
from typing import Final

from berth_server.objects.frozen import Mutable
from berth_server.placement.standing.outlook import Outlook
from berth_server.placement.standing.patience import Patience
from berth_server.placement.standing.planner import Plan
from berth_server.state.holds import Standing

REVIEW_SECONDS: Final = 30.0
"""How often a reservation is validated, and compared with the best alternative."""


class StandingProgress(Mutable):
    """What Berth knows about one reservation, besides its record in the state. Times are monotonic seconds."""

    plan: Plan
    priority: int
    is_soft: bool
    review_at: float
    counted_until: float
    """From when the next check counts the time without progress.

    For a hard reservation that is the last check, which has added the earlier time to `Patience`. For a soft one it is
    the last progress.
    """
    lowest_share_in_use: float
    """The lowest share of the kept capacity that was in use so far."""
    earliest_start: float
    """The earliest start that was expected so far, or infinity if none was."""

    def note_move(self, now: float) -> None:
        """Start the timing again, because the reservation has moved to other candidates."""
        self.earliest_start = inf
        self.counted_until = now

    def record_check(self, standing: Standing, outlook: Outlook, patience: Patience, now: float) -> float:
        """Record the latest outlook, and return for how many seconds the reservation has made no progress.

        For the hard form, that is the longest time for which one of its candidates was kept in vain, by any owner of
        that priority.
        """
        has_advanced = self._record_outlook(outlook, now)
        if has_advanced:
            self.counted_until = now
        if standing.is_soft:
            # The soft form blocks nobody, so no candidate is charged. It is timed only to give the next gang a turn.
            return now - self.counted_until

        if has_advanced:
            patience.renew(standing.kept, standing.priority)
        seconds_in_vain = patience.spend(standing.kept, standing.priority, since=self.counted_until, now=now)
        self.counted_until = now
        return seconds_in_vain

    def _record_outlook(self, outlook: Outlook, now: float) -> bool:
        """Update the best values so far, and return whether the reservation has made progress."""
        self.earliest_start = min(self.earliest_start, now + outlook.wait)
        # This is true once more in the first check after the expected start, because the time up to it went to plan.
        is_start_ahead = self.counted_until < self.earliest_start < inf

        is_new_low = outlook.share_in_use < self.lowest_share_in_use
        self.lowest_share_in_use = min(self.lowest_share_in_use, outlook.share_in_use)
        return is_new_low or is_start_ahead
