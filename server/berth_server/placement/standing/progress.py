"""Tracks whether a standing reservation is getting nearer to its start, so that a useless one can be given up.

A reservation makes progress in two ways:

- Less of its capacity is in use than ever before. For example, 6 of the 8 GPUs that it keeps are free, up from 5.
- The earliest start that was ever expected for it is still ahead. Until then it waits according to plan.

The time without progress is counted in two ways. A blocking reservation blocks other items, so its time is charged to
the candidates that it keeps, in `NoProgressTimes`. Those counts outlive the reservation: the next one of the same
priority goes on from them. A steering reservation blocks nobody. It is timed by itself, and only to give the next gang
a try.
"""

from collections.abc import Iterable
from math import inf
from typing import Final

from berth_server.objects.frozen import Mutable
from berth_server.placement.standing.planner import StandingPlan, StartEstimate
from berth_server.state.kept_places import StandingReservation

REVIEW_SECONDS: Final = 30.0
"""How often a reservation is validated, and compared with the best alternative."""


class StandingProgress(Mutable):
    """What Berth knows about one reservation, besides its record in the state. Times are monotonic seconds."""

    plan: StandingPlan
    priority: int
    only_steers: bool
    review_at: float
    counted_until: float
    """The time up to here is accounted for: it has led to progress, or has been charged to the candidates."""
    lowest_fraction_in_use: float
    """The lowest fraction of the kept capacity that was in use so far."""
    earliest_start: float
    """The earliest start that was expected so far, or infinity if none was."""

    def note_move(self, now: float) -> None:
        """Start the timing again, because the reservation has moved to other candidates."""
        self.earliest_start = inf
        self.counted_until = now

    def record_check(
        self, standing: StandingReservation, estimate: StartEstimate, no_progress: "NoProgressTimes", now: float
    ) -> float:
        """Record the latest estimate, and return for how many seconds the reservation has made no progress."""
        is_new_low = estimate.fraction_in_use < self.lowest_fraction_in_use
        self.lowest_fraction_in_use = min(self.lowest_fraction_in_use, estimate.fraction_in_use)
        self.earliest_start = min(self.earliest_start, now + estimate.wait)
        if is_new_low or self._has_waited_according_to_plan():
            self._record_progress(standing, no_progress, now)

        if standing.blocks_only_lower_priorities and estimate.fraction_in_use == 1:
            # Runs of the recipient's priority keep the Pod full, so nothing is idle and the time is not charged.
            # Otherwise the Pod could be excluded from reservations by the time that the recipient is first in the
            # queue.
            self.counted_until = now
        if standing.only_steers:
            return now - self.counted_until
        return self._charge_candidates(standing, no_progress, now)

    def _has_waited_according_to_plan(self) -> bool:
        """Whether some of the time that is not yet accounted for lies before the earliest expected start.

        For example, after a check at 60 s and with a start expected at 70 s, the check at 90 s still finds progress.
        """
        return self.counted_until < self.earliest_start < inf

    def _record_progress(self, standing: StandingReservation, no_progress: "NoProgressTimes", now: float) -> None:
        """Set the time without progress back to zero."""
        self.counted_until = now
        if not standing.only_steers:
            no_progress.reset(standing.kept, standing.priority)

    def _charge_candidates(self, standing: StandingReservation, no_progress: "NoProgressTimes", now: float) -> float:
        """Add the time since `counted_until` to the count of each kept candidate, and return the highest count."""
        seconds_in_vain = no_progress.add(standing.kept, standing.priority, since=self.counted_until, now=now)
        self.counted_until = now
        return seconds_in_vain


class _NoProgress(Mutable):
    """For how many `seconds` a candidate was kept without progress, and when it was last kept."""

    seconds: float
    last_kept: float


class NoProgressTimes:
    """Counts how long standing reservations have kept each candidate without progress, summed over their recipients.

    A reservation is given up when the count of one of its candidates reaches the `limit`, which is `giveUpAfter`. For
    example, with a limit of 30 minutes, one recipient keeps a Node in vain for 20 minutes and is deleted. The next
    recipient then has only 10 minutes there. After that the Node takes no reservation, until it has not been
    kept for 30 minutes.

    If each recipient had its own count, two that never fit would hand a candidate to each other for ever. Each priority
    does have its own count, so that a low one cannot use up the time of a high one. Times are monotonic seconds.
    """

    def __init__(self) -> None:
        self._in_vain: dict[tuple[str, int], _NoProgress] = {}
        """By the UID of the candidate and the priority of its recipients."""

    def add(self, candidates: Iterable[str], priority: int, since: float, now: float) -> float:
        """Add the time from `since` to `now` to the count of each candidate, and return the highest of these counts."""
        highest = 0.0
        for uid in candidates:
            count = self._in_vain.setdefault((uid, priority), _NoProgress(0.0, since))
            # Two reservations can share a candidate, and their common time counts once.
            count.seconds += now - max(since, count.last_kept)
            count.last_kept = now
            highest = max(highest, count.seconds)
        return highest

    def reset(self, candidates: Iterable[str], priority: int) -> None:
        """Reset the counts of these candidates to zero, because their reservation has made progress."""
        for uid in candidates:
            self._in_vain.pop((uid, priority), None)

    def excluded(self, priority: int, limit: float) -> frozenset[str]:
        """Return the UIDs of the candidates that take no new reservation of this priority.

        A candidate that is excluded for one priority is excluded for all lower ones too.
        """
        excluded_uids = set()
        for (uid, recipients_priority), count in self._in_vain.items():
            if count.seconds >= limit and priority <= recipients_priority:
                excluded_uids.add(uid)
        return frozenset(excluded_uids)

    def expire(self, now: float, limit: float) -> bool:
        """Forget the candidates that have not been kept for `limit`. Return whether one of them was excluded."""
        old = [key for key, count in self._in_vain.items() if now - count.last_kept >= limit]
        forgotten = [self._in_vain.pop(key) for key in old]
        return any(count.seconds >= limit for count in forgotten)
