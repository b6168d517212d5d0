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


class LazyHeap(Generic[KeyT, RankT]):
    """Keys in ascending order of rank, with ties broken by key. Keys are unique. Changes cost amortised O(log n)."""

    __slots__ = ("_heap", "_orders")

    def __init__(self) -> None:
        self._heap: list[tuple[RankT, KeyT]] = []
        self._orders: dict[KeyT, RankT] = {}

    def __len__(self) -> int:
        return len(self._orders)

    def __contains__(self, key: object) -> bool:
        return key in self._orders

    def __iter__(self) -> Iterator[KeyT]:
        """Yield the keys in arbitrary order."""
        return iter(self._orders)

    def __getitem__(self, key: KeyT) -> RankT:
        return self._orders[key]

    def push(self, key: KeyT, order: RankT) -> None:
        """Insert `key` with rank `order`, or update its rank."""
        self._orders[key] = order
        heappush(self._heap, (order, key))
        self._compact()

    def discard(self, key: KeyT) -> None:
        """Remove `key` if it is present."""
        if self._orders.pop(key, None) is not None:
            self._compact()

    def head(self) -> tuple[RankT, KeyT] | None:
        """Return the first (rank, key) without removing it, or None if the heap is empty."""
        heap = self._heap
        orders = self._orders
        while heap:
            order, key = first = heap[0]
            # A key that was removed and pushed again with the same rank has two entries. Either one is valid.
            if orders.get(key) == order:
                return first
            heappop(heap)
        return None

    def pop(self) -> KeyT | None:
        """Remove and return the first key, or None if the heap is empty."""
        first = self.head()
        if first is None:
            return None
        heappop(self._heap)
        del self._orders[first[1]]
        return first[1]

    def copy(self) -> "LazyHeap[KeyT, RankT]":
        """Return an independent copy."""
        twin = LazyHeap[KeyT, RankT]()
        twin._orders = self._orders.copy()
        twin._heap = self._heap.copy()
        return twin

    def _compact(self) -> None:
        if len(self._heap) > 2 * len(self._orders) + _SLACK:
            self._rebuild()

    def _rebuild(self) -> None:
        self._heap = [(order, key) for key, order in self._orders.items()]
        heapify(self._heap)
