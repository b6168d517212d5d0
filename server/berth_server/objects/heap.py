"""A min-heap with lazy deletion: a removed key leaves a stale entry in the heap.

The heap is rebuilt when stale entries outnumber live ones, so memory stays bounded when a key is pushed and removed
again and again.
"""

from collections.abc import Hashable, Iterator
from heapq import heapify, heappop, heappush
from typing import Any, Generic, TypeVar

KeyT = TypeVar("KeyT", bound=Hashable)
RankT = TypeVar("RankT", bound=Any)
_SLACK = 64
"""The stale entries that are always tolerated, so that a small heap is not rebuilt at every change."""


class LazyHeap(Generic[KeyT, RankT]):
    """Keys in ascending order of rank, with ties broken by key. Keys are unique. Changes cost amortised O(log n)."""

    __slots__ = ("_heap", "_ranks")

    def __init__(self) -> None:
        self._heap: list[tuple[RankT, KeyT]] = []
        """(rank, key) entries. An entry is stale unless `_ranks` has that rank for its key."""
        self._ranks: dict[KeyT, RankT] = {}
        """The current rank of each key that is present."""

    def __len__(self) -> int:
        return len(self._ranks)

    def __contains__(self, key: object) -> bool:
        return key in self._ranks

    def __iter__(self) -> Iterator[KeyT]:
        """Yield the keys in arbitrary order."""
        return iter(self._ranks)

    def __getitem__(self, key: KeyT) -> RankT:
        return self._ranks[key]

    def push(self, key: KeyT, rank: RankT) -> None:
        """Insert `key` with this rank, or update its rank."""
        self._ranks[key] = rank
        heappush(self._heap, (rank, key))
        self._compact()

    def discard(self, key: KeyT) -> None:
        """Remove `key` if it is present."""
        if self._ranks.pop(key, None) is not None:
            self._compact()

    def head(self) -> tuple[RankT, KeyT] | None:
        """Return the first (rank, key) without removing it, or None if the heap is empty."""
        heap = self._heap
        ranks = self._ranks
        while heap:
            first = heap[0]
            rank, key = first
            # A key that was removed and pushed again with the same rank has two entries. Either one is valid.
            if ranks.get(key) == rank:
                return first
            heappop(heap)
        return None

    def first_rank(self, default: RankT) -> RankT:
        """Return the lowest rank, or `default` if the heap is empty."""
        head = self.head()
        if head is None:
            return default
        rank, _key = head
        return rank

    def first(self) -> KeyT:
        """Return the first key without removing it. The heap must not be empty."""
        head = self.head()
        assert head is not None
        _rank, key = head
        return key

    def pop(self) -> KeyT | None:
        """Remove and return the first key, or None if the heap is empty."""
        first = self.head()
        if first is None:
            return None
        heappop(self._heap)
        _, key = first
        del self._ranks[key]
        return key

    def copy(self) -> "LazyHeap[KeyT, RankT]":
        """Return an independent copy."""
        twin = LazyHeap[KeyT, RankT]()
        twin._ranks = self._ranks.copy()
        twin._heap = self._heap.copy()
        return twin

    def _compact(self) -> None:
        if len(self._heap) > 2 * len(self._ranks) + _SLACK:
            self._rebuild()

    def _rebuild(self) -> None:
        self._heap = [(rank, key) for key, rank in self._ranks.items()]
        heapify(self._heap)
