"""Limits how often one preemptor evicts without being scheduled, and how many items all preemptors evict in a minute.

The counts are in memory, so a new leader starts from zero. Times are monotonic seconds.
"""

from math import inf
from typing import Final

from berth_server.config.file import PreemptionConfig
from berth_server.objects.frozen import Frozen
from berth_server.objects.token_bucket import TokenBucket

_MINUTE: Final = 60.0
_MAX_DOUBLINGS: Final = 10


class _Repeats(Frozen):
    """The preemptions by one preemptor since it was last scheduled."""

    count: int
    latest_at: float


class EvictionLimits:
    """The two limits: `maxRepeats` for each preemptor, and `evictionsPerMinute` for all together.

    A preemptor that has evicted `maxRepeats` times without being scheduled pauses for `repeatPause`. Each further
    repeat doubles the pause.

    The rate limit is a token bucket that holds one minute's evictions. A preemption may start while one token is left,
    and overdraws the bucket if it needs more. So a large preemption is neither cut short nor starved by small ones. For
    example, at 60 a minute, a preemption with 120 victims starts at once, and the next waits for about a minute.
    """

    def __init__(self, config: PreemptionConfig) -> None:
        self.config = config
        self._bucket = TokenBucket(rate=config.evictions_per_minute / _MINUTE, burst=config.evictions_per_minute)
        self._repeats: dict[str, _Repeats] = {}
        """By the preemptor's UID."""
        self.waited_in_vain: set[str] = set()
        """The UIDs of the preemptors for which the devices or volumes of ended items were not released in time."""

    def rate_allows_at(self) -> float:
        """Return when the rate limit allows the next preemption."""
        return self._bucket.refilled_at + self._bucket.seconds_to_reach(1)

    def take(self, evictions: int, now: float) -> None:
        """Charge evictions to the rate limit."""
        self._bucket.take(evictions, now)

    def give_back(self, evictions: int) -> None:
        """Undo `take` for evictions that did not happen."""
        self._bucket.balance += evictions

    def repeats(self, uid: str) -> int:
        """Count the preemptions by a preemptor since it was last scheduled."""
        repeats = self._repeats.get(uid)
        return 0 if repeats is None else repeats.count

    def repeat_allowed_at(self, uid: str) -> float:
        """Return when a preemptor may evict again."""
        repeats_beyond_limit = self.repeats(uid) - self.config.max_repeats
        if repeats_beyond_limit < 0:
            return -inf
        doublings = min(repeats_beyond_limit, _MAX_DOUBLINGS)
        return self._repeats[uid].latest_at + self.config.repeat_pause * 2.0**doublings

    def objection(self, uid: str, now: float) -> str:
        """Describe the limit that keeps a preemptor from evicting now, or return ""."""
        if self.repeat_allowed_at(uid) > now:
            return f"paused, because it has preempted {self.repeats(uid)} times and was not scheduled"
        if self.rate_allows_at() > now:
            return f"delayed by the limit of {self.config.evictions_per_minute} evictions a minute"
        return ""

    def count_repeat(self, uid: str, now: float) -> None:
        """Count one preemption by a preemptor."""
        self._repeats[uid] = _Repeats(self.repeats(uid) + 1, now)

    def forget(self, uid: str) -> None:
        """Forget a preemptor that was scheduled or deleted."""
        self._repeats.pop(uid, None)
        self.waited_in_vain.discard(uid)
