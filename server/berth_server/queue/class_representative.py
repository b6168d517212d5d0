"""Tries one entry of a class at a time, so that one scheduling attempt stands in for the whole class.

A class is a set of entries that look the same to the filters, such as the replicas of a Deployment. For example, 1,000
equal Pods wait, and a Node for three is added. Three Pods are tried and reserved, and the fourth is rejected. The other
996 are not tried at all.

The members of a cleared class are tried one by one, in queue order. Each such probe ends when the member is reserved,
finishes its attempt, is removed, changes, or times out.

While several classes of a pool are clear, only the first that fits starts a probe: see `fit_search`.

The member that probes leaves the unschedulable pool, and passes through the other sub-queues like any entry:

1. `wake_class` starts its probe, and activates it.
2. When it is popped, `try_to_join_class` returns it to the pool if its class has been blocked again meanwhile.
3. If it is reserved, `record_success` starts the probe of the next member. If it is rejected, `try_next_member` ends
   the probe, and `mark_class_unschedulable` blocks the class.

A popped entry that does not probe, such as a new Pod, joins its class in the pool without an attempt, if that class
waits. An entry that was activated by itself, for example because its item has changed, is always tried.

An entry whose wait says nothing about equal entries, such as one that is not eligible, waits in a class of its own.

Members that are never tried still need a status that says why they wait. `take_unreported` hands them out. While a
class is clear, its members may be placed in a moment, so they are set aside as `newcomers` until it is blocked again.
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace
from math import inf
from typing import Final

from berth_server.objects.candidate import PoolKey
from berth_server.objects.clock import ScheduleWakeup
from berth_server.objects.heap import LazyHeap
from berth_server.queue.entry import EntryState
from berth_server.queue.entry_info import DRIVER_RESPONSE_SECONDS, QueuedEntryInfo
from berth_server.queue.events import EventLocation, QueueingHint
from berth_server.queue.fit_search import FitSearch
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import NOBODY, EntryClass, Signature

_RECOUNT_SECONDS: Final = 300.0
"""A preemptor can gain victims without any event, as when the deletion of a PodGroup lowers its members' priority."""


def no_signature(_uid: str) -> Signature:
    """Return no signature, which puts every entry in a class of its own."""
    return None


