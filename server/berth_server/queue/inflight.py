"""Logs the events that happen during scheduling attempts, so that a requeued item does not miss its wake-up.

Each attempt decides on a snapshot of the cluster. The log keeps only the events that are newer than the oldest such
snapshot, and stores equal events once. Its size is therefore bounded by the number of distinct events, and it is empty
while no attempt is in flight.
"""

from collections import OrderedDict

from berth_server.objects.candidate import PoolKey
from berth_server.objects.heap import LazyHeap
from berth_server.queue.events import ClusterEvent, Near, QueueingHint, Scope, near
from berth_server.queue.key import QueueKey


class InFlightLog:
    """The event log. A position is a sequence number of events. Only `PendingQueue` changes the log."""

    __slots__ = ("_events", "_newest", "_position", "_views")

    def __init__(self) -> None:
        self._position = 0
        self._views: LazyHeap[int, int] = LazyHeap()
        self._events: OrderedDict[ClusterEvent, int] = OrderedDict()
        """The latest position of each event, in ascending order."""
        self._newest: dict[Near, int] = {}
        """The latest position for each (type of change, kind of item, namespace)."""

    def __len__(self) -> int:
        return len(self._events)

    def look(self, attempt: int) -> None:
        """Record that an attempt starts or takes a new snapshot, and so has seen every event until now."""
        self._views.push(attempt, self._position)
        self._trim()

    def end(self, attempt: int) -> None:
        """Forget an attempt."""
        self._views.discard(attempt)
        self._trim()

    def append(self, event: ClusterEvent) -> None:
        """Keep `event` for the attempts in flight, if any."""
        if not self._views:
            return
        self._position += 1
        self._events[event] = self._position
        self._events.move_to_end(event)
        self._newest[near(event.kind, event.pool)] = self._position

    def cured(self, attempt: int, key: QueueKey, hints: frozenset[QueueingHint]) -> bool:
        """Whether an event that matches `hints` for `key` happened after the attempt's snapshot."""
        view = self._views[attempt]
        if view == self._position:
            return False
        return any(self._last(hint, key) > view for hint in hints)

    def _last(self, hint: QueueingHint, key: QueueKey) -> int:
        if key.others:
            return max(self._last_in(hint, pool) for pool in (key.pool, *key.others))
        return self._last_in(hint, key.pool)

    def _last_in(self, hint: QueueingHint, pool: PoolKey) -> int:
        if hint.scope is Scope.NAMESPACE:
            return self._newest.get(near(hint.kind, pool), 0)
        places = pool, pool._replace(name="")
        return max(self._events.get(ClusterEvent(hint.kind, place), 0) for place in places)

    def _trim(self) -> None:
        head = self._views.head()
        oldest = self._position if head is None else head[0]
        while self._events:
            event, position = next(iter(self._events.items()))
            if position > oldest:
                return
            del self._events[event]
            here = near(event.kind, event.pool)
            if self._newest[here] == position:
                del self._newest[here]
