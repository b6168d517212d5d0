"""Keeps entries in queue order while the turns of their lanes change. `queue.order` defines these words.

A lane may have 100,000 entries, but their order among themselves stays. So an `EntryHeap` compares only the first entry
of each lane, and a change of a turn moves just that entry.
"""

from collections.abc import Collection, Iterator

from berth_server.objects.heap import LazyHeap
from berth_server.queue.entry import QueueEntry
from berth_server.queue.order import Lane, Order, Shares


class EntryHeap:
    """A set of entries that knows which goes first. Each change costs amortised O(log n)."""

    __slots__ = ("_entries", "_front", "_lanes", "_outdated", "_shares", "_version")

    def __init__(self, shares: Shares) -> None:
        self._shares = shares
        self._entries: dict[str, QueueEntry] = {}
        self._lanes: dict[Lane, LazyHeap[str, tuple[int, int, str]]] = {}
        self._front: LazyHeap[Lane, Order] = LazyHeap()
        """The lanes, by the order of their first entries as of `_version`. A single lane does not need it."""
        self._version = 0
        self._outdated: dict[Lane, None] = {}
        """The lanes that may have another first entry than `_front` says."""

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[str]:
        """Yield the UIDs in arbitrary order."""
        return iter(self._entries)

    @property
    def lanes(self) -> Collection[Lane]:
        """The lanes that have entries here."""
        return self._lanes.keys()

    def push(self, entry: QueueEntry) -> Lane:
        """Add an entry that is not yet here, and return its lane."""
        self._entries[entry.uid] = entry
        lane = self._shares.lane_of(entry)
        if lane not in self._lanes:
            self._lanes[lane] = LazyHeap()
        self._lanes[lane].push(entry.uid, entry.order)
        self._outdated[lane] = None
        return lane

    def discard(self, uid: str) -> Lane:
        """Remove an entry, which must be here, and return its lane."""
        lane = self._shares.lane_of(self._entries.pop(uid))
        self._lanes[lane].discard(uid)
        self._outdated[lane] = None
        if not self._lanes[lane]:
            del self._lanes[lane], self._outdated[lane]
            self._front.discard(lane)
        return lane

    def first(self) -> QueueEntry:
        """Return the entry that goes first. The heap must not be empty."""
        if len(self._lanes) == 1:
            (lane,) = self._lanes
            return self.first_of(lane)
        self._update_front()
        return self.first_of(self._front.first())

    def first_of(self, lane: Lane) -> QueueEntry:
        """Return the first entry of one of the `lanes`."""
        return self._entries[self._lanes[lane].first()]

    def _update_front(self) -> None:
        changed = self._shares.changed_since(self._version, at_most=len(self._lanes))
        self._outdated.update(dict.fromkeys(self._lanes if changed is None else changed))
        for lane in self._outdated:
            if lane in self._lanes:
                self._front.push(lane, self._shares.order_of(self.first_of(lane)))
        self._outdated.clear()
        self._version = self._shares.version()

    def pop(self) -> QueueEntry:
        """Remove and return the first entry."""
        entry = self.first()
        self.discard(entry.uid)
        return entry

    def copy(self, shares: Shares) -> "EntryHeap":
        """Return an independent copy, whose order follows `shares`."""
        copied = EntryHeap(shares)
        copied._entries = self._entries.copy()
        copied._lanes = {lane: members.copy() for lane, members in self._lanes.items()}
        copied._outdated = dict.fromkeys(self._lanes)
        return copied
