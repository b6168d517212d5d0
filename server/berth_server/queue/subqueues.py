"""The sub-queues, one for each `KeyState`. This module moves keys; `PendingQueue` decides where they go.

A key is a Pod, a Run or a tree of groups, and an `Entry` is the queue's record of one key. Unschedulable keys with
equal filter inputs wait together as a class.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from heapq import heapify, heappop
from itertools import chain
from math import inf
from typing import TYPE_CHECKING, Any

from berth_server.objects.clock import ScheduleWakeup
from berth_server.objects.heap import LazyHeap
from berth_server.queue.active import ActiveQueue
from berth_server.queue.entry import Entry
from berth_server.queue.inflight import InFlightLog
from berth_server.queue.key import KeyState, PendingRow
from berth_server.queue.precedence import Precedence
from berth_server.queue.unschedulable import UnschedulablePool
from berth_server.queue.wait import IMMEDIATE, Wait, WaitReason

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey

_Timers = LazyHeap[str, tuple[float, int, int, str]]
"""The UIDs of keys, ordered by the end of the timer, then by queue order. See `Entry.order`."""
_WOKEN = (KeyState.ACTIVE, KeyState.BACKOFF)
"""The states of a key that needs no further event to be tried."""
_ROWS_AFTER_ACTIVE = (
    KeyState.IN_FLIGHT,
    KeyState.BACKOFF,
    KeyState.RETRY_DELAY,
    KeyState.UNSCHEDULABLE,
)


class SubQueues:
    """Holds every entry in exactly one container, chosen by its state. Only `PendingQueue` changes it.

    An entry's position depends on its key, hints and times. Change these fields only while the entry is in flight or in
    no container, or just before `leave`.
    """

    __slots__ = (
        "_active",
        "_backoff",
        "_full_backoff",
        "_last_attempt",
        "_notify",
        "_retry_delay",
        "_schedule_wakeup",
        "decided",
        "entries",
        "in_flight",
        "log",
        "precedence",
        "waiting",
    )

    def __init__(self, schedule_wakeup: ScheduleWakeup, notify: Callable[[], None]) -> None:
        """`schedule_wakeup` is called with the end of each timer, and `notify` when a key enters ACTIVE or BACKOFF."""
        self._notify = notify
        self._schedule_wakeup = schedule_wakeup
        self._last_attempt = 0
        self.precedence = Precedence()
        """The keys that were rejected and have been woken since. They go before later keys, even during a backoff."""
        self.entries: dict[str, Entry] = {}
        """All entries, by the UID of their key."""
        self._backoff: _Timers = LazyHeap()
        """The backoffs that end early when no key is active."""
        self._full_backoff: _Timers = LazyHeap()
        """The backoffs that do not: those of groups, of preemptors, and after an error."""
        self._retry_delay: _Timers = LazyHeap()
        self._active = ActiveQueue()
        self.waiting = UnschedulablePool()
        self.in_flight: dict[int, Entry] = {}
        """By the ID of the attempt."""
        self.decided: dict[int, Wait] = {}
        """The attempts that have placed nothing and lack only their Done, with the wait that Done will begin."""
        self.log = InFlightLog()

    def enter(self, entry: Entry, state: KeyState) -> None:
        """Add an entry to the container for `state`. It must not be in any container."""
        entry.state = state
        key = entry.key
        if state is KeyState.UNSCHEDULABLE:
            entry.has_waited = True
            self.precedence.discard(key.uid)
        elif entry.has_waited and not entry.errors and state in _WOKEN:
            # The key is woken after a rejection, and is not backing off after an error.
            # A preemptor already has a candidate held for it, so it needs to go only before lower priorities.
            self.precedence.add(key.last_of_level() if entry.is_preempting else key)
        if state in _WOKEN:
            self._notify()
        match state:
            case KeyState.ACTIVE:
                self._active.push(key)
            case KeyState.BACKOFF:
                is_full = entry.errors or key.is_group or entry.is_preempting
                (self._full_backoff if is_full else self._backoff).push(key.uid, entry.order)
                self._schedule_wakeup(entry.backoff_until)
            case KeyState.RETRY_DELAY:
                self._retry_delay.push(key.uid, entry.order)
                delay_ends, *_queue_order = entry.order
                self._schedule_wakeup(delay_ends)
            case KeyState.UNSCHEDULABLE:
                # The members of a class can trade backoffs; see `ClassProbe._trade_backoff`. Groups cost more to try,
                # so they offer none, and the first group of a class waits for its own backoff.
                self.waiting.add(key, entry.class_id, inf if key.is_group else entry.backoff_until)
            case KeyState.IN_FLIGHT:
                self._last_attempt += 1
                entry.attempt = self._last_attempt
                self.in_flight[entry.attempt] = entry
                self.log.look(entry.attempt)  # from now on, events are logged for this attempt

    def leave(self, entry: Entry) -> None:
        """Remove an entry from its container, leaving `entry.state` unchanged."""
        self.precedence.discard(entry.key.uid)
        self._remove_from_container(entry)

    def _remove_from_container(self, entry: Entry) -> None:
        uid = entry.key.uid
        match entry.state:
            case KeyState.ACTIVE:
                self._active.discard(entry.key)
            case KeyState.BACKOFF:
                self._backoff.discard(uid)
                self._full_backoff.discard(uid)
            case KeyState.RETRY_DELAY:
                self._retry_delay.discard(uid)
            case KeyState.UNSCHEDULABLE:
                self.waiting.discard(uid)
            case KeyState.IN_FLIGHT:
                del self.in_flight[entry.attempt]
                self.decided.pop(entry.attempt, None)
                self.log.end(entry.attempt)

    def take_next(self, now: float) -> Entry | None:
        """Remove and return the next active entry or, if there is none, the entry whose backoff ends first.

        Groups, preemptors and keys that back off after an error are not taken early just because no key is
        active. But a woken key is taken in place of a later key of its pool; see `Precedence`.
        """
        uid = self._active.pop() if self._active else self._backoff.pop()
        return None if uid is None else self._entry_or_predecessor(self.entries[uid], now)

    def _entry_or_predecessor(self, entry: Entry, now: float) -> Entry:
        """Return `entry`, which was just taken, or put it back and return the key in backoff that goes before it."""
        uid = self.precedence.ahead_of(entry.key, now)
        first = entry if uid is None else self.entries[uid]
        entry.is_early = False
        if first is entry or first.state is not KeyState.BACKOFF:
            return entry
        self.enter(entry, entry.state)
        self._remove_from_container(first)
        first.is_early = True
        return first

    def end_timers(self, now: float) -> None:
        """Activate the keys whose backoff or retry delay has ended."""
        for timers in (self._backoff, self._full_backoff, self._retry_delay):
            while _due(timers) <= now:
                uid = timers.pop()
                assert uid is not None
                self.enter(self.entries[uid], KeyState.ACTIVE)

    def has_next(self, now: float) -> bool:
        """Whether `take_next` would find something once the timers due at `now` have ended."""
        if self._active or self._backoff:
            return True
        return min(_due(self._full_backoff), _due(self._retry_delay)) <= now

    def next_due(self) -> float:
        """Return when the next backoff or retry delay ends, or infinity if there is none."""
        return min(_due(self._backoff), _due(self._full_backoff), _due(self._retry_delay))

    def wait_of(self, entry: Entry) -> Wait | None:
        """Return why an entry waits, or None if it is active or in flight."""
        if entry.state in (KeyState.ACTIVE, KeyState.IN_FLIGHT):
            return None
        key_class = self.waiting.class_of(entry.key.uid)
        wait = entry.wait if key_class is None else key_class.wait
        # These reasons, such as a conflict, make no key wait. A key that was never tried has one as a placeholder.
        return None if wait.reason in IMMEDIATE else wait

    def waiting_by_reason(self) -> Counter[WaitReason]:
        """Count the waiting entries. A class costs the same whatever its size."""
        timed = chain(self._backoff, self._full_backoff, self._retry_delay)
        counts = Counter(self.entries[uid].wait.reason for uid in timed)
        for key_class in self.waiting.classes():
            counts[key_class.wait.reason] += len(key_class.line)
        return counts

    def row(self, entry: Entry, position: int, pool_position: int) -> PendingRow:
        """Return the listing row of an entry. A key that waits with a class shows the class's reasons and message."""
        wait = self.wait_of(entry)
        last = wait or entry.wait
        return PendingRow(
            key=entry.key,
            state=entry.state,
            position=position,
            pool_position=pool_position,
            attempts=entry.attempts,
            errors=entry.errors,
            reasons=last.reasons,
            message=last.message,
            not_before=entry.not_before,
            wait_reason=None if wait is None else wait.reason,
            wait_until=None if wait is None else entry.not_before or wait.until,
        )

    def listed(self, must_pause: Callable[[], bool]) -> Iterator[tuple[Entry, int, int] | None]:
        """Yield (entry, position in its state, position in its pool) for every entry, starting with the next to pop.

        A None is yielded whenever `must_pause()`, so that the caller can yield to the event loop. An entry that changes
        meanwhile may appear in its old or its new state. A full listing costs O(n log n); stopping early costs less.
        """
        others = [entry for entry in self.entries.values() if entry.state is not KeyState.ACTIVE]
        in_pool: Counter[PoolKey] = Counter()
        for position, uid in enumerate(self._active.in_order(), 1):
            entry = self.entries.get(uid)
            if entry is not None:
                in_pool[entry.key.pool] += 1
                yield entry, position, in_pool[entry.key.pool]
            if must_pause():
                yield None
        # A heap for each state, so that a caller who stops early does not pay for a full sort. `number` breaks ties.
        by_state: dict[KeyState, list[tuple[Any, int, Entry]]] = {state: [] for state in _ROWS_AFTER_ACTIVE}
        for number, entry in enumerate(others, 1):
            if entry.state in by_state:
                by_state[entry.state].append((entry.order, number, entry))
            if must_pause():
                yield None
        for heap in by_state.values():
            heapify(heap)
            in_pool.clear()
            for position in range(1, len(heap) + 1):
                _, _, entry = heappop(heap)
                in_pool[entry.key.pool] += 1
                yield entry, position, in_pool[entry.key.pool]
                if must_pause():
                    yield None

    def counts(self) -> dict[KeyState, int]:
        """Return how many entries are in each state."""
        return {
            KeyState.ACTIVE: len(self._active),
            KeyState.BACKOFF: len(self._backoff) + len(self._full_backoff),
            KeyState.UNSCHEDULABLE: len(self.waiting),
            KeyState.IN_FLIGHT: len(self.in_flight),
            KeyState.RETRY_DELAY: len(self._retry_delay),
        }


def _due(timers: _Timers) -> float:
    """Return when the first of the timers ends, or infinity if there is none."""
    head = timers.head()
    if head is None:
        return inf
    (timer_ends, _level, _turn, _tie_breaker), _uid = head
    return timer_ends
