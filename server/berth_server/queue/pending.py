"""The queue of pending work. Each key (a Pod, a Run or a tree of groups) has one entry.

An attempt on a key makes these calls:

1. `pop` starts the attempt.
2. `planned` marks the moment of its snapshot of the cluster, unless `is_outranked` says that it must be postponed.
3. `reserved` or `decided` reports whether the plan has found a place.
4. `done` removes the key, or requeues it with a `Wait`. No other call requeues a key that is in flight.

To *activate* or *wake* a key is to end its wait for an event, but not its backoff. Otherwise a stream of events would
retry every key at full speed. `Precedence` keeps a backoff from letting later keys take the capacity.

Keys with the same signature (all the fields that filters read) wait together as a class. A matching event *clears* the
class, and its members then take turns: one is activated, and the next follows as soon as that one is reserved, until
the filters reject a member. A member that cannot be tried now is skipped.

`now` is always monotonic seconds from the caller, so a jump of the wall clock neither delays nor releases a key.
"""

from collections import Counter
from collections.abc import Callable, Container, Iterator
from dataclasses import replace
from math import inf

from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import ScheduleWakeup, ignored
from berth_server.queue.backoff import Jitter, backoff, limit_of
from berth_server.queue.class_probe import ClassProbe, unlike_others
from berth_server.queue.entry import Entry
from berth_server.queue.events import ClusterEvent, QueueingHints
from berth_server.queue.hint_table import HintTable
from berth_server.queue.key import KeyState, PendingRow, Popped, QueueKey
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import NO_HINTS, Signature
from berth_server.queue.wait import FAILED, IMMEDIATE, NOT_TRIED, REJECTED, Wait, WaitReason


def _never() -> bool:
    return False


