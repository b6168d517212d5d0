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


class _PoolsOfPriority:
    """The non-empty pools of one effective priority, and the pools that remain in the current round."""

    __slots__ = ("_shares", "heaps", "rest_of_round")

    def __init__(self, shares: FairShareOrder) -> None:
        self._shares = shares
        self.heaps: dict[PoolKey, EntryHeap] = {}
        self.rest_of_round: deque[PoolKey] = deque()
        """The pools that have not been served in this round. A pool may have become empty since."""

    def push(self, entry: QueueEntry) -> None:
        if entry.pool not in self.heaps:
            self.heaps[entry.pool] = EntryHeap(self._shares)
        self.heaps[entry.pool].push(entry)

    def discard(self, entry: QueueEntry) -> None:
        heap = self.heaps[entry.pool]
        heap.discard(entry.uid)
        if not heap:
            del self.heaps[entry.pool]

    def pop(self) -> QueueEntry:
        """Remove and return the next entry. There must be one."""
        pool = self._take_next_pool()
        heap = self.heaps[pool]
        entry = heap.pop()
        if not heap:
            del self.heaps[pool]
        return entry

    def _take_next_pool(self) -> PoolKey:
        """Return the pool to serve next. If every pool has been served, start a new round."""
        while True:
            if not self.rest_of_round:
                self.rest_of_round.extend(sorted(self.heaps, key=self._order_in_round))
            pool = self.rest_of_round.popleft()
            if pool in self.heaps:
                return pool

    def copy(self, shares: FairShareOrder) -> "_PoolsOfPriority":
        copied = _PoolsOfPriority(shares)
        copied.heaps = {pool: heap.copy(shares) for pool, heap in self.heaps.items()}
        copied.rest_of_round = self.rest_of_round.copy()
        return copied

    def _order_in_round(self, pool: PoolKey) -> tuple[int, PoolKey]:
        """Return the sort key of a pool within a round: the age of its first entry."""
        return self.heaps[pool].first().sort_key_and_arrival, pool


class ActiveQueue:
    """The active sub-queue. Only `SchedulingQueue` changes it, and it holds each entry at most once."""

    __slots__ = ("_by_priority", "_priority_order", "_shares", "_size")

    def __init__(self, shares: FairShareOrder) -> None:
        self._shares = shares
        self._by_priority: dict[int, _PoolsOfPriority] = {}
        """The pools with entries, by `QueueEntry.effective_priority`."""
        self._priority_order: LazyHeap[int, int] = LazyHeap()
        """The keys of `_by_priority`, highest first."""
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[str]:
        for pools in self._by_priority.values():
            for heap in pools.heaps.values():
                yield from heap

    def push(self, entry: QueueEntry) -> None:
        """Add an entry that is not yet in the queue."""
        priority = entry.effective_priority
        pools = self._by_priority.get(priority)
        if pools is None:
            pools = self._by_priority[priority] = _PoolsOfPriority(self._shares)
            self._priority_order.push(priority, -priority)  # negated, because the heap has the smallest first
        pools.push(entry)
        self._size += 1

    def discard(self, entry: QueueEntry) -> None:
        """Remove an entry. It must be in the queue and equal to the entry that was pushed."""
        priority = entry.effective_priority
        pools = self._by_priority[priority]
        pools.discard(entry)
        self._after_removal(priority, pools)

    def pop(self) -> str | None:
        """Remove the next entry and return its UID, or None if there is none."""
        head = self._priority_order.head()
        if head is None:
            return None
        _rank, priority = head
        pools = self._by_priority[priority]
        uid = pools.pop().uid
        self._after_removal(priority, pools)
        return uid

    def in_order(self) -> Iterator[QueueEntry]:
        """Yield the entries in pop order, from a copy of the queue that is taken when iteration starts."""
        shares = self._shares.copy(pools={pool for pools in self._by_priority.values() for pool in pools.heaps})
        highest_first = sorted(self._by_priority, reverse=True)
        copies = [self._by_priority[priority].copy(shares) for priority in highest_first]
        for pools in copies:
            while pools.heaps:
                entry = pools.pop()
                shares.simulate_placement(entry)
                yield entry

    def count_of(self, pool: PoolKey) -> int:
        """Return how many entries a pool has."""
        return sum(len(pools.heaps.get(pool, ())) for pools in self._by_priority.values())

    def first_entries(self, pool: PoolKey, count: int) -> Iterator[QueueEntry]:
        """Yield a pool's first `count` entries at each priority."""
        for pools in self._by_priority.values():
            if pool in pools.heaps:
                heap = pools.heaps[pool].copy(self._shares)
                yield from (heap.pop() for _ in range(min(count, len(heap))))

    def _after_removal(self, priority: int, pools: _PoolsOfPriority) -> None:
        self._size -= 1
        if not pools.heaps:
            del self._by_priority[priority]
            self._priority_order.discard(priority)
