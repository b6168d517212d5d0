"""Offers freed capacity in queue order, even to keys that are in backoff.

A key is a queue entry: a Pod, a Run or a tree of groups. Suppose that a freed Node wakes a gang that has 8 s of backoff
left. If a younger Pod of the same pool were tried meanwhile, it could take that Node. Two things prevent that:

- `ahead_of`: when a key is about to be popped, a woken key that is earlier in queue order ends its backoff early.
- `above`: an attempt that was already popped is postponed, but only for a woken key of a higher level. Queue order is
  by level, and then by seniority.

Early attempts that fail, and postponed attempts, are wasted work. `queue.allowance` limits that work.
"""

from typing import TYPE_CHECKING, Final

from berth_server.objects.heap import LazyHeap
from berth_server.queue.allowance import BURST_WORK, Allowance
from berth_server.queue.key import QueueKey

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey

_KEPT_FOR_HIGHER_LEVELS: Final = BURST_WORK / 2
"""The part of the allowance that a key may not spend on going before a key of its own level."""


class Precedence:
    """The woken keys of each pool that have not been planned yet, and the allowance. Times are monotonic seconds."""

    __slots__ = ("_lines", "_woken", "allowance")

    def __init__(self) -> None:
        self._lines: dict[PoolKey, LazyHeap[str, tuple[int, int, str]]] = {}
        """For each pool, the UIDs of its woken keys in queue order. A tree can be in several pools."""
        self._woken: dict[str, QueueKey] = {}
        self.allowance = Allowance()

    def add(self, key: QueueKey) -> None:
        """Add a woken key, or update it."""
        self.discard(key.uid)
        self._woken[key.uid] = key
        for pool in key.all_pools:
            self._lines.setdefault(pool, LazyHeap()).push(key.uid, key.order)

    def discard(self, uid: str) -> None:
        """Remove a key if it is present."""
        if uid not in self._woken:
            return
        key = self._woken.pop(uid)
        for pool in set(key.all_pools):
            line = self._lines[pool]
            line.discard(uid)
            if not line:
                del self._lines[pool]

    def uids(self) -> list[str]:
        """Return the UIDs of the woken keys."""
        return list(self._woken)

    def ahead_of(self, key: QueueKey, now: float) -> str | None:
        """Return the UID of the woken key to try in place of `key`. None if there is none, or too little allowance."""
        first = self._first_woken_in_pools_of(key)
        if first is None or first.order >= key.order:  # a smaller `order` goes first
            return None
        needed_work = 0 if first.level > key.level else _KEPT_FOR_HIGHER_LEVELS
        return first.uid if self.allowance.work_left(now) > needed_work else None

    def above(self, key: QueueKey) -> str | None:
        """Return the UID of the first woken key of a higher level than `key`, or None."""
        first = self._first_woken_in_pools_of(key)
        if first is None or first.level <= key.level:
            return None
        return first.uid

    def _first_woken_in_pools_of(self, key: QueueKey) -> QueueKey | None:
        """Return the first woken key, in queue order, that shares a pool with `key`."""
        if not self._woken:
            return None
        heads = []
        for pool in key.all_pools:
            line = self._lines.get(pool)
            head = None if line is None else line.head()
            if head is not None:
                heads.append(head)
        if not heads:
            return None
        _order, uid = min(heads)
        return self._woken[uid]