class PendingQueue:
    """The scheduling queue. Only `placement` changes it, and each change costs amortised O(log n).

    - A key is in one state at a time, and only one attempt has it.
    - An event that arrives during an attempt is logged, and `done` applies it, so no wake-up is lost.
    """

    __slots__ = ("_hints", "_jitter", "_places", "_turns")

    def __init__(
        self,
        hints: QueueingHints,
        jitter: Jitter,
        schedule_wakeup: ScheduleWakeup = ignored,
        signature: Callable[[str], Signature] = unlike_others,
        notify: Callable[[], None] = lambda: None,
    ) -> None:
        """Create an empty queue. `hints` must have every reason that a rejection can name.

        `schedule_wakeup` is called with the end of each backoff and retry delay. `signature` returns the signature of a
        key, given its UID. `notify` is called whenever `pop` may have something new.
        """
        self._hints = HintTable(hints)
        self._jitter = jitter
        self._places = SubQueues(schedule_wakeup, notify)
        """The entries, each in the container of its state."""
        self._turns = ClassProbe(self._places, signature, schedule_wakeup)
        """Decides which member of a class is tried next."""

    def __len__(self) -> int:
        return len(self._places.entries)

    def __contains__(self, uid: str) -> bool:
        return uid in self._places.entries

    def add(self, key: QueueKey, now: float, *, reset: bool = False) -> None:
        """Add a key as active. If its UID is already queued, update the key and activate it."""
        entry = self._places.entries.get(key.uid)
        if entry is None:
            entry = self._places.entries[key.uid] = Entry(key)
            self._places.enter(entry, KeyState.ACTIVE)
            return
        if entry.key != key:
            self._rekey(entry, key, now)
        self._activate(entry, now, reset=reset)

    def hold(self, key: QueueKey, reason: str, message: str, now: float) -> None:
        """Add or move a key to the unschedulable pool, where it waits for a change of the item itself.

        A key in flight is activated instead, so that its next attempt finds out why the item must wait.
        """
        entry = self._places.entries.get(key.uid)
        if entry is None:
            entry = self._places.entries[key.uid] = Entry(key)
        elif entry.state is KeyState.IN_FLIGHT:
            self.add(key, now)
            return
        else:
            self._turns.step_aside(entry, now)
            self._places.leave(entry)
        entry.key = key
        entry.in_own_class = True
        entry.wait = Wait(WaitReason.NOT_ELIGIBLE, message, reasons=(reason,))
        self._places.enter(entry, KeyState.UNSCHEDULABLE)
        self._turns.block_class(entry, NO_HINTS)

    def restore(self, row: PendingRow) -> None:
        """Add a key from a dump, so that listings show it as it was. No event wakes it."""
        if row.key.uid in self:
            return  # a dump lists a key twice if the key changed its state during the listing
        entry = self._places.entries[row.key.uid] = Entry(
            row.key, attempts=row.attempts, errors=row.errors, in_own_class=True
        )
        if row.not_before is not None:
            entry.backoff_until = row.not_before
        entry.wait = Wait(row.wait_reason or NOT_TRIED.reason, row.message, until=row.not_before, reasons=row.reasons)
        self._places.enter(entry, row.state)
        if row.state is KeyState.UNSCHEDULABLE:
            self._turns.block_class(entry, NO_HINTS)

    def rekey(self, key: QueueKey, now: float) -> None:
        """Replace the key of an in-flight entry, without activating it."""
        entry = self._places.entries.get(key.uid)
        if entry is not None and entry.state is KeyState.IN_FLIGHT:
            self._rekey(entry, key, now)

    def remove(self, uid: str, now: float) -> None:
        """Remove a key in any state. This also ends its attempt, if one is in flight."""
        entry = self._places.entries.pop(uid, None)
        if entry is not None:
            self._places.leave(entry)
            self._turns.forget(entry, now)

    def activate(self, uid: str, now: float, *, reset: bool = False) -> bool:
        """Activate a key because its item changed. Pass `reset` if the spec changed, to clear failures and backoff.

        For a key in flight this takes effect when the attempt is done. Returns False if the key is unknown.
        """
        entry = self._places.entries.get(uid)
        if entry is None:
            return False
        self._activate(entry, now, reset=reset)
        return True

    def happened(self, event: ClusterEvent, now: float) -> int:
        """Clear the classes that wait for `event`, and return the number of keys activated: at most one for each class.

        The event is also logged for the attempts in flight, which check it when they are done.
        """
        self._places.log.append(event)
        return sum(self._turns.clear(key_class, now) for key_class in self._places.waiting.woken_by(event))

    def pop(
        self,
        now: float,
        limit: int = 1,
        brake: Callable[[QueueKey], Wait | None] | None = None,
        must_pause: Callable[[], bool] = _never,
    ) -> list[Popped]:
        """Start attempts on the next keys, at most `limit`.

        If no key is active, the key whose backoff ends first is taken early, with the exceptions of
        `SubQueues.take_next`. Two sorts of keys are passed over, and wait without an attempt:

        - A key whose class is waiting for an event. The key joins that class.
        - A key for which `brake` returns a wait, because the binds of its workload fail.

        Finding a key's class takes time, so the call returns early once `must_pause()`, even if `ready` is still true.
        """
        self.pass_time(now)
        popped: list[Popped] = []
        while len(popped) < limit:
            entry = self._places.take_next(now)
            if entry is None:
                break
            has_joined_class = self._turns.try_to_join_class(entry, now)
            is_passed_over = has_joined_class or (brake and self._skip(entry, brake(entry.key), now))
            if is_passed_over:
                if must_pause():
                    break
                continue
            entry.must_be_tried = False
            entry.started = now
            self._places.enter(entry, KeyState.IN_FLIGHT)
            self._turns.start_timeout(entry, now)
            popped.append(Popped(entry.attempt, entry.key))
            if self._turns.has_successor(entry):
                # End the batch. The next key of this class may outrank the other active keys, and popping those first
                # would let them take the capacity that it needs.
                break
            # Only a key whose signature was computed has taken noticeable time.
            if entry.signature is not None and must_pause():
                break
        return popped

    def planned(self, attempt: int, now: float) -> bool:
        """Record that the attempt takes its snapshot now, so that only later events can activate the key again.

        Returns False if the attempt is over.
        """
        entry = self._places.in_flight.get(attempt)
        if entry is None:
            return False
        self._places.log.look(attempt)  # the attempt has seen every event until now
        self._places.decided.pop(attempt, None)
        self._places.precedence.discard(entry.key.uid)  # later keys no longer have to wait for this one
        self._turns.refresh_signature(entry, now)
        return True

    def decided(self, attempt: int, wait: Wait) -> None:
        """Record that the attempt has placed nothing, and the wait that its `done` will bring. See `is_outranked`."""
        if attempt in self._places.in_flight:
            self._places.decided[attempt] = wait

    def is_outranked(self, attempt: int, now: float) -> bool:
        """Whether the attempt must be postponed, because a woken key of higher priority would be planned after it."""
        entry = self._places.in_flight.get(attempt)
        if entry is None:
            return False
        if self._is_behind_a_late_done(entry.key, now):
            return True
        uid = self._places.precedence.above(entry.key, now)
        if uid is None:
            return False
        higher = self._places.entries[uid]
        # If the higher key is in flight and was popped before this one, it is planned first anyway.
        return higher.state is not KeyState.IN_FLIGHT or higher.attempt > attempt

    def _is_behind_a_late_done(self, key: QueueKey, now: float) -> bool:
        """Whether a key of higher priority would be woken by now, if its Done had arrived.

        For example, its Plan has found no Node, a Pod has ended since, and the driver's Done is still on its way.
        """
        if not self._places.decided:
            return False  # no attempt is waiting for its Done
        if self._places.precedence.allowance(now) <= 0:
            return False  # the time that may be spent on postponing attempts is used up
        pools = {key.pool, *key.others}  # the members of a tree may be in further pools
        for attempt, wait in self._places.decided.items():
            rival = self._places.in_flight[attempt]
            is_above = rival.key.level > key.level and not pools.isdisjoint((rival.key.pool, *rival.key.others))
            if is_above and self._is_woken_at_done(rival, wait):
                return True
        return False

    def _is_woken_at_done(self, entry: Entry, wait: Wait) -> bool:
        """Whether `done` with this wait would make the in-flight entry a woken key at once."""
        if wait.reason is WaitReason.POSTPONED:
            return entry.has_waited  # it is active again at once, but is a woken key only if it was ever rejected
        if wait.reason in FAILED or wait.reason in IMMEDIATE:
            return False  # these follow a bind, which may be slow and must not stop the queue
        hints = self._hints.of(wait.reasons) if wait.reason in REJECTED else NO_HINTS
        # During the attempt, the key was activated or an event has matched the hints.
        return entry.activated or self._places.log.cured(entry.attempt, entry.key, hints)

    def reserved(self, attempt: int, now: float) -> None:
        """Record that the attempt made a reservation, so that the next key of its class is tried."""
        entry = self._places.in_flight.get(attempt)
        if entry is not None:
            self._places.decided.pop(attempt, None)
            self._turns.succeeded(entry, now)

    def done(self, attempt: int, wait: Wait | None, now: float) -> bool:
        """End an attempt. Without a `wait`, its key is removed. Returns False, with no effect, if it has ended.

        Raises KeyError, with no effect, for a reason that is not in the hint table.
        """
        entry = self._places.in_flight.get(attempt)
        if entry is None:
            return False
        if wait is None:
            self.remove(entry.key.uid, now)
            return True
        is_rejected = wait.reason in REJECTED
        hints = self._hints.of(wait.reasons) if is_rejected else NO_HINTS
        missed_event = self._places.log.cured(attempt, entry.key, hints)
        self._places.leave(entry)
        cut_backoff_in_vain = entry.is_early and is_rejected
        if wait.reason is WaitReason.POSTPONED or cut_backoff_in_vain:
            # The attempt was spent on keeping the queue order and placed nothing, so it uses up the time allowance.
            self._places.precedence.charge(entry.started, now)
        if wait.reason in (WaitReason.PREEMPTING, WaitReason.NOMINATED):
            self._turns.succeeded(entry, now)  # the next key of its class may be able to preempt too
        state = entry.begin(wait, now, self._jitter)  # also updates the counts of failures, and the backoff
        # A matching event or a change of the item during the attempt makes its result outdated. Otherwise a rejection
        # that is `shared` with equal keys is the verdict for the whole class, and no further member is tried.
        is_outdated = missed_event or entry.activated
        rejects_whole_class = wait.shared and not is_outdated
        if state is not KeyState.ACTIVE:
            self._turns.step_aside(entry, now, rejects_whole_class=rejects_whole_class)
        if rejects_whole_class:
            self._turns.ensure_signature(entry)
        entry.in_own_class = state is KeyState.UNSCHEDULABLE and not rejects_whole_class
        self._places.enter(entry, state)
        if is_outdated:
            self._activate(entry, now, reset=entry.reset, by_event=not entry.activated)
        elif state is KeyState.UNSCHEDULABLE:
            self._turns.block_class(entry, hints)
        entry.activated = entry.reset = False
        return True

    def state_of(self, uid: str) -> KeyState | None:
        """Return the state of a key, or None if it is unknown."""
        entry = self._places.entries.get(uid)
        return entry.state if entry else None

    def waits_for(self, uid: str, reason: WaitReason) -> bool:
        """Whether a key waits for this reason now."""
        wait = self.wait_of(uid)
        return wait is not None and wait.reason is reason

    def wait_of(self, uid: str) -> Wait | None:
        """Return why a key waits, or None if it is active, in flight or unknown."""
        entry = self._places.entries.get(uid)
        return None if entry is None else self._places.wait_of(entry)

    def waiting(self) -> Counter[WaitReason]:
        """Count the waiting keys by reason."""
        return self._places.waiting_by_reason()

    def key_of(self, attempt: int) -> str | None:
        """Return the UID of an in-flight attempt's key, or None if the attempt has ended or the key was removed."""
        entry = self._places.in_flight.get(attempt)
        return entry.key.uid if entry else None

    def ready(self, now: float) -> bool:
        """Whether `pop` would return something."""
        return self._places.has_next(now)

    def pass_time(self, now: float) -> None:
        """End the turns, backoffs and retry delays that are due."""
        self._turns.pass_time(now)
        self._places.end_timers(now)

    def next_due(self) -> float:
        """When the next backoff, wait or turn ends, in monotonic seconds; infinity if there is none."""
        return min(self._places.next_due(), self._turns.next_due())

    def counts(self) -> dict[KeyState, int]:
        """Return how many keys are in each state."""
        return self._places.counts()

    @property
    def inflight_events(self) -> int:
        """The number of events logged for the attempts in flight."""
        return len(self._places.log)

    def unschedulable(self) -> list[str]:
        """Return the UIDs of the keys that wait for an event, unordered. Members of a cleared class are left out."""
        return list(self._places.waiting.without_cure())

    def short_of_capacity(self, look_behind: Container[str] = ()) -> Iterator[QueueKey]:
        """Yield the keys that wait for capacity, from which the owners of standing reservations are chosen.

        These are the first key of each class that the end of an item would wake, and the keys that are already woken.
        If the UID of a class's first key is in `look_behind`, all keys of that class are yielded.
        """
        freed = ChangeKind.CAPACITY_RELEASED, ChangeKind.TARGET_REMOVED
        for key_class in self._places.waiting.classes():
            if any(hint.kind in freed for hint in key_class.hints) and (first := key_class.line.head()):
                _, first_uid = first
                uids = key_class.members if first_uid in look_behind else [first_uid]
                yield from (self._places.entries[uid].key for uid in uids)
        yield from (self._places.entries[uid].key for uid in self._places.precedence.uids())

    def all_keys(self) -> list[QueueKey]:
        """Return all keys, unordered."""
        return [entry.key for entry in self._places.entries.values()]

    def key(self, uid: str) -> QueueKey | None:
        """Return the key with this UID, or None if it is unknown."""
        entry = self._places.entries.get(uid)
        return entry.key if entry else None

    def is_backing_off(self, uid: str) -> bool:
        """Whether the key is woken, and waits only for the backoff after a rejection."""
        entry = self._places.entries.get(uid)
        return entry is not None and entry.state is KeyState.BACKOFF and not entry.errors

    def waits_for_event(self, uid: str) -> bool:
        """Whether the key is retried only after an event, a change of the item itself, or the end of its wait."""
        key_class = self._places.waiting.class_of(uid)
        return key_class is not None and not key_class.is_clear

    @property
    def has_unreported(self) -> bool:
        """Whether any key is queued for `take_unreported`."""
        return self._turns.has_unreported

    def take_unreported(self) -> tuple[str, str] | None:
        """Return the UID of a key that needs a status update, and the message of its class's latest rejection.

        Return None if the next queued key needs no update now. Call this again while `has_unreported` is true.
        """
        return self._turns.take_unreported()

    def rows(self) -> Iterator[PendingRow]:
        """Yield a row for every key, ordered by state: active, in flight, backoff, retry delay, unschedulable."""
        return (self._places.row(*listed) for listed in self._places.listed(_never) if listed is not None)

    def row(self, entry: Entry, position: int, pool_position: int) -> PendingRow:
        """Return the listing row of an entry."""
        return self._places.row(entry, position, pool_position)

    def listed(self, must_pause: Callable[[], bool]) -> Iterator[tuple[Entry, int, int] | None]:
        """Yield (entry, position in its state, position in its pool) in the order of `rows`, but more cheaply.

        Whenever `must_pause()`, a None lets the caller yield to the event loop. The queue may change at those points.
        """
        return self._places.listed(must_pause)

    # --- moves ----------------------------------------------------------------------------------------------------

    def _activate(self, entry: Entry, now: float, *, reset: bool, by_event: bool = False) -> None:
        """Move a waiting key to ACTIVE, or to BACKOFF if its backoff has not ended.

        `by_event` is true if the cause is a cluster event, and false if this very key was activated.
        """
        if entry.state is KeyState.IN_FLIGHT:
            entry.activated = True
            entry.reset |= reset
            return
        # Any victim that goes is an event, so events leave a preemptor's long backoff alone. When the key itself is
        # activated, as after its own last victim, it gets the ordinary backoff instead.
        ends_preemptor_backoff = entry.is_preempting and not by_event
        if ends_preemptor_backoff:
            entry.wait = replace(entry.wait, reason=WaitReason.UNSCHEDULABLE)
            entry.backoff_until = entry.started + backoff(entry.attempts, self._jitter, limit_of(entry.wait.size))
        if reset:
            entry.attempts = entry.errors = 0
            entry.backoff_until = -inf
        entry.must_be_tried = True
        if entry.state is KeyState.ACTIVE:
            return
        must_back_off = entry.backoff_until > now and entry.state is not KeyState.RETRY_DELAY
        state = KeyState.BACKOFF if must_back_off else KeyState.ACTIVE
        if state is not entry.state or ends_preemptor_backoff:
            self._places.leave(entry)
            self._places.enter(entry, state)

    def _skip(self, entry: Entry, wait: Wait | None, now: float) -> bool:
        """Let a popped key begin `wait` instead of being tried. Return False, with no effect, if `wait` is None."""
        if wait is None:
            return False
        self._turns.step_aside(entry, now)
        self._places.precedence.discard(entry.key.uid)
        entry.wait = wait
        self._places.enter(entry, KeyState.RETRY_DELAY)
        return True

    def _rekey(self, entry: Entry, key: QueueKey, now: float) -> None:
        """Replace an entry's key. A waiting entry is filed again, because its position depends on the key."""
        self._turns.step_aside(entry, now)
        if entry.state is KeyState.IN_FLIGHT:
            entry.key = key
            self._places.precedence.discard(key.uid)
            return
        self._places.leave(entry)
        entry.key = key
        self._places.enter(entry, entry.state)
