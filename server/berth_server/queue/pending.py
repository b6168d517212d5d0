"""The queue of pending work. Each key (a Pod, a Run or a tree of groups) has one entry.

An attempt on a key makes these calls:

1. `pop` starts the attempt.
2. `mark_snapshot` marks the moment at which it reads the cluster, unless `is_outranked` says that it must be postponed.
3. `reserved` or `placed_nothing` reports whether the plan has found a place.
4. `done` removes the key, or requeues it with a `Wait`. No other call requeues a key that is in flight.

The cluster goes on changing between steps 2 and 4. For example, the plan finds no Node, and then a Pod ends. A key in
flight cannot be moved, so such an event is logged, and a change of the item is noted in its entry. `done` looks at
both, and activates the key at once if its result is outdated.

Activating or waking a key does not end its backoff. Otherwise a stream of events would retry every key at full speed.
But a later key could take the freed capacity during that backoff. So a woken key is listed in `precedence` until it is
planned or waits again, and its backoff is cut short when a later key is due.

The keys of a class wait together. After a matching event, the members of the class are tried one by one: one is
activated, and the next follows as soon as that one is reserved, until the filters reject a member. A member that cannot
be tried now is skipped. A key whose wait says nothing about equal keys, such as a gated Pod, is `in_own_class`.

`now` is always monotonic seconds from the caller, so a jump of the wall clock neither delays nor releases a key.
"""

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator
from typing import Final

from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import ScheduleWakeup, ignored
from berth_server.queue.allowance import POSTPONED_WORK, REJECTED_WORK
from berth_server.queue.backoff import Jitter
from berth_server.queue.class_probe import ClassProbe, no_signature
from berth_server.queue.entry import Entry
from berth_server.queue.events import ClusterEvent, QueueingHint, QueueingHints
from berth_server.queue.hint_table import HintTable
from berth_server.queue.key import KeyState, PendingRow, Popped, QueueKey
from berth_server.queue.listing import ListedEntry, list_entries, pending_row
from berth_server.queue.outranking import Outranking
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import NO_HINTS, KeyClass, Signature
from berth_server.queue.wait import NOT_TRIED, REJECTED, Wait, WaitReason

_Brake = Callable[[QueueKey], Wait | None]
"""Returns a wait for a key that must not be tried now, because the binds of its workload fail."""
_CHANGES_WHEN_AN_ITEM_ENDS: Final = (ChangeKind.CAPACITY_RELEASED, ChangeKind.TARGET_REMOVED)


def _never() -> bool:
    return False


