"""Offers freed capacity in queue order, even to keys that are in backoff.

A key is a queue entry: a Pod, a Run or a tree of groups. A *woken* key was rejected earlier, and an event may since
have made it schedulable. For example, a Node is freed for a gang that has 8 s of backoff left. If a younger Pod of the
same pool were tried meanwhile, it could take that Node. So the woken key's backoff ends early. An attempt of lower
priority that was already popped is postponed.

Backoff exists to limit the cost of keys that keep failing. Early attempts that fail, and postponed attempts, therefore
share a time *allowance*, which works like a token bucket. Keys of equal priority may spend only half of it, which keeps
the rest for higher priorities. While it is spent, every key waits for its backoff.
"""

from typing import TYPE_CHECKING, Final

from berth_server.objects.heap import LazyHeap
from berth_server.queue.key import QueueKey

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey

BURST_SECONDS: Final = 2.0
"""The largest allowance."""
SHARE: Final = 0.1
"""The allowance grows by this share of the time that passes, up to BURST_SECONDS."""
_MOST_DEBT_SECONDS: Final = 3.0
"""How far the allowance can fall below zero. It then takes 30 s to recover, however long the attempt was."""


class Precedence:
    """The woken keys of each pool that have not been planned yet, and the allowance. Times are monotonic seconds."""

    __slots__ = ("_balance", "_charged_until", "_lines", "_woken")

    def __init__(self) -> None:
        self._lines: dict[PoolKey, LazyHeap[str, tuple[int, int, str]]] = {}
        """For each pool, the UIDs of its woken keys in queue order. A tree can be in several pools."""
        self._woken: dict[str, QueueKey] = {}
        self._balance = BURST_SECONDS
        """The allowance at the time `_charged_until`."""
        self._charged_until = -float("inf")

    def add(self, key: QueueKey) -> None:
        """Add a woken key, or update it."""
        self.discard(key.uid)
        self._woken[key.uid] = key
        for pool in (key.pool, *key.others):  # the members of a tree may be in further pools
            self._lines.setdefault(pool, LazyHeap()).push(key.uid, key.order)

    def discard(self, uid: str) -> None:
        """Remove a key if it is present."""
        if uid in self._woken:
            key = self._woken.pop(uid)
            for pool in {key.pool, *key.others}:
                self._lines[pool].discard(uid)
                if not self._lines[pool]:
                    del self._lines[pool]

    def uids(self) -> list[str]:
        """Return the UIDs of the woken keys."""
        return list(self._woken)

    def ahead_of(self, key: QueueKey, now: float) -> str | None:
        """Return the UID of the woken key to try in place of `key`. None if there is none, or too little allowance."""
        first = self._first(key) if self._woken else None
        if first is None or first.order >= key.order:
            return None
        needed_allowance = 0 if first.level > key.level else BURST_SECONDS / 2
        return first.uid if self.allowance(now) > needed_allowance else None

    def above(self, key: QueueKey, now: float) -> str | None:
        """Return the UID of the first woken key of a higher level than `key`. None without such a key or allowance."""
        first = self._first(key) if self._woken else None
        if first is None or first.level <= key.level:
            return None
        return first.uid if self.allowance(now) > 0 else None

    def allowance(self, now: float) -> float:
        """Return the seconds that are left to spend. The result is negative after an attempt that took longer."""
        return min(self._balance + SHARE * (now - self._charged_until), BURST_SECONDS)

    def charge(self, started: float, now: float) -> None:
        """Charge an attempt that placed nothing. Attempts overlap, so no moment is charged twice."""
        started = max(started, self._charged_until)
        # The allowance keeps growing by SHARE while the attempt runs.
        net_cost = (1 - SHARE) * (now - started)
        self._balance = max(self.allowance(started) - net_cost, -_MOST_DEBT_SECONDS)
        self._charged_until = now

    def _first(self, key: QueueKey) -> QueueKey | None:
        """Return the first woken key that shares a pool with `key`."""
        lines = filter(None, map(self._lines.get, (key.pool, *key.others)))
        head = min(filter(None, (line.head() for line in lines)), default=None)
        if head is None:
            return None
        _order, uid = head
        return self._woken[uid]
