"""Counts how long standing reservations have kept each candidate without progress, summed over their recipients.

A reservation is given up when the count of one of its candidates reaches the `limit`, which is `giveUpAfter`. For
example, with a limit of 30 minutes, one recipient keeps a Node in vain for 20 minutes and is deleted. The next
recipient then has only 10 minutes there. After that the Node is *closed* to reservations for 30 minutes.

If each recipient had its own count, two that never fit would hand a candidate to each other for ever. Each priority
does have its own count, so that a low one cannot use up the time of a high one. Times are monotonic seconds.
"""

from collections.abc import Iterable

from berth_server.objects.frozen import Mutable


class _InVain(Mutable):
    """For how many `seconds` a candidate was kept without progress, and when it was last kept."""

    seconds: float
    last_kept: float


class Patience:
    """A candidate is closed once it was kept in vain for `limit`. It opens when it has not been kept for as long."""

    def __init__(self) -> None:
        self._in_vain: dict[tuple[str, int], _InVain] = {}
        """By the UID of the candidate and the priority of its recipients."""

    def spend(self, candidates: Iterable[str], priority: int, since: float, now: float) -> float:
        """Add the time from `since` to `now` to the count of each candidate, and return the highest of these counts."""
        highest = 0.0
        for uid in candidates:
            count = self._in_vain.setdefault((uid, priority), _InVain(0.0, since))
            # Two reservations can share a candidate, and their common time counts once.
            count.seconds += now - max(since, count.last_kept)
            count.last_kept = now
            highest = max(highest, count.seconds)
        return highest

    def renew(self, candidates: Iterable[str], priority: int) -> None:
        """Reset the counts of these candidates to zero, because their reservation has made progress."""
        for uid in candidates:
            self._in_vain.pop((uid, priority), None)

    def closed(self, priority: int, limit: float) -> frozenset[str]:
        """Return the UIDs of the candidates that take no new reservation of this priority.

        A candidate that is closed to one priority is closed to all lower ones too.
        """
        closed_uids = set()
        for (uid, recipients_priority), count in self._in_vain.items():
            if count.seconds >= limit and priority <= recipients_priority:
                closed_uids.add(uid)
        return frozenset(closed_uids)

    def expire(self, now: float, limit: float) -> bool:
        """Forget the candidates that have not been kept for `limit`. Return whether one of them was closed."""
        old = [key for key, count in self._in_vain.items() if now - count.last_kept >= limit]
        forgotten = [self._in_vain.pop(key) for key in old]
        return any(count.seconds >= limit for count in forgotten)
