"""The queue of pending work. An entry is a Pod, a Run or a tree of groups, and has one `QueuedEntryInfo`.

An attempt on an entry makes these calls:

1. `pop` starts the attempt.
2. `must_postpone` checks whether an earlier entry must be planned first. If not, `mark_snapshot` marks the moment at
   which the attempt reads the cluster.
3. `reserved` or `placed_nothing` reports whether the plan has found a place.
4. `done` removes the entry, or requeues it with a `Wait`. No other call requeues an entry that is in flight.

The cluster goes on changing between steps 2 and 4. For example, the plan finds no Node, and then a Pod ends. An entry
in flight cannot be moved, so such an event is logged, and a change of the item is noted in its info. `done` looks at
both, and activates the entry at once if its result is outdated.

An event that wakes a rejected entry does not end its backoff. Otherwise a stream of events would retry every entry at
full speed. But a later entry could take the freed capacity during that backoff. So the backoff is cut short just
before a later entry would be popped (see `woken_entries`).

Entries that look the same to the filters, such as replicas, wait together as a class. After a matching event they are
tried one by one, until the filters reject one (see `class_representative`).

`now` is always in monotonic seconds, so a jump of the wall clock neither delays nor releases an entry.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import partial
from itertools import islice
from typing import Final

from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import ScheduleWakeup, ignored
from berth_server.queue.backoff import Jitter
from berth_server.queue.class_representative import ClassRepresentatives, no_signature
from berth_server.queue.entry import EntryState, PendingRow, Popped, QueueEntry
from berth_server.queue.entry_info import DRIVER_RESPONSE_SECONDS, QueuedEntryInfo
from berth_server.queue.events import ANYWHERE, ClusterEvent, EventLocation, QueueingHint, QueueingHints
from berth_server.queue.fit_search import FitSearch
from berth_server.queue.non_competing import NonCompetingItems
from berth_server.queue.order import FairShareOrder
from berth_server.queue.postponement import PostponementCheck
from berth_server.queue.pre_check import FitPreCheck
from berth_server.queue.reads import CHANGES_WHEN_AN_ITEM_ENDS, QueueReads
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import NO_HINTS, HintTable, Signature
from berth_server.queue.wait import NOT_TRIED, REJECTED, Wait, WaitReason
from berth_server.queue.woken_entries import POSTPONED_WORK, REJECTED_WORK

_Brake = Callable[[QueueEntry], Wait | None]
"""Returns a wait for an entry that must not be tried now, because the binds of its workload fail."""
_CHANGES_OF_CAPACITY: Final = (ChangeKind.CANDIDATE_ADDED, ChangeKind.CANDIDATE_REMOVED, ChangeKind.CANDIDATE_CAPACITY)


def _never() -> bool:
    return False


class SchedulingQueue(QueueReads):
    """The scheduling queue. Only `placement` changes it, and each change costs amortised O(log n).

    - An entry is in one state at a time, and only one attempt has it.
    - An event that arrives during an attempt is logged, and `done` applies it, so no wake-up is lost.
    """

    __slots__ = ("_classes", "_hints", "_jitter", "_non_competing", "_postponement")

    def __init__(
        self,
        hints: QueueingHints,
        jitter: Jitter,
        schedule_wakeup: ScheduleWakeup = ignored,
        signature: Callable[[str], Signature] = no_signature,
        notify: Callable[[], None] = lambda: None,
        *,
        on_priority_inversion: Callable[[], None] = lambda: None,
        shares: FairShareOrder | None = None,
    ) -> None:
        """Create an empty queue. `hints` must have every reason that a rejection can name.

        `schedule_wakeup` is called with the end of each backoff and retry delay. `signature` returns the signature of
        an entry, given its UID. `notify` is called whenever `pop` may have something new. `on_priority_inversion` is
        called whenever an entry is planned before a woken entry of higher priority, because the limit on wasted work is
        reached.
        """
        self._hints = HintTable(hints)
        self._jitter = jitter
        self._queues = SubQueues(schedule_wakeup, notify, shares or FairShareOrder())
        """The entries, each in the container of its state."""
        self._fit_search = FitSearch(self._queues, self._hints, notify)
        """Decides which class is tried next."""
        self._classes = ClassRepresentatives(self._queues, self._fit_search, signature, schedule_wakeup)
        """Decides which member of a class is tried next."""
        self._non_competing = NonCompetingItems(self._queues, self._fit_search)
        self._postponement = PostponementCheck(self._queues, self._fit_search, self._hints, on_priority_inversion)

    def set_signer(self, signature: Callable[[str], Signature]) -> None:
        """From now on, let the entries with equal results of `signature` wait as one class."""
        self._classes.signature = signature

    def set_pre_check(self, pre_check: FitPreCheck) -> None:
        """From now on, try only the woken classes that `pre_check` cannot rule out."""
        self._fit_search.pre_check = pre_check

    # --- adding, changing and removing entries -----------------------------------------------------------------------

    def add(self, entry: QueueEntry, now: float, *, reset: bool = False) -> None:
        """Add an entry as active. If its UID is already queued, update the entry and activate it."""
        info = self._queues.info_by_uid.get(entry.uid)
        if info is None:
            self._queues.enter(self._store(QueuedEntryInfo(entry)), EntryState.ACTIVE)
            return
        if info.entry != entry:
            self._replace_entry(info, entry, now)
        self._activate(info, now, reset=reset)

    def add_as_ineligible(self, entry: QueueEntry, reason: str, message: str, now: float) -> None:
        """Add or move an entry to the unschedulable entries, where it waits for a change of the item itself.

        An entry in flight is activated instead, so that its next attempt finds out why the item must wait.
        """
        info = self._queues.info_by_uid.get(entry.uid)
        if info is None:
            info = self._store(QueuedEntryInfo(entry))
        elif info.state is EntryState.IN_FLIGHT:
            self.add(entry, now)
            return
        else:
            self._classes.try_next_member(info, now)
            self._queues.leave(info)

        self._set_entry(info, entry)
        info.in_own_class = True
        info.wait = Wait(WaitReason.NOT_ELIGIBLE, message, reasons=(reason,))
        self._queues.enter(info, EntryState.UNSCHEDULABLE)
        self._classes.mark_class_unschedulable(info, NO_HINTS)

    def restore(self, row: PendingRow) -> None:
        """Add an entry from a dump, so that listings show it as it was. No event wakes it."""
        if row.entry.uid in self:
            return  # a dump lists an entry twice if the entry changed its state during the listing
        info = QueuedEntryInfo(
            row.entry, unschedulable_count=row.attempts, consecutive_errors=row.errors, in_own_class=True
        )
        self._store(info)
        self.shares.set_due(row.entry.uid, is_due=row.is_due)
        if row.not_before is not None:
            info.backoff_until = row.not_before
        wait_reason = row.wait_reason or NOT_TRIED.reason
        info.wait = Wait(wait_reason, row.message, until=row.not_before, reasons=row.reasons)

        self._queues.enter(info, row.state)
        if row.state is EntryState.UNSCHEDULABLE:
            self._classes.mark_class_unschedulable(info, NO_HINTS)

    def replace_entry(self, entry: QueueEntry, now: float) -> None:
        """Replace an entry that is in flight, without activating it."""
        info = self._queues.info_by_uid.get(entry.uid)
        if info is not None and info.state is EntryState.IN_FLIGHT:
            self._replace_entry(info, entry, now)

    def remove(self, uid: str, now: float) -> None:
        """Remove an entry in any state. This also ends its attempt, if one is in flight."""
        info = self._queues.info_by_uid.pop(uid, None)
        if info is not None:
            self._queues.leave(info)
            self._queues.trees -= info.entry.is_group
            self._classes.forget(info, now)
            self.shares.set_due(uid, is_due=False)
            self.shares.count_entry(info.entry, -1)

    def set_due(self, uid: str, now: float, *, is_due: bool) -> None:
        """Let a Run that has waited long go before the Runs of smaller shares, or end that."""
        info = self._queues.info_by_uid.get(uid)
        if info is None or self.shares.is_due(uid) == is_due:
            return
        self._replace_entry(info, info.entry, now, is_due=is_due)
        self._activate(info, now, reset=False)

    def activate(self, uid: str, now: float, *, reset: bool = False) -> bool:
        """Activate an entry because its item changed. Pass `reset` if the spec changed, to clear failures and backoff.

        For an entry in flight this takes effect when the attempt is done. Returns False if the entry is unknown.
        """
        info = self._queues.info_by_uid.get(uid)
        if info is None:
            return False
        self._activate(info, now, reset=reset)
        return True

    def on_cluster_event(self, event: ClusterEvent, now: float, location: EventLocation = ANYWHERE) -> int:
        """Wake the classes that wait for `event`, and return how many were activated or added to the search.

        The event is also logged for the attempts in flight, which check it when they are done.
        """
        self._queues.in_flight_events.append(event, location)
        if event.change in _CHANGES_OF_CAPACITY:
            self.shares.resize(event.pool)
        self._fit_search.on_cluster_event(event, location)
        woken = self._queues.unschedulable.woken_by(event)
        if not woken:
            return 0
        return self._classes.wake_classes([each for each in woken if each.usable_candidates.includes(location)], now)

    def refresh(self, uid: str, now: float) -> None:
        """Give the entry's class an attempt for the sake of its message, if it was ruled out without one."""
        entry_class = self._queues.unschedulable.class_of(uid)
        if entry_class is not None and entry_class.is_in_fit_search:
            self._classes.refresh(entry_class, now)

    def invalidate_requirements(self, dependencies: Iterable[Hashable], now: float) -> None:
        """Note a change of what the requirements of some classes depend on. Call this before `on_cluster_event`."""
        if self._fit_search.has_dependencies:
            for dependency in dependencies:
                self._classes.invalidate_requirements(dependency, now)

    def _store(self, info: QueuedEntryInfo) -> QueuedEntryInfo:
        self._queues.info_by_uid[info.entry.uid] = info
        self._queues.trees += info.entry.is_group
        self.shares.count_entry(info.entry, 1)
        return info

    def _set_entry(self, info: QueuedEntryInfo, entry: QueueEntry, *, is_due: bool | None = None) -> None:
        """Change the fields that order an entry, which must be in no heap."""
        self.shares.count_entry(entry, 1)
        self.shares.count_entry(info.entry, -1)
        info.entry = entry
        if is_due is not None:
            self.shares.set_due(entry.uid, is_due=is_due)

    def _activate(self, info: QueuedEntryInfo, now: float, *, reset: bool) -> None:
        """Activate this very entry, as after a change of its item. For an entry in flight, leave that to `done`."""
        info.usable_candidates = None
        if info.state is EntryState.IN_FLIGHT:
            info.was_activated_in_flight = True
            info.must_reset_at_done |= reset
            return

        # A preemptor has a long backoff, because every victim that goes is an event that wakes all preemptors. Once the
        # entry itself is activated, as after its own last victim, it gets the ordinary backoff instead.
        was_preempting = info.is_preempting
        if was_preempting:
            info.end_preemptor_backoff(self._jitter)
        if reset:
            info.reset_failures()
        self._end_wait(info, now, has_new_backoff=was_preempting)

    def _end_wait(self, info: QueuedEntryInfo, now: float, *, has_new_backoff: bool) -> None:
        """Move a waiting entry to ACTIVE, or to BACKOFF if its backoff has not ended."""
        info.must_be_tried = True  # `pop` starts an attempt even if the entry's class waits
        if info.state is EntryState.ACTIVE:
            return

        must_back_off = info.backoff_until > now and info.state is not EntryState.RETRY_DELAY
        state = EntryState.BACKOFF if must_back_off else EntryState.ACTIVE
        if state is not info.state or has_new_backoff:  # a new backoff needs a new timer
            self._queues.leave(info)
            self._queues.enter(info, state)

    def _replace_entry(
        self, info: QueuedEntryInfo, entry: QueueEntry, now: float, *, is_due: bool | None = None
    ) -> None:
        """Replace an entry. One that waits is added to its sub-queue again, because its position may change."""
        self._classes.try_next_member(info, now)
        if info.state is EntryState.IN_FLIGHT:
            self._queues.woken_entries.discard(entry.uid)
            self._set_entry(info, entry, is_due=is_due)
            return
        self._queues.leave(info)
        self._set_entry(info, entry, is_due=is_due)
        self._queues.enter(info, info.state)

    # --- the calls of an attempt ----------------------------------------------------------------------------------

    def pop(
        self, now: float, limit: int = 1, brake: _Brake | None = None, must_pause: Callable[[], bool] = _never
    ) -> list[Popped]:
        """Start attempts on the next entries, at most `limit`.

        A backoff can end early in two ways:

        - If no entry is active, the backoff that is due first ends. Groups, preemptors and entries with an error are
          exempt.
        - A woken entry in backoff is taken in place of a later entry of its pool.

        An entry is passed over, and waits without an attempt, if it joins a waiting class or `brake` returns a wait.

        Finding an entry's class takes time, so the call returns early once `must_pause()`, even if `ready` is still
        true.
        """
        self.run_expired_timers(now)
        is_non_competing = partial(self._non_competing.includes, must_pause=must_pause)
        popped: list[Popped] = []
        while len(popped) < limit:
            self._classes.replace_overtaken_representatives(now)
            for pool in list(self._fit_search.pools_to_search):
                self._classes.activate_first_fit(pool, now)
                if must_pause():
                    break
            info = self._queues.take_next(now, is_non_competing)
            if info is None and not popped and (outdated := self._fit_search.take_class_to_refresh()):
                self._classes.refresh(outdated, now)
                info = self._queues.take_next(now, is_non_competing)
            if info is None:
                break
            if popped and popped[-1].entry.is_group and is_non_competing(info):
                # Leave it to `pop_non_competing`, or it would wait for the trees of this batch.
                self._queues.enter(info, info.state)
                break

            if self._is_passed_over(info, brake, now):
                if must_pause():
                    break
                continue

            popped.append(self._start_attempt(info, now))
            if self._must_end_batch_after(info, must_pause):
                break
        return popped

    def pop_non_competing(
        self, now: float, limit: int, brake: _Brake | None, must_pause: Callable[[], bool]
    ) -> list[Popped]:
        """Like `pop`, for the items that may be planned beside the attempts in flight. See `queue.non_competing`."""
        if not self._queues.trees:
            return []  # as in a burst of Pods, which must not pay for the comparison
        popped = []
        for info in islice(self._non_competing.among_active(must_pause), limit):
            self._queues.leave(info)
            info.is_non_competing = True
            if not self._is_passed_over(info, brake, now):
                popped.append(self._start_attempt(info, now))
        return popped

    def _is_passed_over(self, info: QueuedEntryInfo, brake: _Brake | None, now: float) -> bool:
        return self._classes.try_to_join_class(info, now) or self._try_to_brake(info, brake, now)

    def _try_to_brake(self, info: QueuedEntryInfo, brake: _Brake | None, now: float) -> bool:
        """Let a popped entry wait without an attempt, if `brake` has a wait for it. Return whether the entry waits."""
        wait = brake(info.entry) if brake else None
        if wait is None:
            return False
        self._classes.try_next_member(info, now)
        self._queues.woken_entries.discard(info.entry.uid)
        info.wait = wait
        self._queues.enter(info, EntryState.RETRY_DELAY)
        return True

    def _start_attempt(self, info: QueuedEntryInfo, now: float) -> Popped:
        info.must_be_tried = False
        info.started_at = now
        info.work = 0
        info.has_reserved = False
        info.has_inverted_priority = False
        self._queues.enter(info, EntryState.IN_FLIGHT)
        self._classes.start_driver_timeout(info, now)
        return Popped(info.attempt_number, info.entry)

    def _must_end_batch_after(self, info: QueuedEntryInfo, must_pause: Callable[[], bool]) -> bool:
        """Whether the next entry in queue order depends on the result of this one, or time is up."""
        entry = info.entry
        if self._classes.has_successor(info) or self._fit_search.is_searching(entry.pool):
            return True
        if self.shares.has_competitor(entry):
            return True
        if self._queues.trees and info.was_ever_unschedulable and len(self._queues.woken_entries) > 1:
            return True  # until it is planned, this entry hides the next woken one from `take_next`
        if info.wait.reason is WaitReason.POSTPONED and info.was_ever_unschedulable:
            return True  # places are being freed, and each would postpone a whole batch again
        # Only an entry whose signature was computed has taken noticeable time.
        return info.signature is not None and must_pause()

    def mark_snapshot(self, attempt: int, now: float) -> bool:
        """Record that the attempt takes its snapshot now, so that only later events can activate the entry again.

        An attempt can plan more than once, so this drops its earlier result. Returns False if the attempt is over.
        """
        info = self._queues.in_flight.get(attempt)
        if info is None:
            return False
        self._queues.in_flight_events.mark_snapshot(attempt)
        self._queues.waits_before_done.pop(attempt, None)
        self._queues.woken_entries.discard(info.entry.uid)  # later entries no longer have to wait for this one
        self._fit_search.unselect(info.entry.pool, info.entry.uid)
        self._classes.refresh_signature(info, now)
        return True

    def count_work(self, attempt: int, work: int) -> None:
        """Add to the work of an attempt. If the attempt is wasted, `done` charges that to the `WastedWorkLimiter`."""
        info = self._queues.in_flight.get(attempt)
        if info is not None:
            info.work += work

    def placed_nothing(self, attempt: int, wait: Wait, now: float) -> None:
        """Record that the attempt has placed nothing, and the wait that its `done` will bring.

        With that wait, `must_postpone` can tell that an event has woken this entry even before its `done` arrives.
        """
        if attempt in self._queues.in_flight:
            self._queues.note_planned(attempt)
            self._queues.waits_before_done[attempt] = wait
            self._queues.in_flight[attempt].done_expected_by = now + DRIVER_RESPONSE_SECONDS

    def must_postpone(self, attempt: int, now: float) -> bool:
        """Whether the attempt must be postponed, because an earlier, woken entry would be planned after it."""
        info = self._queues.in_flight.get(attempt)
        if info is None or (info.is_non_competing and self._is_still_non_competing(info, now)):
            return False
        if not self.shares.has_competitor(info.entry):
            return self._must_wait_for_another(info, (), now)
        with self._queues.as_before_pop_of(info) as popped_later:
            return self._must_wait_for_another(info, popped_later, now)

    def _is_still_non_competing(self, info: QueuedEntryInfo, now: float) -> bool:
        self._classes.activate_first_fit(info.entry.pool, now)  # a place may have been freed since the Pop
        return self._non_competing.includes(info, _never)

    def _must_wait_for_another(
        self, info: QueuedEntryInfo, popped_later: Sequence[QueuedEntryInfo], now: float
    ) -> bool:
        self._classes.replace_overtaken_representatives(now)
        for pool in info.entry.all_pools:
            self._classes.activate_first_fit(pool, now)  # a place may have been freed since the Pop
        return self._postponement.must_postpone(info, popped_later, now)

    def may_fit_before(self, entry: QueueEntry, now: float) -> bool:
        """Whether this or an earlier entry of the pool is woken, and has yet to be planned or ruled out."""
        self._classes.activate_first_fit(entry.pool, now)
        first = self._queues.woken_entries.first_woken_in_pools_of(entry)
        is_earlier = first is not None and self.shares.order_of(first) <= self.shares.order_of(entry)
        return is_earlier or entry.pool in self._fit_search.pools_to_search

    def reserved(self, attempt: int, now: float) -> None:
        """Record that the attempt made a reservation, so that the next entry of its class is tried."""
        info = self._queues.in_flight.get(attempt)
        if info is not None:
            self._queues.waits_before_done.pop(attempt, None)
            info.has_reserved = True
            self._queues.note_planned(attempt)
            self._classes.record_success(info, now)

    def done(self, attempt: int, wait: Wait | None, now: float) -> bool:
        """End an attempt. Without a `wait`, its entry is removed. Returns False, with no effect, if it has ended.

        Raises KeyError, with no effect, for a reason that is not in the hint table.
        """
        info = self._queues.in_flight.get(attempt)
        if info is None:
            return False
        if wait is None:
            self.remove(info.entry.uid, now)
            return True

        hints = self._hints.of_wait(wait)
        has_missed_event = self._queues.in_flight_events.has_missed_event(attempt, info.entry, hints)
        missed_locations = (
            self._queues.in_flight_events.missed_locations(attempt, hints) if info.entry.is_group else [ANYWHERE]
        )
        self._queues.leave(info)
        self._charge_if_wasted(info, wait, now)
        if self._has_other_cause(info, wait):
            self._fit_search.request_message_refresh(info.entry.pool)  # other messages may be as wrong
        if wait.reason in (WaitReason.PREEMPTING, WaitReason.NOMINATED):
            self._classes.record_success(info, now)  # the next entry of its class may be able to preempt too

        # A change of the item or a matching event during the attempt makes the result outdated. The entry is tried
        # again.
        if info.was_activated_in_flight:
            self._requeue_alone(info, wait, now)
            self._activate(info, now, reset=info.must_reset_at_done)
        elif (
            has_missed_event
            and wait.applies_to_class
            and (info.entry.is_group or self._fit_search.has_woken_classes(info.entry.pool))
        ):
            self._requeue_to_wait(info, wait, hints, now)
            self._classes.wake_class_of(info, now, missed_locations)
        elif has_missed_event:
            self._requeue_alone(info, wait, now)
            self._end_wait(info, now, has_new_backoff=False)
        else:
            self._requeue_to_wait(info, wait, hints, now)
        info.was_activated_in_flight = False
        info.must_reset_at_done = False
        return True

    def _has_other_cause(self, info: QueuedEntryInfo, wait: Wait) -> bool:
        """Whether an entry's reasons have changed, other than from one lack of capacity to another."""
        if info.wait.reason not in REJECTED or wait.reason not in REJECTED or info.wait.reasons == wait.reasons:
            return False
        common_hints = self._hints.of_wait(info.wait) & self._hints.of_wait(wait)
        return not any(hint.change in CHANGES_WHEN_AN_ITEM_ENDS for hint in common_hints)

    def _charge_if_wasted(self, info: QueuedEntryInfo, wait: Wait, now: float) -> None:
        """Count the work of an attempt that was postponed, or that cut a backoff short and placed nothing."""
        wasted_work = self._queues.woken_entries.wasted_work
        if wait.reason is WaitReason.POSTPONED:
            wasted_work.charge(POSTPONED_WORK, info.started_at, now)
        elif info.has_cut_backoff and wait.reason in REJECTED:
            wasted_work.charge(REJECTED_WORK + info.work, info.started_at, now)

    def _requeue_to_wait(self, info: QueuedEntryInfo, wait: Wait, hints: frozenset[QueueingHint], now: float) -> None:
        """Requeue an entry whose result still holds. If it waits for an event, one that matches `hints` wakes it."""
        if wait.applies_to_class:
            self._requeue_with_class(info, wait, now)
        else:
            self._requeue_alone(info, wait, now)
        if info.state is EntryState.UNSCHEDULABLE:
            self._classes.mark_class_unschedulable(info, hints)

    def _requeue_with_class(self, info: QueuedEntryInfo, wait: Wait, now: float) -> None:
        """Requeue an entry whose rejection holds for all equal entries, so that none of them is tried."""
        state = info.begin_wait(wait, now, self._jitter)
        if state is not EntryState.ACTIVE:
            self._classes.try_next_member(info, now, rejects_whole_class=True)
        self._classes.ensure_signature(info)
        info.in_own_class = False
        self._queues.enter(info, state)

    def _requeue_alone(self, info: QueuedEntryInfo, wait: Wait, now: float) -> None:
        """Requeue an entry whose result says nothing about equal entries. If it must wait, the next one is tried."""
        state = info.begin_wait(wait, now, self._jitter)
        if state is not EntryState.ACTIVE:
            self._classes.try_next_member(info, now)
        info.in_own_class = state is EntryState.UNSCHEDULABLE
        self._queues.enter(info, state)

    # --- timers and status updates -----------------------------------------------------------------------------------

    def run_expired_timers(self, now: float) -> None:
        """End the backoffs, retry delays and waits for a driver that have expired."""
        self._classes.run_expired_timers(now)
        self._queues.end_timers(now)

    def next_deadline(self) -> float:
        """Return when the next timer expires, in monotonic seconds, or infinity if there is none."""
        return min(self._queues.next_deadline(), self._classes.next_deadline())

    @property
    def has_unreported(self) -> bool:
        """Whether any entry is queued for `take_unreported`."""
        return self._classes.has_unreported

    def take_unreported(self) -> tuple[str, str] | None:
        """Return the UID of an entry that needs a status update, and the message of its class's latest rejection.

        A member that waits with its class has no attempt of its own that would write its status.
        Return None if the next queued entry needs no update now. Call this again while `has_unreported` is true.
        """
        return self._classes.take_unreported()
