"""Keeps entries in queue order, which changes with the slots that their shares use.

The higher level goes first, then the share that uses fewer slots of its pool, and then the senior entry. For example,
team a uses 30 slots and team b 10. Each Run of team b then goes first, until both use 20.

A share's use changes with every start and end, and the share may have 100,000 entries. But their order among themselves
stays. So an `EntryHeap` compares only the first entry of each share, and a change moves just that entry.
"""

from collections.abc import Iterator

from berth_server.objects.candidate import PoolKey
from berth_server.objects.heap import LazyHeap
from berth_server.queue.entry import QueueEntry

Order = tuple[int, int, int, str]
"""(the negated level, the slots that the share uses, the seniority, the UID). Smaller goes first."""
_ShareKey = tuple[PoolKey, str]


class EntryHeap:
    """A set of entries that knows which goes first. Each change costs amortised O(log n)."""

    __slots__ = ("_by_share", "_entries", "_first_of_share", "_front", "_outdated", "_shares")

    def __init__(self, shares: "Shares") -> None:
        self._shares = shares
        self._entries: dict[str, QueueEntry] = {}
        self._front: LazyHeap[str, Order] = LazyHeap()
        """The entries without a share, and the first entry of each share."""
        self._by_share: dict[_ShareKey, LazyHeap[str, tuple[int, int, str]]] = {}
        self._first_of_share: dict[_ShareKey, str] = {}
        self._outdated: dict[_ShareKey, None] = {}
        """The shares that have no entry in `_front` now. `first` puts them back."""

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[str]:
        """Yield the UIDs in arbitrary order."""
        return iter(self._entries)

    @property
    def has_several_shares(self) -> bool:
        """Whether the order can change while no entry does."""
        return len(self._by_share) > 1

    def push(self, entry: QueueEntry) -> None:
        """Add an entry that is not yet here."""
        self._entries[entry.uid] = entry
        if entry.share is None:
            self._front.push(entry.uid, self._shares.order_of(entry))
            return
        key = entry.pool, entry.share
        if key not in self._by_share:
            self._by_share[key] = LazyHeap()
            self._shares.subscribe(key, self)
        self._by_share[key].push(entry.uid, entry.order)
        self.outdate(key)

    def discard(self, uid: str) -> None:
        """Remove an entry, which must be here."""
        entry = self._entries.pop(uid)
        if entry.share is None:
            self._front.discard(uid)
            return
        key = entry.pool, entry.share
        self._by_share[key].discard(uid)
        self.outdate(key)
        if not self._by_share[key]:
            del self._by_share[key], self._outdated[key]
            self._shares.unsubscribe(key, self)

    def first(self) -> QueueEntry:
        """Return the entry that goes first. The heap must not be empty."""
        while self._outdated:
            key, _ = self._outdated.popitem()
            uid = self._by_share[key].first()
            self._first_of_share[key] = uid
            self._front.push(uid, self._shares.order_of(self._entries[uid]))
        return self._entries[self._front.first()]

    def pop(self) -> QueueEntry:
        """Remove and return the first entry."""
        entry = self.first()
        self.discard(entry.uid)
        return entry

    def outdate(self, key: _ShareKey) -> None:
        """Note that a share has another use, or may have another first entry."""
        if key in self._first_of_share:
            self._front.discard(self._first_of_share.pop(key))
        self._outdated[key] = None

    def copy(self, shares: "Shares") -> "EntryHeap":
        """Return an independent copy, whose order follows `shares`."""
        copied = EntryHeap(shares)
        copied._entries = self._entries.copy()
        copied._front = self._front.copy()
        copied._first_of_share = self._first_of_share.copy()
        for key, members in self._by_share.items():
            copied._by_share[key] = members.copy()
            copied.outdate(key)
            shares.subscribe(key, copied)
        return copied


class Shares:
    """Counts the slots that each share uses, and tells the heaps that have its entries of each change."""

    __slots__ = ("_heaps", "_slots")

    def __init__(self) -> None:
        self._slots: dict[_ShareKey, int] = {}
        self._heaps: dict[PoolKey, dict[str, set[EntryHeap]]] = {}

    def order_of(self, entry: QueueEntry) -> Order:
        """Return the entry's sort key as of now."""
        return -entry.level, self.slots_of(entry), entry.seniority, entry.uid

    def slots_of(self, entry: QueueEntry) -> int:
        """Return how many slots the entry's share uses, or 0 if the entry has no share."""
        return 0 if entry.share is None else self._slots.get((entry.pool, entry.share), 0)

    def add(self, pool: PoolKey, share: str | None, slots: int) -> None:
        """Count more slots for a share, or fewer if `slots` is negative. Without a share, do nothing."""
        if share is None:
            return
        key = pool, share
        total = self._slots.pop(key, 0) + slots
        if total:
            self._slots[key] = total
        for heap in self._heaps.get(pool, {}).get(share, ()):
            heap.outdate(key)

    def has_competitor(self, entry: QueueEntry) -> bool:
        """Whether an entry of another share waits for the same pool."""
        return entry.share is not None and any(share != entry.share for share in self._heaps.get(entry.pool, ()))

    def copy(self) -> "Shares":
        """Return the counts without their heaps, so that a listing can play the coming placements."""
        copied = Shares()
        copied._slots = self._slots.copy()
        return copied

    def subscribe(self, key: _ShareKey, heap: EntryHeap) -> None:
        """Note that a heap has entries of a share."""
        pool, share = key
        self._heaps.setdefault(pool, {}).setdefault(share, set()).add(heap)

    def unsubscribe(self, key: _ShareKey, heap: EntryHeap) -> None:
        """Note that a heap has lost its last entry of a share."""
        pool, share = key
        heaps_by_share = self._heaps[pool]
        heaps_by_share[share].remove(heap)
        if not heaps_by_share[share]:
            del heaps_by_share[share]
        if not heaps_by_share:
            del self._heaps[pool]
