"""Keeps entries in queue order while the ranks of their tracks change. `queue.order` defines these words.

A track may have 100,000 entries, but their order among themselves stays. So an `EntryHeap` compares only the first
entry of each track, and a change of a rank moves just that entry.
"""

from collections.abc import Collection, Iterator

from berth_server.objects.heap import LazyHeap
from berth_server.queue.entry import QueueEntry
from berth_server.queue.order import FairShareOrder, OrderKey, SubHeapKey


class EntryHeap:
    """A set of entries that knows which goes first. Each change costs amortised O(log n)."""

    __slots__ = ("_entries", "_front", "_outdated", "_shares", "_tracks", "_version")

    def __init__(self, shares: FairShareOrder) -> None:
        self._shares = shares
        self._entries: dict[str, QueueEntry] = {}
        self._tracks: dict[SubHeapKey, LazyHeap[str, tuple[int, int, str]]] = {}
        self._front: LazyHeap[SubHeapKey, OrderKey] = LazyHeap()
        """The tracks, by the order of their first entries as of `_version`. A single track does not need it."""
        self._version = 0
        self._outdated: dict[SubHeapKey, None] = {}
        """The tracks that may have another first entry than `_front` says."""

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[str]:
        """Yield the UIDs in arbitrary order."""
        return iter(self._entries)

    @property
    def tracks(self) -> Collection[SubHeapKey]:
        """The tracks that have entries here."""
        return self._tracks.keys()

    def push(self, entry: QueueEntry) -> SubHeapKey:
        """Add an entry that is not yet here, and return its track."""
        self._entries[entry.uid] = entry
        track = self._shares.sub_heap_of(entry)
        if track not in self._tracks:
            self._tracks[track] = LazyHeap()
        self._tracks[track].push(entry.uid, entry.order)
        self._outdated[track] = None
        return track

    def discard(self, uid: str) -> SubHeapKey:
        """Remove an entry, which must be here, and return its track."""
        track = self._shares.sub_heap_of(self._entries.pop(uid))
        self._tracks[track].discard(uid)
        self._outdated[track] = None
        if not self._tracks[track]:
            del self._tracks[track], self._outdated[track]
            self._front.discard(track)
        return track

    def first(self) -> QueueEntry:
        """Return the entry that goes first. The heap must not be empty."""
        if len(self._tracks) == 1:
            (track,) = self._tracks
            return self.first_of(track)
        self._update_front()
        return self.first_of(self._front.first())

    def first_of(self, track: SubHeapKey) -> QueueEntry:
        """Return the first entry of one of the `tracks`."""
        return self._entries[self._tracks[track].first()]

    def _update_front(self) -> None:
        changed = self._shares.changed_since(self._version, at_most=len(self._tracks))
        self._outdated.update(dict.fromkeys(self._tracks if changed is None else changed))
        for track in self._outdated:
            if track in self._tracks:
                self._front.push(track, self._shares.order_of(self.first_of(track)))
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
        copied._tracks = {track: members.copy() for track, members in self._tracks.items()}
        copied._outdated = dict.fromkeys(self._tracks)
        return copied