class PendingQueue:
    """The scheduling queue. Only `placement` changes it, and each change costs amortised O(log n).

    - A key is in one state at a time, and only one attempt has it.
    - An event that arrives during an attempt is logged, and `done` applies it, so no wake-up is lost.
    """

    __slots__ = ("_classes", "_hints", "_jitter", "_outranking", "_queues")

    def __init__(
        self,
        hints: QueueingHints,
        jitter: Jitter,
        schedule_wakeup: ScheduleWakeup = ignored,
        signature: Callable[[str], Signature] = no_signature,
        notify: Callable[[], None] = lambda: None,
        *,
        order_lapsed: Callable[[], None] = lambda: None,
    ) -> None:
        """Create an empty queue. `hints` must have every reason that a rejection can name.

        `schedule_wakeup` is called with the end of each backoff and retry delay. `signature` returns the signature of a
        key, given its UID. `notify` is called whenever `pop` may have something new. `order_lapsed` is called
        whenever a key is planned before a woken key of higher priority, because the allowance is spent.
        """
        self._hints = HintTable(hints)
        self._jitter = jitter
        self._queues = SubQueues(schedule_wakeup, notify)
        """The entries, each in the container of its state."""
        self._classes = ClassProbe(self._queues, signature, schedule_wakeup)
        """Decides which member of a class is tried next."""
        self._outranking = Outranking(self._queues, self._hints, order_lapsed)

    def __len__(self) -> int:
        return len(self._queues.entries)

    def __contains__(self, uid: str) -> bool:
        return uid in self._queues.entries

    # --- adding, changing and removing keys -----------------------------------------------------------------------

    def add(self, key: QueueKey, now: float, *, reset: bool = False) -> None:
        """Add a key as active. If its UID is already queued, update the key and activate it."""
        entry = self._queues.entries.get(key.uid)
        if entry is None:
            entry = self._queues.entries[key.uid] = Entry(key)
            self._queues.enter(entry, KeyState.ACTIVE)
            return
        if entry.key != key:
            self._rekey(entry, key, now)
        self._activate(entry, now, reset=reset)

    def add_as_ineligible(self, key: QueueKey, reason: str, message: str, now: float) -> None:
        """Add or move a key to the unschedulable pool, where it waits for a change of the item itself.

        A key in flight is activated instead, so that its next attempt finds out why the item must wait.
        """
        entry = self._queues.entries.get(key.uid)
        if entry is None:
            entry = self._queues.entries[key.uid] = Entry(key)
        elif entry.state is KeyState.IN_FLIGHT:
            self.add(key, now)
            return
        else:
            self._classes.pass_probe_on(entry, now)
            self._queues.leave(entry)

        entry.key = key
        entry.in_own_class = True
        entry.wait = Wait(WaitReason.NOT_ELIGIBLE, message, reasons=(reason,))
        self._queues.enter(entry, KeyState.UNSCHEDULABLE)
        self._classes.block_class(entry, NO_HINTS)

    def restore(self, row: PendingRow) -> None:
        """Add a key from a dump, so that listings show it as it was. No event wakes it."""
        if row.key.uid in self:
            return  # a dump lists a key twice if the key changed its state during the listing
        entry = Entry(row.key, attempts=row.attempts, errors=row.errors, in_own_class=True)
        self._queues.entries[row.key.uid] = entry
        if row.not_before is not None:
            entry.backoff_until = row.not_before
        wait_reason = row.wait_reason or NOT_TRIED.reason
        entry.wait = Wait(wait_reason, row.message, until=row.not_before, reasons=row.reasons)

        self._queues.enter(entry, row.state)
        if row.state is KeyState.UNSCHEDULABLE:
            self._classes.block_class(entry, NO_HINTS)

    def rekey(self, key: QueueKey, now: float) -> None:
        """Replace the key of an in-flight entry, without activating it."""
        entry = self._queues.entries.get(key.uid)
        if entry is not None and entry.state is KeyState.IN_FLIGHT:
            self._rekey(entry, key, now)

    def remove(self, uid: str, now: float) -> None:
        """Remove a key in any state. This also ends its attempt, if one is in flight."""
        entry = self._queues.entries.pop(uid, None)
        if entry is not None:
            self._queues.leave(entry)
            self._classes.forget(entry, now)

    def activate(self, uid: str, now: float, *, reset: bool = False) -> bool:
        """Activate a key because its item changed. Pass `reset` if the spec changed, to clear failures and backoff.

        For a key in flight this takes effect when the attempt is done. Returns False if the key is unknown.
        """
        entry = self._queues.entries.get(uid)
        if entry is None:
            return False
        self._activate(entry, now, reset=reset)
        return True

    def happened(self, event: ClusterEvent, now: float) -> int:
        """Clear the classes that wait for `event`, and return the number of keys activated: at most one for each class.

        The event is also logged for the attempts in flight, which check it when they are done.
        """
        self._queues.log.append(event)
        activated_keys = 0
        for key_class in self._queues.waiting.woken_by(event):
            if self._classes.clear_class(key_class, now):
                activated_keys += 1
        return activated_keys

    def _activate(self, entry: Entry, now: float, *, reset: bool) -> None:
        """Activate this very key, as after a change of its item. For a key in flight, leave that to `done`."""
        if entry.state is KeyState.IN_FLIGHT:
            entry.was_activated_in_flight = True
            entry.must_reset_at_done |= reset
            return

        # A preemptor has a long backoff, because every victim that goes is an event that wakes all preemptors. Once the
        # key itself is activated, as after its own last victim, it gets the ordinary backoff instead.
        was_preempting = entry.is_preempting
        if was_preempting:
            entry.end_preemptor_backoff(self._jitter)
        if reset:
            entry.reset_failures()
        self._end_wait(entry, now, has_new_backoff=was_preempting)

    def _end_wait(self, entry: Entry, now: float, *, has_new_backoff: bool) -> None:
        """Move a waiting key to ACTIVE, or to BACKOFF if its backoff has not ended."""
        entry.must_be_tried = True  # `pop` starts an attempt even if the key's class waits
        if entry.state is KeyState.ACTIVE:
            return

        must_back_off = entry.backoff_until > now and entry.state is not KeyState.RETRY_DELAY
        state = KeyState.BACKOFF if must_back_off else KeyState.ACTIVE
        if state is not entry.state or has_new_backoff:  # a new backoff needs a new timer
            self._queues.leave(entry)
            self._queues.enter(entry, state)

    def _rekey(self, entry: Entry, key: QueueKey, now: float) -> None:
        """Replace an entry's key. A waiting entry is filed again, because its position depends on the key."""
        self._classes.pass_probe_on(entry, now)
        if entry.state is KeyState.IN_FLIGHT:
            entry.key = key
            self._queues.precedence.discard(key.uid)
            return
        self._queues.leave(entry)
        entry.key = key
        self._queues.enter(entry, entry.state)

    # --- the calls of an attempt ----------------------------------------------------------------------------------

    def pop(
        self, now: float, limit: int = 1, brake: _Brake | None = None, must_pause: Callable[[], bool] = _never
    ) -> list[Popped]:
        """Start attempts on the next keys, at most `limit`.

        A backoff can end early in two ways:

        - If no key is active, the backoff that is due first ends. Groups, preemptors and keys with an error are exempt.
        - A woken key in backoff is taken in place of a later key of its pool.

        A key is passed over, and waits without an attempt, if it joins a waiting class or `brake` returns a wait.

        Finding a key's class takes time, so the call returns early once `must_pause()`, even if `ready` is still true.
        """
        self.pass_time(now)
        popped: list[Popped] = []
        while len(popped) < limit:
            entry = self._queues.take_next(now)
            if entry is None:
                break

            is_passed_over = self._classes.try_to_join_class(entry, now) or self._try_to_brake(entry, brake, now)
            if is_passed_over:
                if must_pause():
                    break
                continue

            popped.append(self._start_attempt(entry, now))
            if self._must_end_batch_after(entry, must_pause):
                break
        return popped

    def _try_to_brake(self, entry: Entry, brake: _Brake | None, now: float) -> bool:
        """Let a popped key wait without an attempt, if `brake` has a wait for it. Return whether the key waits."""
        wait = brake(entry.key) if brake else None
        if wait is None:
            return False
        self._classes.pass_probe_on(entry, now)
        self._queues.precedence.discard(entry.key.uid)
        entry.wait = wait
        self._queues.enter(entry, KeyState.RETRY_DELAY)
        return True

    def _start_attempt(self, entry: Entry, now: float) -> Popped:
        entry.must_be_tried = False
        entry.started_at = now
        entry.work = 0
        self._queues.enter(entry, KeyState.IN_FLIGHT)
        self._classes.start_probe_timeout(entry, now)
        return Popped(entry.attempt, entry.key)

    def _must_end_batch_after(self, entry: Entry, must_pause: Callable[[], bool]) -> bool:
        if self._classes.has_successor(entry):
            # The next key of this class may outrank the other active keys. Popping those first would let them take the
            # capacity that it needs.
            return True
        # Only a key whose signature was computed has taken noticeable time.
        return entry.signature is not None and must_pause()

    def mark_snapshot(self, attempt: int, now: float) -> bool:
        """Record that the attempt takes its snapshot now, so that only later events can activate the key again.

        An attempt can plan more than once, so this drops its earlier result. Returns False if the attempt is over.
        """
        entry = self._queues.in_flight.get(attempt)
        if entry is None:
            return False
        self._queues.log.mark_snapshot(attempt)
        self._queues.waits_before_done.pop(attempt, None)
        self._queues.precedence.discard(entry.key.uid)  # later keys no longer have to wait for this one
        self._classes.refresh_signature(entry, now)
        return True

    def count_work(self, attempt: int, work: int) -> None:
        """Add to the work of an attempt. If the attempt is wasted, `done` charges that to the allowance."""
        entry = self._queues.in_flight.get(attempt)
        if entry is not None:
            entry.work += work

    def placed_nothing(self, attempt: int, wait: Wait) -> None:
        """Record that the attempt has placed nothing, and the wait that its `done` will bring.

        With that wait, `is_outranked` can tell that an event has woken this key even before its `done` arrives.
        """
        if attempt in self._queues.in_flight:
            self._queues.waits_before_done[attempt] = wait

    def is_outranked(self, attempt: int, now: float) -> bool:
        """Whether the attempt must be postponed, because a woken key of higher priority would be planned after it."""
        entry = self._queues.in_flight.get(attempt)
        return entry is not None and self._outranking.is_outranked(entry, now)

    def reserved(self, attempt: int, now: float) -> None:
        """Record that the attempt made a reservation, so that the next key of its class is tried."""
        entry = self._queues.in_flight.get(attempt)
        if entry is not None:
            self._queues.waits_before_done.pop(attempt, None)
            self._classes.record_success(entry, now)

    def done(self, attempt: int, wait: Wait | None, now: float) -> bool:
        """End an attempt. Without a `wait`, its key is removed. Returns False, with no effect, if it has ended.

        Raises KeyError, with no effect, for a reason that is not in the hint table.
        """
        entry = self._queues.in_flight.get(attempt)
        if entry is None:
            return False
        if wait is None:
            self.remove(entry.key.uid, now)
            return True

        hints = self._hints.of_wait(wait)
        has_missed_event = self._queues.log.has_missed_event(attempt, entry.key, hints)
        self._queues.leave(entry)
        self._charge_if_wasted(entry, wait, now)
        if wait.reason in (WaitReason.PREEMPTING, WaitReason.NOMINATED):
            self._classes.record_success(entry, now)  # the next key of its class may be able to preempt too

        # A change of the item or a matching event during the attempt makes the result outdated. The key is tried again.
        if entry.was_activated_in_flight:
            self._requeue_alone(entry, wait, now)
            self._activate(entry, now, reset=entry.must_reset_at_done)
        elif has_missed_event:
            self._requeue_alone(entry, wait, now)
            self._end_wait(entry, now, has_new_backoff=False)
        else:
            self._requeue_to_wait(entry, wait, hints, now)
        entry.was_activated_in_flight = False
        entry.must_reset_at_done = False
        return True

    def _charge_if_wasted(self, entry: Entry, wait: Wait, now: float) -> None:
        """Charge the allowance for an attempt that was spent on keeping the queue order, and placed nothing.

        The allowance limits the work of such attempts: those that were postponed, and those that cut a backoff short.
        """
        allowance = self._queues.precedence.allowance
        if wait.reason is WaitReason.POSTPONED:
            allowance.charge(POSTPONED_WORK, entry.started_at, now)
        elif entry.has_cut_backoff and wait.reason in REJECTED:
            allowance.charge(REJECTED_WORK + entry.work, entry.started_at, now)

    def _requeue_to_wait(self, entry: Entry, wait: Wait, hints: frozenset[QueueingHint], now: float) -> None:
        """Requeue a key whose result still holds. If it waits for an event, one that matches `hints` will wake it."""
        if wait.shared:
            self._requeue_with_class(entry, wait, now)
        else:
            self._requeue_alone(entry, wait, now)
        if entry.state is KeyState.UNSCHEDULABLE:
            self._classes.block_class(entry, hints)

    def _requeue_with_class(self, entry: Entry, wait: Wait, now: float) -> None:
        """Requeue a key whose rejection holds for all equal keys, so that none of them is tried."""
        state = entry.begin_wait(wait, now, self._jitter)
        if state is not KeyState.ACTIVE:
            self._classes.pass_probe_on(entry, now, rejects_whole_class=True)
        self._classes.ensure_signature(entry)
        entry.in_own_class = False
        self._queues.enter(entry, state)

    def _requeue_alone(self, entry: Entry, wait: Wait, now: float) -> None:
        """Requeue a key whose result says nothing about equal keys. If it must wait, the next of them is tried."""
        state = entry.begin_wait(wait, now, self._jitter)
        if state is not KeyState.ACTIVE:
            self._classes.pass_probe_on(entry, now)
        entry.in_own_class = state is KeyState.UNSCHEDULABLE
        self._queues.enter(entry, state)

    # --- reads and timers -----------------------------------------------------------------------------------------

    def state_of(self, uid: str) -> KeyState | None:
        """Return the state of a key, or None if it is unknown."""
        entry = self._queues.entries.get(uid)
        return entry.state if entry else None

    def waits_for(self, uid: str, reason: WaitReason) -> bool:
        """Whether a key waits for this reason now."""
        wait = self.wait_of(uid)
        return wait is not None and wait.reason is reason

    def wait_of(self, uid: str) -> Wait | None:
        """Return why a key waits, or None if it is active, in flight or unknown."""
        entry = self._queues.entries.get(uid)
        return None if entry is None else self._queues.wait_of(entry)

    def waiting(self) -> Counter[WaitReason]:
        """Count the waiting keys by reason."""
        return self._queues.waiting_by_reason()

    def key_of(self, attempt: int) -> str | None:
        """Return the UID of an in-flight attempt's key, or None if the attempt has ended or the key was removed."""
        entry = self._queues.in_flight.get(attempt)
        return entry.key.uid if entry else None

    def ready(self, now: float) -> bool:
        """Whether `pop` would return something."""
        return self._queues.has_next(now)

    def pass_time(self, now: float) -> None:
        """End the probes, backoffs and retry delays that are due."""
        self._classes.pass_time(now)
        self._queues.end_timers(now)

    def next_due(self) -> float:
        """When the next backoff, wait or probe ends, in monotonic seconds; infinity if there is none."""
        return min(self._queues.next_due(), self._classes.next_due())

    def counts(self) -> dict[KeyState, int]:
        """Return how many keys are in each state."""
        return self._queues.counts()

    @property
    def inflight_events(self) -> int:
        """The number of events logged for the attempts in flight."""
        return len(self._queues.log)

    def unschedulable(self) -> list[str]:
        """Return the UIDs of the keys that wait for an event, unordered. Members of a cleared class are left out."""
        return list(self._queues.waiting.blocked_uids())

    def short_of_capacity(self, whole_class_if_first: Container[str] = ()) -> Iterator[QueueKey]:
        """Yield the keys that wait for capacity, from which the owners of standing reservations are chosen.

        These are the first key of each class that the end of an item would wake, and the keys that are already woken.

        A class whose first key has its UID in `whole_class_if_first` yields all its keys. For example, of three equal
        gangs the first has a standing reservation that only steers. It stays first, and would hide the other two.
        """
        for key_class in self._queues.waiting.classes():
            for uid in _members_short_of_capacity(key_class, whole_class_if_first):
                yield self._queues.entries[uid].key
        for uid in self._queues.precedence.uids():
            yield self._queues.entries[uid].key

    def all_keys(self) -> list[QueueKey]:
        """Return all keys, unordered."""
        return [entry.key for entry in self._queues.entries.values()]

    def key(self, uid: str) -> QueueKey | None:
        """Return the key with this UID, or None if it is unknown."""
        entry = self._queues.entries.get(uid)
        return entry.key if entry else None

    def is_backing_off(self, uid: str) -> bool:
        """Whether the key is woken, and waits only for the backoff after a rejection."""
        entry = self._queues.entries.get(uid)
        return entry is not None and entry.state is KeyState.BACKOFF and not entry.errors

    def waits_for_event(self, uid: str) -> bool:
        """Whether the key is retried only after an event, a change of the item itself, or the end of its wait."""
        key_class = self._queues.waiting.class_of(uid)
        return key_class is not None and not key_class.is_clear

    @property
    def has_unreported(self) -> bool:
        """Whether any key is queued for `take_unreported`."""
        return self._classes.has_unreported

    def take_unreported(self) -> tuple[str, str] | None:
        """Return the UID of a key that needs a status update, and the message of its class's latest rejection.

        A member that waits with its class has no attempt of its own that would write its status.
        Return None if the next queued key needs no update now. Call this again while `has_unreported` is true.
        """
        return self._classes.take_unreported()

    def rows(self) -> Iterator[PendingRow]:
        """Yield a row for every key, ordered by state: active, in flight, backoff, retry delay, unschedulable."""
        for listed in list_entries(self._queues, must_pause=_never):
            if listed is not None:
                yield pending_row(self._queues, *listed)

    def row(self, entry: Entry, position: int, pool_position: int) -> PendingRow:
        """Return the listing row of an entry."""
        return pending_row(self._queues, entry, position, pool_position)

    def listed(self, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
        """Yield (entry, position in its state, position in its pool) in the order of `rows`, but more cheaply.

        Whenever `must_pause()`, a None lets the caller yield to the event loop. The queue may change at those points.
        """
        return list_entries(self._queues, must_pause)


def _members_short_of_capacity(key_class: KeyClass, whole_class_if_first: Container[str]) -> Iterable[str]:
    """Return the UIDs that `PendingQueue.short_of_capacity` takes from one class."""
    waits_for_an_item_to_end = any(hint.kind in _CHANGES_WHEN_AN_ITEM_ENDS for hint in key_class.hints)
    if not waits_for_an_item_to_end:
        return ()
    first_in_line = key_class.line.head()
    if first_in_line is None:
        return ()
    _order, first_uid = first_in_line
    return key_class.members if first_uid in whole_class_if_first else [first_uid]