class ClassRepresentatives:
    """Moves entries between the unschedulable pool and the other sub-queues. Only `SchedulingQueue` calls it."""

    __slots__ = (
        "_fit_search",
        "_open_to_review",
        "_probe_deadlines",
        "_queues",
        "_schedule_wakeup",
        "_unreported",
        "signature",
    )

    def __init__(
        self,
        queues: SubQueues,
        fit_search: FitSearch,
        signature: Callable[[str], Signature],
        schedule_wakeup: ScheduleWakeup,
    ) -> None:
        self._queues = queues
        self._fit_search = fit_search
        self.signature = signature
        self._schedule_wakeup = schedule_wakeup
        self._probe_deadlines: LazyHeap[str, float] = LazyHeap()
        """The deadline of each in-flight probe, by UID."""
        self._open_to_review: dict[EntryClass, None] = {}
        """The classes in which a member may overtake the probing one before that is planned."""
        self._unreported: OrderedDict[str, None] = OrderedDict()
        """The UIDs of the entries whose status does not show the latest rejection of their class, oldest first."""

    # --- class membership -----------------------------------------------------------------------------------------

    def refresh_signature(self, record: QueuedEntryInfo, now: float) -> None:
        """Recompute the signature of an entry that is not waiting as unschedulable. A change ends the entry's probe.

        Signatures are expensive to compute. If no class waits that the entry could join, the signature is left unset
        until `ensure_signature` needs it. For example, a Pod cannot join a class of gangs.
        """
        signature: Signature = None
        if self._queues.waiting.may_have_class_for(record.entry):
            signature = self.signature(record.entry.uid)

        leaves_its_class = signature != record.signature or record.in_own_class  # a class of its own lasts for one wait
        if leaves_its_class:
            self.try_next_member(record, now)
            record.signature = signature
            record.in_own_class = False

    def try_to_join_class(self, record: QueuedEntryInfo, now: float) -> bool:
        """Move a popped entry into the unschedulable pool if its class waits there. Return whether it was moved."""
        self.refresh_signature(record, now)
        entry_class = self._waiting_class(record)
        if entry_class is None:
            return False
        if record.must_be_tried:
            return False  # the entry was activated by itself

        is_probing = entry_class.representative_uid == record.entry.uid
        if is_probing and entry_class.is_woken:
            return False
        if is_probing:
            self._end_probe(entry_class)  # the class was blocked again before the entry was popped
        self._join_class(record, entry_class, now)
        return True

    def _join_class(self, record: QueuedEntryInfo, entry_class: EntryClass, now: float) -> None:
        self._fit_search.unselect(record.entry.pool, record.entry.uid)
        self._queues.enter(record, EntryState.UNSCHEDULABLE)
        record.signature = entry_class.signature  # an equal value, of which all members share one copy
        if entry_class.is_woken:
            # The entry may be placed in a moment, so its status is updated only if the class is blocked again.
            entry_class.newcomers.append(record.entry.uid)
            self._start_next_probe(entry_class, now)
            self._open_to_review[entry_class] = None
        else:
            self._unreported[record.entry.uid] = None

    def _waiting_class(self, record: QueuedEntryInfo) -> EntryClass | None:
        """Return the class of the entries that are equal to this one, or None if no such entry is unschedulable."""
        return self._queues.waiting.find(record.class_id)

    def ensure_signature(self, record: QueuedEntryInfo) -> None:
        """Compute the signature of an entry that the filters rejected, so that its class shares the result."""
        if record.signature is None:
            record.signature = self.signature(record.entry.uid)

    def mark_class_unschedulable(self, record: QueuedEntryInfo, hints: frozenset[QueueingHint]) -> None:
        """Block the class of a newly unschedulable entry until an event matches `hints`."""
        entry_class = self._queues.waiting.class_of(record.entry.uid)
        assert entry_class is not None
        record.signature = entry_class.signature  # the shared copy, or None in a class of its own
        self._queue_status_updates(entry_class, rejected=record)

        self._queues.waiting.block(entry_class, hints, record.wait)
        self._fit_search.index_class(entry_class, record.entry.uid)
        if record.wait.until is not None:
            self._schedule_wakeup(record.wait.until)

    def _queue_status_updates(self, entry_class: EntryClass, rejected: QueuedEntryInfo) -> None:
        """Queue the members whose status does not show the reasons for which one of them was just rejected."""
        earlier_reasons = entry_class.wait.reasons
        have_reasons_changed = bool(earlier_reasons) and earlier_reasons != rejected.wait.reasons
        # With the same reasons as before, only the members that joined while the class was clear lack them.
        outdated_uids = entry_class.members if have_reasons_changed else entry_class.newcomers
        self._unreported.update(dict.fromkeys(outdated_uids))
        self._unreported.pop(rejected.entry.uid, None)  # this entry's own attempt reports its status
        entry_class.newcomers.clear()

    def forget(self, record: QueuedEntryInfo, now: float) -> None:
        """Drop an entry that was removed from the queue, and end its probe."""
        self._unreported.pop(record.entry.uid, None)
        self.try_next_member(record, now)

    # --- probes ---------------------------------------------------------------------------------------------------

    def clear_classes(self, classes: Sequence[EntryClass], now: float) -> int:
        """Clear the classes that one event has woken. Return how many were activated or added to the search."""
        return sum(self.wake_class(entry_class, now, is_alone=len(classes) == 1) for entry_class in classes)

    def clear_class_of(self, record: QueuedEntryInfo, now: float, places: Iterable[EventLocation]) -> None:
        """Clear the class of an unschedulable entry, which has missed events in these places."""
        entry_class = self._waiting_class(record)
        assert entry_class is not None
        if any(map(entry_class.reach.includes, places)):
            self.wake_class(entry_class, now)

    def wake_class(self, entry_class: EntryClass, now: float, *, is_alone: bool = True) -> bool:
        """Clear a class, and go on with its next member. Return False if a member is being tried already."""
        entry_class.is_woken = True
        return self._start_next_probe(entry_class, now, is_alone=is_alone)

    def _start_next_probe(self, entry_class: EntryClass, now: float, *, is_alone: bool = True) -> bool:
        """Start a probe with a cleared class's first member, or add the class to the search. Not during a probe."""
        if entry_class.representative_uid != NOBODY or not entry_class.waiting:
            return False
        # A single class of items needs no search, and newcomers need an attempt for their status.
        pool = entry_class.pools[0]
        may_cut_backoff = self._queues.trees and self._queues.precedence.has_woken_in(pool)  # that of a gang
        is_worth_a_search = (
            not is_alone or entry_class.is_of_groups or may_cut_backoff or self._fit_search.has_woken_classes(pool)
        )
        if entry_class.indexed is not None and is_worth_a_search and not entry_class.newcomers:
            self._fit_search.add_woken(entry_class)
        else:
            self._start_probe(entry_class, now)
        return True

    def activate_first_fit(self, pool: PoolKey, now: float) -> None:
        """Activate the first entry of the pool's woken classes that may fit, whatever its backoff."""
        entry_class = self._fit_search.find_first_fit(pool, now)
        if entry_class is not None:
            self._start_probe(entry_class, now, skips_backoff=True)
            self._fit_search.mark_selected(pool, entry_class.representative_uid)

    def refresh(self, entry_class: EntryClass, now: float) -> None:
        """Activate the first member of a class in the search, only to update the class's message."""
        self._start_probe(entry_class, now, skips_backoff=True)

    def invalidate_requirements(self, dependency: Hashable, now: float) -> None:
        """Give the classes whose requirements are outdated an attempt, as soon as they are woken."""
        for entry_class in self._fit_search.invalidate_requirements(dependency):
            if entry_class.is_woken:
                self._start_next_probe(entry_class, now)

    def review_probes(self, now: float) -> None:
        """Pass each probe to the member that has overtaken it, if one has.

        For example, a freed slot wakes a Run of team a. Before its Plan, two Runs of team b end too, so that team b has
        the smaller share. Or a Run of higher priority joins the class.
        """
        order_of = self._queues.shares.order_of
        for entry_class in list(self._open_to_review):
            probing = self._queues.records.get(entry_class.representative_uid)
            if probing is None or not entry_class.waiting:
                del self._open_to_review[entry_class]
            elif entry_class.is_woken and order_of(entry_class.waiting.first()) < self._queues.order_before(probing):
                self._end_probe(entry_class)
                if probing.state is EntryState.IN_FLIGHT:
                    self._fit_search.unselect(probing.entry.pool, probing.entry.uid)  # its Plan is postponed
                elif not probing.must_be_tried:
                    self._queues.leave(probing)
                    self._join_class(probing, entry_class, now)
                self._start_next_probe(entry_class, now)

    def _start_probe(self, entry_class: EntryClass, now: float, *, skips_backoff: bool = False) -> None:
        """Move the first member out of the unschedulable pool, so that it is tried once its backoff has ended."""
        self._fit_search.discard_woken(entry_class)
        if len(entry_class.waiting.tracks) > 1:
            self._open_to_review[entry_class] = None
        record = self._queues.records[entry_class.waiting.first().uid]
        entry_class.representative_uid = record.entry.uid
        record.wait = entry_class.wait  # the member may never have been tried itself
        if record.backoff_until > now and not skips_backoff:
            self._swap_for_earliest_backoff(entry_class, record)
        must_back_off = record.backoff_until > now and not skips_backoff
        self._queues.leave(record)
        self._queues.enter(record, EntryState.BACKOFF if must_back_off else EntryState.ACTIVE)

    def _swap_for_earliest_backoff(self, entry_class: EntryClass, first: QueuedEntryInfo) -> None:
        """Swap the backoff of the first member with that of the member whose backoff ends first.

        The first member then keeps its position in the queue, and does not hold up a member that could be tried now.
        """
        earliest = entry_class.backoffs.head()
        if earliest is None:
            return
        earliest_end, donor_uid = earliest
        if earliest_end < first.backoff_until:
            donor = self._queues.records[donor_uid]
            first.backoff_until, donor.backoff_until = donor.backoff_until, first.backoff_until
            entry_class.backoffs.push(donor.entry.uid, donor.backoff_until)

    def start_probe_timeout(self, record: QueuedEntryInfo, now: float) -> None:
        """Start the timeout of a popped entry's probe, so that its class moves on even if the caller never responds."""
        entry_class = self._waiting_class(record)
        is_probing = entry_class is not None and entry_class.representative_uid == record.entry.uid
        if is_probing or self._fit_search.is_selected(record.entry.pool, record.entry.uid):
            self._probe_deadlines.push(record.entry.uid, now + DRIVER_RESPONSE_SECONDS)
            self._schedule_wakeup(now + DRIVER_RESPONSE_SECONDS)

    def has_successor(self, record: QueuedEntryInfo) -> bool:
        """Whether another entry of the same class is activated as soon as this one is reserved."""
        entry_class = self._waiting_class(record)
        return entry_class is not None and bool(entry_class.waiting)

    def record_success(self, record: QueuedEntryInfo, now: float) -> None:
        """Record that the entry was reserved, and try the next member of its class, which may fit too."""
        entry_class = self._waiting_class(record)
        if entry_class is None:
            return
        if entry_class.representative_uid == record.entry.uid:
            self._end_probe(entry_class)
        self.wake_class(entry_class, now)

    def try_next_member(self, record: QueuedEntryInfo, now: float, *, rejects_whole_class: bool = False) -> None:
        """End the entry's probe, if it has one, and activate the next member of a cleared class.

        With `rejects_whole_class` no member is activated, because the entry's rejection applies to them all.
        """
        self._probe_deadlines.discard(record.entry.uid)
        self._fit_search.unselect(record.entry.pool, record.entry.uid)
        entry_class = self._waiting_class(record)
        if entry_class is None or entry_class.representative_uid != record.entry.uid:
            return
        self._end_probe(entry_class)
        if entry_class.is_woken and not rejects_whole_class:
            self._start_next_probe(entry_class, now)

    def _end_probe(self, entry_class: EntryClass) -> None:
        self._probe_deadlines.discard(entry_class.representative_uid)
        self._open_to_review.pop(entry_class, None)
        entry_class.representative_uid = NOBODY

    # --- time -----------------------------------------------------------------------------------------------------

    def next_due(self) -> float:
        """Return when the next probe or the next wait of a class ends, in monotonic seconds, or infinity."""
        return min(self._next_probe_end(), self._next_wait_end())

    def _next_probe_end(self) -> float:
        head = self._probe_deadlines.head()
        if head is None:
            return inf
        probe_ends, _uid = head
        return probe_ends

    def _next_wait_end(self) -> float:
        head = self._queues.waiting.deadlines.head()
        if head is None:
            return inf
        (wait_ends, _serial), _entry_class = head
        return wait_ends

    def run_expired_timers(self, now: float) -> None:
        """End the waits and the probes that have timed out."""
        while self._next_wait_end() <= now:
            entry_class = self._queues.waiting.deadlines.pop()
            assert entry_class is not None
            self.wake_class(entry_class, now)
            if entry_class.is_in_fit_search and entry_class.wait.until is not None:
                # The class is checked by count again in place of an attempt, which would have begun the next wait.
                entry_class.wait = replace(entry_class.wait, until=now + _RECOUNT_SECONDS)
                self._queues.wake_at(entry_class, now + _RECOUNT_SECONDS)

        while self._next_probe_end() <= now:
            uid = self._probe_deadlines.pop()
            assert uid is not None
            record = self._queues.records.get(uid)
            if record is not None:
                self.try_next_member(record, now)

    # --- pending status updates -----------------------------------------------------------------------------------

    @property
    def has_unreported(self) -> bool:
        """Whether any entry is queued for `take_unreported`."""
        return bool(self._unreported)

    def take_unreported(self) -> tuple[str, str] | None:
        """Return the UID of an entry that needs a status update and its class's message, or None if it needs none."""
        uid, _ = self._unreported.popitem(last=False)
        entry_class = self._queues.waiting.class_of(uid)
        if entry_class is None:
            return None
        if entry_class.is_woken and entry_class.representative_uid != NOBODY:
            # The entry may be placed in a moment. It is queued again if its class is blocked first.
            entry_class.newcomers.append(uid)
            return None
        return uid, entry_class.wait.message
