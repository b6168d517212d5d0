"""Gives freed capacity to the waiting entries in queue order, even to those that are in backoff.

An entry is woken if it was rejected, and an event may since have made it fit. Suppose that a freed Node wakes a gang
that has 8 s of backoff left. If a younger Pod of the same pool were tried meanwhile, it could take that Node. Two
things prevent that:

- When an entry is about to be popped, `ahead_of` finds an earlier woken entry, whose backoff then ends early.
- If the later entry has been popped already, `queue.postponement` postpones its attempt.

Early attempts that fail, and postponed attempts, are wasted work. `WastedWorkLimiter` limits that work.
"""

from typing import TYPE_CHECKING, Final

from berth_server.objects.token_bucket import TokenBucket
from berth_server.queue.entry import QueueEntry
from berth_server.queue.heap import EntryHeap
from berth_server.queue.order import FairShareOrder

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey


POSTPONED_WORK: Final = 15
"""The work of an attempt that is postponed, and so evaluates nothing."""
REJECTED_WORK: Final = 75
"""The work of an attempt that finds no place, besides its steps."""
PRE_CHECK_WORK: Final = 5
"""The work of ruling a class out by the filters, without an attempt."""
BURST_WORK: Final = 60_000
"""The most work that can be wasted at once."""
WORK_PER_SECOND: Final = 6_000
"""How fast the token bucket refills, up to BURST_WORK."""
_MOST_DEBT: Final = 30 * WORK_PER_SECOND
"""How far the token bucket can fall below zero. It then takes 30 s to recover, however large the attempt was."""

_KEPT_FOR_HIGHER_PRIORITIES: Final = BURST_WORK / 2
"""The part of the token bucket that an entry may not spend on going before an entry of its own priority."""


class WokenEntries:
    """The woken entries of each pool that have not been planned yet. Times are monotonic seconds."""

    __slots__ = ("_heaps", "_shares", "_woken", "wasted_work")

    def __init__(self, shares: FairShareOrder) -> None:
        self._shares = shares
        self._heaps: dict[PoolKey, EntryHeap] = {}
        """For each pool, its woken entries. A tree can be in several pools."""
        self._woken: dict[str, QueueEntry] = {}
        self.wasted_work = WastedWorkLimiter()

    def __len__(self) -> int:
        return len(self._woken)

    def add(self, entry: QueueEntry) -> None:
        """Add a woken entry, or update it."""
        self.discard(entry.uid)
        self._woken[entry.uid] = entry
        for pool in set(entry.all_pools):
            if pool not in self._heaps:
                self._heaps[pool] = EntryHeap(self._shares)
            self._heaps[pool].push(entry)

    def discard(self, uid: str) -> None:
        """Remove an entry if it is present."""
        if uid not in self._woken:
            return
        entry = self._woken.pop(uid)
        for pool in set(entry.all_pools):
            heap = self._heaps[pool]
            heap.discard(uid)
            if not heap:
                del self._heaps[pool]

    def uids(self, pool: "PoolKey | None" = None) -> list[str]:
        """Return the UIDs of the woken entries, or of those whose own pool is `pool`."""
        if pool is None:
            return list(self._woken)
        return [uid for uid in self._heaps.get(pool, ()) if self._woken[uid].pool == pool]

    def has_woken_in(self, pool: "PoolKey") -> bool:
        """Whether the pool has a woken entry."""
        return pool in self._heaps

    def ahead_of(self, entry: QueueEntry, now: float) -> str | None:
        """Return the UID of the woken entry to try before `entry`. None if there is none, or if it costs too much."""
        first = self.first_woken_in_pools_of(entry)
        if first is None or self._shares.order_of(first) >= self._shares.order_of(entry):
            return None
        return first.uid if self.can_afford(first, entry, now) else None

    def can_afford(self, first: QueueEntry, later: QueueEntry, now: float) -> bool:
        """Whether the limit on wasted work lets `first` go before `later`."""
        if first.effective_priority > later.effective_priority:
            return not self.wasted_work.is_spent(now)
        return self.wasted_work.is_over_half_full(now)

    def first_woken_in_pools_of(self, entry: QueueEntry) -> QueueEntry | None:
        """Return the first woken entry, in queue order, that shares a pool with `entry`."""
        if not self._woken:
            return None
        firsts = [self._heaps[pool].first() for pool in entry.all_pools if pool in self._heaps]
        return min(firsts, key=self._shares.order_of, default=None)


class WastedWorkLimiter:
    """Limits the work that the queue spends on keeping its order during backoffs. Times are monotonic seconds.

    Backoff exists to limit the cost of entries that keep failing. But `WokenEntries` ends backoffs early and postpones
    other attempts, so a gang that never fits could be tried again and again. Such attempts therefore draw on a token
    bucket. While that is empty, every entry waits for its whole backoff.

    The bucket counts work instead of time, so that a slow API server or a busy machine does not spend it. Each step
    of an evaluation, such as trying a member or a topology domain, is a work of 1. That is in the order of 0.03 ms.
    """

    __slots__ = ("_bucket",)

    def __init__(self) -> None:
        self._bucket = TokenBucket(WORK_PER_SECOND, BURST_WORK)

    def work_left(self, now: float) -> float:
        """Return the work that is left to spend. The result is negative after an attempt that took more."""
        return self._bucket.tokens_at(now)

    def is_spent(self, now: float) -> bool:
        """Whether no work is left."""
        return self.work_left(now) <= 0

    def is_over_half_full(self, now: float) -> bool:
        """Whether over half of the bucket is left. The other half is spent only to let a higher priority go first."""
        return self.work_left(now) > _KEPT_FOR_HIGHER_PRIORITIES

    def charge(self, work: int, started_at: float, now: float) -> None:
        """Charge the work of an attempt that placed nothing.

        The bucket is not refilled during the attempt. Otherwise a slow machine could do nothing else for ever.
        """
        grown_until = max(started_at, self._bucket.refilled_at)  # attempts overlap
        self._bucket.balance = max(self.work_left(grown_until) - work, -_MOST_DEBT)
        self._bucket.refilled_at = now
