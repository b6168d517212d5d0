"""Keeps entries in queue order, although the order of their shares changes with every Run that starts or ends.

A share, such as a team, may have 100,000 waiting Runs, whose order among themselves stays the same. So an `EntryHeap`
has a sub-heap for each share, and compares only their first entries. When a share's use changes, just one entry moves.
"""

from collections.abc import Collection, Iterator

from berth_server.objects.heap import LazyHeap
from berth_server.queue.entry import QueueEntry
from berth_server.queue.order import FairShareOrder, OrderKey, SubHeapKey


class EntryHeap:
    """A set of entries that knows which goes first. Each change costs amortised O(log n)."""

    __slots__ = ("_entries", "_front", "_outdated", "_shares", "_sub_heaps", "_version")

    def __init__(self, shares: FairShareOrder) -> None:
        self._shares = shares
        self._entries: dict[str, QueueEntry] = {}
        self._sub_heaps: dict[SubHeapKey, LazyHeap[str, tuple[int, int, str]]] = {}
        self._front: LazyHeap[SubHeapKey, OrderKey] = LazyHeap()
        """The sub-heaps, by the order of their first entries as of `_version`. A single one does not need it."""
        self._version = 0
        self._outdated: dict[SubHeapKey, None] = {}
        """The sub-heaps that may have another first entry than `_front` says."""

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[str]:
        """Yield the UIDs in arbitrary order."""
        return iter(self._entries)

    @property
    def entries(self) -> Collection[QueueEntry]:
        """The entries, in arbitrary order."""
        return self._entries.values()

    @property
    def sub_heaps(self) -> Collection[SubHeapKey]:
        """The sub-heaps that have entries here."""
        return self._sub_heaps.keys()

    def push(self, entry: QueueEntry) -> SubHeapKey:
        """Add an entry that is not yet here, and return the key of its sub-heap."""
        self._entries[entry.uid] = entry
        sub_heap = self._shares.sub_heap_of(entry)
        if sub_heap not in self._sub_heaps:
            self._sub_heaps[sub_heap] = LazyHeap()
        self._sub_heaps[sub_heap].push(entry.uid, entry.order)
        self._outdated[sub_heap] = None
        return sub_heap

    def discard(self, uid: str) -> SubHeapKey:
        """Remove an entry, which must be here, and return the key of its sub-heap."""
        sub_heap = self._shares.sub_heap_of(self._entries.pop(uid))
        self._sub_heaps[sub_heap].discard(uid)
        self._outdated[sub_heap] = None
        if not self._sub_heaps[sub_heap]:
            del self._sub_heaps[sub_heap], self._outdated[sub_heap]
            self._front.discard(sub_heap)
        return sub_heap

    def first(self) -> QueueEntry:
        """Return the entry that goes first. The heap must not be empty."""
        if len(self._sub_heaps) == 1:
            (sub_heap,) = self._sub_heaps
            return self.first_of(sub_heap)
        self._update_front()
        return self.first_of(self._front.first())

    def first_of(self, sub_heap: SubHeapKey) -> QueueEntry:
        """Return the first entry of one of the `sub_heaps`."""
        return self._entries[self._sub_heaps[sub_heap].first()]

    def _update_front(self) -> None:
        changed = self._shares.changed_since(self._version, at_most=len(self._sub_heaps))
        self._outdated.update(dict.fromkeys(self._sub_heaps if changed is None else changed))
        for sub_heap in self._outdated:
            if sub_heap in self._sub_heaps:
                self._front.push(sub_heap, self._shares.order_of(self.first_of(sub_heap)))
        self._outdated.clear()
        self._version = self._shares.version()

    def pop(self) -> QueueEntry:
        """Remove and return the first entry."""
        entry = self.first()
        self.discard(entry.uid)
        return entry

    def copy(self, shares: FairShareOrder) -> "EntryHeap":
        """Return an independent copy, whose order follows `shares`."""
        copied = EntryHeap(shares)
        copied._entries = self._entries.copy()
        copied._sub_heaps = {sub_heap: members.copy() for sub_heap, members in self._sub_heaps.items()}
        copied._outdated = dict.fromkeys(self._sub_heaps)
        return copied
