"""The entries that can be tried now: highest priority first, and round-robin among the pools of one priority.

An entry is a Pod, a Run or a tree of groups. Its pool is the set of Nodes or Runtime Pods that it can be
placed on.

Without round-robin, a namespace with 100,000 items would starve the others. Each round pops one entry from every pool
that had entries when the round began, starting with the pool that has the oldest entry. A pool that gets entries later
waits for the next round.
"""

from collections import deque
from collections.abc import Iterator

from berth_server.objects.candidate import PoolKey
from berth_server.objects.heap import LazyHeap
from berth_server.queue.entry import QueueEntry
from berth_server.queue.heap import EntryHeap
from berth_server.queue.order import FairShareOrder


class _Level:
    """The non-empty pools of one priority level, and the pools that remain in the current round."""

    __slots__ = ("_shares", "pools", "rest_of_round")

    def __init__(self, shares: FairShareOrder) -> None:
        self._shares = shares
        self.pools: dict[PoolKey, EntryHeap] = {}
        self.rest_of_round: deque[PoolKey] = deque()
        """The pools that have not been served in this round. A pool may have become empty since."""

    def push(self, entry: QueueEntry) -> None:
        if entry.pool not in self.pools:
            self.pools[entry.pool] = EntryHeap(self._shares)
        self.pools[entry.pool].push(entry)

    def discard(self, entry: QueueEntry) -> None:
        heap = self.pools[entry.pool]
        heap.discard(entry.uid)
        if not heap:
            del self.pools[entry.pool]

    def pop(self) -> QueueEntry:
        """Remove and return the next entry. The level must have an entry."""
        pool = self._take_next_pool()
        heap = self.pools[pool]
        entry = heap.pop()
        if not heap:
            del self.pools[pool]
        return entry

    def _take_next_pool(self) -> PoolKey:
        """Return the pool to serve next. If every pool has been served, start a new round."""
        while True:
            if not self.rest_of_round:
                self.rest_of_round.extend(sorted(self.pools, key=self._order_in_round))
            pool = self.rest_of_round.popleft()
            if pool in self.pools:
                return pool

    def copy(self, shares: FairShareOrder) -> "_Level":
        copied = _Level(shares)
        copied.pools = {pool: heap.copy(shares) for pool, heap in self.pools.items()}
        copied.rest_of_round = self.rest_of_round.copy()
        return copied

    def _order_in_round(self, pool: PoolKey) -> tuple[int, PoolKey]:
        """Return the sort key of a pool within a round: the seniority of its first entry."""
        return self.pools[pool].first().seniority, pool


class ActiveQueue:
    """The active sub-queue. Only `SchedulingQueue` changes it, and it holds each entry at most once."""

    __slots__ = ("_level_numbers", "_levels", "_shares", "_size")

    def __init__(self, shares: FairShareOrder) -> None:
        self._shares = shares
        self._levels: dict[int, _Level] = {}
        """The non-empty levels, by `QueueEntry.level`."""
        self._level_numbers: LazyHeap[int, int] = LazyHeap()
        """The entries of `_levels`, highest first."""
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[str]:
        for level in self._levels.values():
            for heap in level.pools.values():
                yield from heap

    def push(self, entry: QueueEntry) -> None:
        """Add an entry that is not yet in the queue."""
        number = entry.level
        level = self._levels.get(number)
        if level is None:
            level = self._levels[number] = _Level(self._shares)
            self._level_numbers.push(number, -number)  # negated, because the heap has the smallest rank first
        level.push(entry)
        self._size += 1

    def discard(self, entry: QueueEntry) -> None:
        """Remove an entry. It must be in the queue and equal to the entry that was pushed."""
        number = entry.level
        level = self._levels[number]
        level.discard(entry)
        self._after_removal(number, level)

    def pop(self) -> str | None:
        """Remove the next entry and return its UID, or None if there is none."""
        head = self._level_numbers.head()
        if head is None:
            return None
        _rank, number = head
        level = self._levels[number]
        uid = level.pop().uid
        self._after_removal(number, level)
        return uid

    def in_order(self) -> Iterator[str]:
        """Yield the UIDs in pop order, from a copy of the queue that is taken when iteration starts."""
        shares = self._shares.copy()
        highest_first = sorted(self._levels, reverse=True)
        copies = [self._levels[number].copy(shares) for number in highest_first]
        for level in copies:
            while level.pools:
                entry = level.pop()
                shares.play(entry)
                yield entry.uid

    def first_entries(self, pool: PoolKey, count: int) -> Iterator[QueueEntry]:
        """Yield a pool's first `count` entries at each level."""
        for level in self._levels.values():
            if pool in level.pools:
                heap = level.pools[pool].copy(self._shares)
                yield from (heap.pop() for _ in range(min(count, len(heap))))

    def _after_removal(self, number: int, level: _Level) -> None:
        self._size -= 1
        if not level.pools:
            del self._levels[number]
            self._level_numbers.discard(number)
