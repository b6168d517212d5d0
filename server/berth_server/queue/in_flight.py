"""Remembers the cluster events that an entry misses while it is being tried."""

from collections import OrderedDict, deque
from itertools import islice
from typing import TYPE_CHECKING, Final

from berth_server.objects.candidate import PoolKey
from berth_server.objects.heap import LazyHeap
from berth_server.queue.entry import QueueEntry
from berth_server.queue.events import (
    ANYWHERE,
    ClusterEvent,
    EventIndexKey,
    EventLocation,
    QueueingHint,
    Scope,
    index_key,
)

if TYPE_CHECKING:
    from berth_server.objects.changes import ChangeKind

_NEVER: Final = 0
"""The position of an event that is not in the log. The first event has position 1."""
_MOST_LOCATIONS: Final = 256


class InFlightEvents:
    """Logs the events that happen during scheduling attempts, so that a requeued item does not miss its wake-up.

    For example, a Plan finds no Node for a Pod, and another Pod ends before the driver calls Done. That event cannot
    wake the first Pod, which is not yet among the waiting entries. So `SchedulingQueue.done` asks this log what the
    attempt has missed.

    Each attempt decides on a snapshot of the cluster. The log keeps only the events that are newer than the oldest such
    snapshot, and stores equal events once. Its size is therefore bounded by the number of distinct events, and it is
    empty while no attempt is in flight.

    A position is a sequence number of events. Only `SchedulingQueue` changes the log.
    """

    __slots__ = ("_events", "_locations", "_newest", "_position", "_snapshots")

    def __init__(self) -> None:
        self._position = 0
        self._snapshots: LazyHeap[int, int] = LazyHeap()
        """For each attempt in flight, the position at which it took its snapshot. The oldest is first."""
        self._events: OrderedDict[ClusterEvent, int] = OrderedDict()
        """The latest position of each event, in ascending order."""
        self._newest: dict[EventIndexKey, int] = {}
        """The latest position for each (type of change, kind of item, namespace)."""
        self._locations: deque[tuple[ChangeKind, EventLocation]] = deque(maxlen=_MOST_LOCATIONS)
        """The type and the location of the latest events, the newest first."""

    def __len__(self) -> int:
        return len(self._events)

    def mark_snapshot(self, attempt: int) -> None:
        """Record that an attempt starts or takes a new snapshot, and so has seen every event until now."""
        self._snapshots.push(attempt, self._position)
        self._trim()

    def end(self, attempt: int) -> None:
        """Forget an attempt."""
        self._snapshots.discard(attempt)
        self._trim()

    def append(self, event: ClusterEvent, location: EventLocation = ANYWHERE) -> None:
        """Keep `event` for the attempts in flight, if any."""
        if not self._snapshots:
            return
        self._position += 1
        self._events[event] = self._position
        self._events.move_to_end(event)
        self._newest[index_key(event.change, event.pool)] = self._position
        self._locations.appendleft((event.change, location))

    def missed_locations(self, attempt: int, hints: frozenset[QueueingHint]) -> list[EventLocation]:
        """Return where changes of the hints' types have happened after the attempt's snapshot."""
        missed_count = self._position - self._snapshots[attempt]
        if missed_count > len(self._locations):
            return [ANYWHERE]
        changes = {hint.change for hint in hints}
        return [location for change, location in islice(self._locations, missed_count) if change in changes]

    def has_missed_event(self, attempt: int, entry: QueueEntry, hints: frozenset[QueueingHint]) -> bool:
        """Whether an event that matches `hints` for `entry` happened after the attempt's snapshot."""
        snapshot = self._snapshots[attempt]
        if snapshot == self._position:
            return False
        return any(self._last_match(hint, entry) > snapshot for hint in hints)

    def _last_match(self, hint: QueueingHint, entry: QueueEntry) -> int:
        """Return the position of the latest event that matches `hint` in any pool of `entry`."""
        if not entry.others:
            return self._last_match_in(hint, entry.pool)
        return max(self._last_match_in(hint, pool) for pool in entry.all_pools)

    def _last_match_in(self, hint: QueueingHint, pool: PoolKey) -> int:
        if hint.scope is Scope.NAMESPACE:
            return self._newest.get(index_key(hint.change, pool), _NEVER)
        in_this_pool = ClusterEvent(hint.change, pool)
        in_all_pools = ClusterEvent(hint.change, pool._replace(name=""))  # no name means every pool of the namespace
        return max(self._events.get(in_this_pool, _NEVER), self._events.get(in_all_pools, _NEVER))

    def _trim(self) -> None:
        """Drop the events that every attempt in flight has already seen."""
        seen_by_all = self._snapshots.first_rank(default=self._position)  # all, if no attempt is in flight
        if seen_by_all == self._position:
            self._locations.clear()
        while self._events:
            event, position = next(iter(self._events.items()))
            if position > seen_by_all:
                return
            del self._events[event]
            indexed_as = index_key(event.change, event.pool)
            if self._newest[indexed_as] == position:
                del self._newest[indexed_as]
