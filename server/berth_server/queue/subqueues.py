"""The sub-queues, one for each `KeyState`. This module moves keys; `PendingQueue` decides where they go.

A key is a Pod, a Run or a tree of groups, and an `Entry` is the queue's record of one key. Unschedulable keys with
equal filter inputs wait together as a class.

Two structures lie across the sub-queues, and each move keeps them up to date:

- `precedence` has the keys that were unschedulable once, and need no further event to be tried. A key is added as it
  becomes active or backs off, except after an error, and stays until it is planned or waits again.
- `log` collects the cluster events for each key in flight.

To move a key, call `leave` and then `enter`. `take_next` takes the place of `leave` for the key that it returns.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from itertools import chain
from math import inf

from berth_server.objects.clock import ScheduleWakeup
from berth_server.objects.heap import LazyHeap
from berth_server.queue.active import ActiveQueue
from berth_server.queue.entry import Entry
from berth_server.queue.inflight import InFlightLog
from berth_server.queue.key import KeyState
from berth_server.queue.precedence import Precedence
from berth_server.queue.unschedulable import UnschedulablePool
from berth_server.queue.wait import IMMEDIATE, Wait, WaitReason

_Timers = LazyHeap[str, tuple[float, int, int, str]]
"""The UIDs of keys, ordered by the end of the timer, then by queue order. See `Entry.order`."""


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
        "entries",
        "in_flight",
        "log",
        "precedence",
        "waiting",
        "waits_before_done",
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
        """The unschedulable keys, in their classes."""
        self.in_flight: dict[int, Entry] = {}
        """The entries that are being tried, by the ID of the attempt."""
        self.waits_before_done: dict[int, Wait] = {}
        """The attempts that have placed nothing and lack only their Done, with the wait that Done will begin."""
        self.log = InFlightLog()
        """The cluster events that have happened during the attempts in flight."""

    def enter(self, entry: Entry, state: KeyState) -> None:
        """Add an entry to the container for `state`. It must not be in any container."""
        entry.state = state
        match state:
            case KeyState.ACTIVE:
                self._note_ready(entry)
                self._active.push(entry.key)
            case KeyState.BACKOFF:
                self._note_ready(entry)
                self._enter_backoff(entry)
            case KeyState.RETRY_DELAY:
                self._enter_retry_delay(entry)
            case KeyState.UNSCHEDULABLE:
                self._enter_unschedulable(entry)
            case KeyState.IN_FLIGHT:
                self._enter_in_flight(entry)

    def _note_ready(self, entry: Entry) -> None:
        """Call `notify` for a key that needs no further event to be tried, and give it precedence if it was woken."""
        is_woken_after_rejection = entry.was_ever_unschedulable and not entry.errors
        if is_woken_after_rejection:
            # A preemptor already has a candidate kept for it, so it needs to go only before lower priorities.
            self.precedence.add(entry.key.last_of_level() if entry.is_preempting else entry.key)
        self._notify()

    def _enter_backoff(self, entry: Entry) -> None:
        must_wait_in_full = entry.errors or entry.key.is_group or entry.is_preempting
        timers = self._full_backoff if must_wait_in_full else self._backoff
        timers.push(entry.key.uid, entry.order)
        self._schedule_wakeup(entry.backoff_until)

    def _enter_retry_delay(self, entry: Entry) -> None:
        self._retry_delay.push(entry.key.uid, entry.order)
        delay_ends, *_queue_order = entry.order
        self._schedule_wakeup(delay_ends)

    def _enter_unschedulable(self, entry: Entry) -> None:
        entry.was_ever_unschedulable = True
        self.precedence.discard(entry.key.uid)
        self.waiting.add(entry.key, entry.class_id, _backoff_end_for_swaps(entry))

    def _enter_in_flight(self, entry: Entry) -> None:
        self._last_attempt += 1
        entry.attempt = self._last_attempt
        self.in_flight[entry.attempt] = entry
        self.log.mark_snapshot(entry.attempt)  # from now on, events are logged for this attempt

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
                self.waits_before_done.pop(entry.attempt, None)
                self.log.end(entry.attempt)

    def take_next(self, now: float) -> Entry | None:
        """Remove and return the entry to try next: the first in line, unless a woken key must go before it.

        The entry is then in no container, so the caller must `enter` it again. It stays in `precedence`.
        """
        first = self._take_first_in_line()
        if first is None:
            return None
        first.has_cut_backoff = False

        predecessor = self._predecessor_in_backoff(first, now)
        if predecessor is None:
            return first
        self.enter(first, first.state)  # puts it back
        self._cut_backoff(predecessor)
        return predecessor

    def _take_first_in_line(self) -> Entry | None:
        """Remove the first active entry or, if there is none, the entry whose backoff ends first and may end early."""
        uid = self._active.pop() if self._active else self._backoff.pop()
        return None if uid is None else self.entries[uid]

    def _cut_backoff(self, entry: Entry) -> None:
        """Take a woken entry out of its backoff, even a full one. Unlike `leave`, this keeps the key's precedence."""
        self._remove_from_container(entry)
        entry.has_cut_backoff = True

    def _predecessor_in_backoff(self, entry: Entry, now: float) -> Entry | None:
        """Return the woken entry in backoff that must be tried before `entry`, if there is one.

        It is of the same pool and earlier in queue order, and `entry` could use up the capacity that was freed for it.
        """
        uid = self.precedence.ahead_of(entry.key, now)
        if uid is None:
            return None
        predecessor = self.entries[uid]
        if predecessor is entry or predecessor.state is not KeyState.BACKOFF:
            return None
        return predecessor

    def end_timers(self, now: float) -> None:
        """Activate the keys whose backoff or retry delay has ended."""
        for timers in (self._backoff, self._full_backoff, self._retry_delay):
            while _first_timer_end(timers) <= now:
                uid = timers.pop()
                assert uid is not None
                self.enter(self.entries[uid], KeyState.ACTIVE)

    def has_next(self, now: float) -> bool:
        """Whether `take_next` would find something once the timers due at `now` have ended."""
        if self._active or self._backoff:
            return True
        return min(_first_timer_end(self._full_backoff), _first_timer_end(self._retry_delay)) <= now

    def next_due(self) -> float:
        """Return when the next backoff or retry delay ends, or infinity if there is none."""
        return min(
            _first_timer_end(self._backoff), _first_timer_end(self._full_backoff), _first_timer_end(self._retry_delay)
        )

    def wait_of(self, entry: Entry) -> Wait | None:
        """Return why an entry waits, or None if it is active or in flight."""
        if entry.state in (KeyState.ACTIVE, KeyState.IN_FLIGHT):
            return None
        key_class = self.waiting.class_of(entry.key.uid)
        wait = entry.wait if key_class is None else key_class.wait
        return None if _is_placeholder(wait) else wait

    def waiting_by_reason(self) -> Counter[WaitReason]:
        """Count the waiting entries. A class costs the same whatever its size."""
        timed = chain(self._backoff, self._full_backoff, self._retry_delay)
        counts = Counter(self.entries[uid].wait.reason for uid in timed)
        for key_class in self.waiting.classes():
            counts[key_class.wait.reason] += len(key_class.line)
        return counts

    def active_uids(self) -> Iterator[str]:
        """Yield the UIDs of the active keys in pop order, as they are when the iteration starts."""
        return self._active.in_order()

    def counts(self) -> dict[KeyState, int]:
        """Return how many entries are in each state."""
        return {
            KeyState.ACTIVE: len(self._active),
            KeyState.BACKOFF: len(self._backoff) + len(self._full_backoff),
            KeyState.UNSCHEDULABLE: len(self.waiting),
            KeyState.IN_FLIGHT: len(self.in_flight),
            KeyState.RETRY_DELAY: len(self._retry_delay),
        }


def _backoff_end_for_swaps(entry: Entry) -> float:
    """Return the end of the backoff that an unschedulable key offers to its class, or infinity if it offers none.

    Say the first member of a class has 8 s of backoff left, and another has 1 s. When the first is to be tried,
    `class_probe` swaps the two backoffs. Groups cost more to try, so the first group of a class waits for its own.
    """
    return inf if entry.key.is_group else entry.backoff_until


def _is_placeholder(wait: Wait) -> bool:
    """Whether a wait only stands for a missing one, as `NOT_TRIED` does for a key that was never tried.

    An IMMEDIATE reason, such as a conflict, makes no key wait. So it cannot be the real reason of a key that does.
    """
    return wait.reason in IMMEDIATE


def _first_timer_end(timers: _Timers) -> float:
    """Return when the first of the timers ends, or infinity if there is none."""
    head = timers.head()
    if head is None:
        return inf
    (timer_ends, _level, _seniority, _tie_breaker), _uid = head
    return timer_ends
