"""Tries one entry of a class at a time, so that one scheduling attempt stands in for the whole class.

A class is a set of entries that look the same to the filters, such as the replicas of a Deployment. For example, 1,000
equal Pods wait, and a Node for three is added. Three Pods are tried and reserved, and the fourth is rejected. The other
996 are not tried at all.

The member that is being tried is the class's representative. It leaves the unschedulable entries, and passes through
the other sub-queues like any entry:

1. An event wakes the class. `wake_class` makes its first member the representative, and activates it. If several
   classes of the pool are woken, `fit_search` first selects one that fits.
2. When the representative is popped, `try_to_join_class` sends it back if its class has been rejected again meanwhile.
3. If it is reserved, `record_success` activates the next member. If the filters reject it, `mark_class_unschedulable`
   lets the whole class wait for the next event.
4. If it is removed or changes, or its driver does not answer in time, `try_next_member` goes on with the next member.

Any other popped entry, such as a new Pod, joins its waiting class without an attempt. Only an entry that was activated
by itself, for example because its item has changed, is always tried.

An entry whose wait says nothing about equal entries, such as one that is not eligible, waits in a class of its own.

Members that are never tried still need a status that says why they wait, so `take_unreported` hands them out. While a
class is woken, its members may be placed in a moment, so their status waits until the class is rejected again.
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
"""How often a class that is ruled out is checked again, if its wait had a time limit.

A preemptor can gain victims without any event, as when the deletion of a PodGroup lowers its members' priority.
"""


def no_signature(_uid: str) -> Signature:
    """Return no signature, which puts every entry in a class of its own."""
    return None


class ClassRepresentatives:
    """Moves entries between the unschedulable entries and the other sub-queues. Only `SchedulingQueue` calls it."""

    __slots__ = (
        "_driver_deadlines",
        "_fit_search",
        "_may_be_overtaken",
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
        self._driver_deadlines: LazyHeap[str, float] = LazyHeap()
        """By the UID of a popped representative: when its class stops waiting for the driver's answer."""
        self._may_be_overtaken: dict[EntryClass, None] = {}
        """The classes in which a member may overtake the representative before that is planned."""
        self._unreported: OrderedDict[str, None] = OrderedDict()
        """The UIDs of the entries whose status does not show the latest rejection of their class, oldest first."""

    # --- class membership -----------------------------------------------------------------------------------------

    def refresh_signature(self, info: QueuedEntryInfo, now: float) -> None:
        """Recompute the signature of an entry that is not unschedulable. With a new one, it leaves its class.

        Signatures are expensive to compute. If no class waits that the entry could join, the signature is left unset
        until `ensure_signature` needs it. For example, a Pod cannot join a class of gangs.
        """
        signature: Signature = None
        if self._queues.unschedulable.may_have_class_for(info.entry):
            signature = self.signature(info.entry.uid)

        leaves_its_class = signature != info.signature or info.in_own_class  # a class of its own lasts for one wait
        if leaves_its_class:
            self.try_next_member(info, now)
            info.signature = signature
            info.in_own_class = False

    def try_to_join_class(self, info: QueuedEntryInfo, now: float) -> bool:
        """Make a popped entry unschedulable at once if its class is waiting. Return whether it was moved."""
        self.refresh_signature(info, now)
        entry_class = self._waiting_class(info)
        if entry_class is None:
            return False
        if info.must_be_tried:
            return False  # the entry was activated by itself

        is_representative = entry_class.representative_uid == info.entry.uid
        if is_representative and entry_class.is_woken:
            return False
        if is_representative:
            self._drop_representative(entry_class)  # the class was rejected again before the entry was popped
        self._join_class(info, entry_class, now)
        return True

    def _join_class(self, info: QueuedEntryInfo, entry_class: EntryClass, now: float) -> None:
        self._fit_search.unselect(info.entry.pool, info.entry.uid)
        self._queues.enter(info, EntryState.UNSCHEDULABLE)
        info.signature = entry_class.signature  # an equal value, of which all members share one copy
        if entry_class.is_woken:
            # The entry may be placed in a moment, so its status is updated only if the class is rejected again.
            entry_class.members_without_status.append(info.entry.uid)
            self._continue_with_class(entry_class, now)
            self._may_be_overtaken[entry_class] = None
        else:
            self._unreported[info.entry.uid] = None

    def _waiting_class(self, info: QueuedEntryInfo) -> EntryClass | None:
        """Return the class of the entries that are equal to this one, or None if no such entry is unschedulable."""
        return self._queues.unschedulable.find(info.class_id)

    def ensure_signature(self, info: QueuedEntryInfo) -> None:
        """Compute the signature of an entry that the filters rejected, so that its class shares the result."""
        if info.signature is None:
            info.signature = self.signature(info.entry.uid)

    def mark_class_unschedulable(self, info: QueuedEntryInfo, hints: frozenset[QueueingHint]) -> None:
        """Let the class of a newly unschedulable entry wait until an event matches `hints`."""
        entry_class = self._queues.unschedulable.class_of(info.entry.uid)
        assert entry_class is not None
        info.signature = entry_class.signature  # the shared copy, or None in a class of its own
        self._queue_status_updates(entry_class, rejected=info)

        self._queues.unschedulable.mark_unschedulable(entry_class, hints, info.wait)
        self._fit_search.index_class(entry_class, info.entry.uid)
        if info.wait.until is not None:
            self._schedule_wakeup(info.wait.until)

    def _queue_status_updates(self, entry_class: EntryClass, rejected: QueuedEntryInfo) -> None:
        """Queue the members whose status does not show the reasons for which one of them was just rejected."""
        earlier_reasons = entry_class.wait.reasons
        have_reasons_changed = bool(earlier_reasons) and earlier_reasons != rejected.wait.reasons
        # With the same reasons as before, only the members that joined while the class was woken lack them.
        outdated_uids = entry_class.members if have_reasons_changed else entry_class.members_without_status
        self._unreported.update(dict.fromkeys(outdated_uids))
        self._unreported.pop(rejected.entry.uid, None)  # this entry's own attempt reports its status
        entry_class.members_without_status.clear()

    def forget(self, info: QueuedEntryInfo, now: float) -> None:
        """Drop an entry that was removed from the queue. If it represented its class, the next member follows."""
        self._unreported.pop(info.entry.uid, None)
        self.try_next_member(info, now)

    # --- representatives ------------------------------------------------------------------------------------------

    def wake_classes(self, classes: Sequence[EntryClass], now: float) -> int:
        """Wake the classes that wait for one event. Return how many were activated or added to the search."""
        return sum(self.wake_class(entry_class, now, is_alone=len(classes) == 1) for entry_class in classes)

    def wake_class_of(self, info: QueuedEntryInfo, now: float, locations: Iterable[EventLocation]) -> None:
        """Wake the class of an unschedulable entry, if an event that it has missed in these locations can help it."""
        entry_class = self._waiting_class(info)
        assert entry_class is not None
        if any(map(entry_class.usable_candidates.includes, locations)):
            self.wake_class(entry_class, now)

    def wake_class(self, entry_class: EntryClass, now: float, *, is_alone: bool = True) -> bool:
        """Wake a class, and go on with its next member. Return False if a member is being tried already."""
        entry_class.is_woken = True
        return self._continue_with_class(entry_class, now, is_alone=is_alone)

    def _continue_with_class(self, entry_class: EntryClass, now: float, *, is_alone: bool = True) -> bool:
        """Activate a woken class's first member, or add the class to the search, unless a member is being tried."""
        if entry_class.representative_uid != NOBODY or not entry_class.member_heap:
            return False
        # The search is skipped if a class of items is the only one that is woken, because there is nothing to choose
        # from. It is also skipped if members lack a status, which only an attempt can give them.
        pool = entry_class.pools[0]
        # An attempt could cut a woken gang's backoff short.
        may_cut_backoff = self._queues.trees and self._queues.woken_entries.has_woken_in(pool)
        is_worth_a_search = (
            not is_alone or entry_class.is_of_groups or may_cut_backoff or self._fit_search.has_woken_classes(pool)
        )
        if entry_class.indexed is not None and is_worth_a_search and not entry_class.members_without_status:
            self._fit_search.add_woken(entry_class)
        else:
            self._activate_representative(entry_class, now)
        return True

    def activate_first_fit(self, pool: PoolKey, now: float) -> None:
        """Activate the first entry of the pool's woken classes that may fit, whatever its backoff."""
        entry_class = self._fit_search.find_first_fit(pool, now)
        if entry_class is not None:
            self._activate_representative(entry_class, now, skips_backoff=True)
            self._fit_search.mark_selected(pool, entry_class.representative_uid)

    def refresh(self, entry_class: EntryClass, now: float) -> None:
        """Activate the first member of a class in the search, only to update the class's message."""
        self._activate_representative(entry_class, now, skips_backoff=True)

    def invalidate_requirements(self, dependency: Hashable, now: float) -> None:
        """Give the classes whose requirements are outdated an attempt, as soon as they are woken."""
        for entry_class, pin in self._fit_search.invalidate_requirements(dependency):
            if entry_class.is_woken:
                self._continue_with_class(entry_class, now)
            elif pin and pin.because:  # its object may be lost, which no hint of a full pool's rejections covers
                self.wake_class(entry_class, now)

    def replace_overtaken_representatives(self, now: float) -> None:
        """Replace each representative that another member of its class has overtaken in queue order.

        For example, a freed slot wakes a Run of team a. Before its Plan, two Runs of team b end too, so that team b has
        the smaller share. Or a Run of higher priority joins the class.
        """
        order_of = self._queues.shares.order_of
        for entry_class in list(self._may_be_overtaken):
            representative = self._queues.info_by_uid.get(entry_class.representative_uid)
            if representative is None or not entry_class.member_heap:
                del self._may_be_overtaken[entry_class]
            elif entry_class.is_woken and order_of(entry_class.member_heap.first()) < self._queues.order_before(
                representative
            ):
                self._drop_representative(entry_class)
                if representative.state is EntryState.IN_FLIGHT:
                    self._fit_search.unselect(
                        representative.entry.pool, representative.entry.uid
                    )  # its Plan is postponed
                elif not representative.must_be_tried:
                    self._queues.leave(representative)
                    self._join_class(representative, entry_class, now)
                self._continue_with_class(entry_class, now)

    def _activate_representative(self, entry_class: EntryClass, now: float, *, skips_backoff: bool = False) -> None:
        """Make the first member the representative, so that it is tried once its backoff has ended."""
        self._fit_search.discard_woken(entry_class)
        if len(entry_class.member_heap.sub_heaps) > 1:
            self._may_be_overtaken[entry_class] = None
        info = self._queues.info_by_uid[entry_class.member_heap.first().uid]
        entry_class.representative_uid = info.entry.uid
        info.wait = entry_class.wait  # the member may never have been tried itself
        if info.backoff_until > now and not skips_backoff:
            self._swap_for_earliest_backoff(entry_class, info)
        must_back_off = info.backoff_until > now and not skips_backoff
        self._queues.leave(info)
        self._queues.enter(info, EntryState.BACKOFF if must_back_off else EntryState.ACTIVE)

    def _swap_for_earliest_backoff(self, entry_class: EntryClass, first: QueuedEntryInfo) -> None:
        """Swap the backoff of the first member with that of the member whose backoff ends first.

        The first member then keeps its position in the queue, and does not hold up a member that could be tried now.
        """
        earliest = entry_class.backoffs.head()
        if earliest is None:
            return
        earliest_end, donor_uid = earliest
        if earliest_end < first.backoff_until:
            donor = self._queues.info_by_uid[donor_uid]
            first.backoff_until, donor.backoff_until = donor.backoff_until, first.backoff_until
            entry_class.backoffs.push(donor.entry.uid, donor.backoff_until)

    def start_driver_timeout(self, info: QueuedEntryInfo, now: float) -> None:
        """Limit how long the class of a popped entry waits for its driver, which may never answer."""
        entry_class = self._waiting_class(info)
        is_representative = entry_class is not None and entry_class.representative_uid == info.entry.uid
        if is_representative or self._fit_search.is_selected(info.entry.pool, info.entry.uid):
            self._driver_deadlines.push(info.entry.uid, now + DRIVER_RESPONSE_SECONDS)
            self._schedule_wakeup(now + DRIVER_RESPONSE_SECONDS)

    def has_successor(self, info: QueuedEntryInfo) -> bool:
        """Whether another entry of the same class is activated as soon as this one is reserved."""
        entry_class = self._waiting_class(info)
        return entry_class is not None and bool(entry_class.member_heap)

    def record_success(self, info: QueuedEntryInfo, now: float) -> None:
        """Record that the entry was reserved, and try the next member of its class, which may fit too."""
        entry_class = self._waiting_class(info)
        if entry_class is None:
            return
        if entry_class.representative_uid == info.entry.uid:
            self._drop_representative(entry_class)
        self.wake_class(entry_class, now)

    def try_next_member(self, info: QueuedEntryInfo, now: float, *, rejects_whole_class: bool = False) -> None:
        """If the entry represents its class, end that, and activate the next member if the class is woken.

        With `rejects_whole_class` no member is activated, because the entry's rejection applies to them all.
        """
        self._driver_deadlines.discard(info.entry.uid)
        self._fit_search.unselect(info.entry.pool, info.entry.uid)
        entry_class = self._waiting_class(info)
        if entry_class is None or entry_class.representative_uid != info.entry.uid:
            return
        self._drop_representative(entry_class)
        if entry_class.is_woken and not rejects_whole_class:
            self._continue_with_class(entry_class, now)

    def _drop_representative(self, entry_class: EntryClass) -> None:
        self._driver_deadlines.discard(entry_class.representative_uid)
        self._may_be_overtaken.pop(entry_class, None)
        entry_class.representative_uid = NOBODY

    # --- time -----------------------------------------------------------------------------------------------------

    def next_deadline(self) -> float:
        """Return when the next wait of a class, or for a driver, ends, in monotonic seconds, or infinity."""
        return min(self._driver_deadlines.first_rank(default=inf), self._next_wait_end())

    def _next_wait_end(self) -> float:
        head = self._queues.unschedulable.deadlines.head()
        if head is None:
            return inf
        (wait_ends, _serial), _entry_class = head
        return wait_ends

    def run_expired_timers(self, now: float) -> None:
        """Wake the classes whose wait has ended, and stop waiting for the drivers that have not answered in time."""
        while self._next_wait_end() <= now:
            entry_class = self._queues.unschedulable.deadlines.pop()
            assert entry_class is not None
            self.wake_class(entry_class, now)
            if entry_class.is_in_fit_search and entry_class.wait.until is not None:
                # The search may rule the class out without an attempt. No rejection would then start the next wait, so
                # it is started here.
                entry_class.wait = replace(entry_class.wait, until=now + _RECOUNT_SECONDS)
                self._queues.wake_at(entry_class, now + _RECOUNT_SECONDS)

        while self._driver_deadlines.first_rank(default=inf) <= now:
            uid = self._driver_deadlines.pop()
            assert uid is not None
            info = self._queues.info_by_uid.get(uid)
            if info is not None:
                self.try_next_member(info, now)

    # --- pending status updates -----------------------------------------------------------------------------------

    @property
    def has_unreported(self) -> bool:
        """Whether any entry is queued for `take_unreported`."""
        return bool(self._unreported)

    def take_unreported(self) -> tuple[str, str] | None:
        """Return the UID of an entry that needs a status update and its class's message, or None if it needs none."""
        uid, _ = self._unreported.popitem(last=False)
        entry_class = self._queues.unschedulable.class_of(uid)
        if entry_class is None:
            return None
        if entry_class.is_woken and entry_class.representative_uid != NOBODY:
            # The entry may be placed in a moment. It is queued again if its class is rejected first.
            entry_class.members_without_status.append(uid)
            return None
        return uid, entry_class.wait.message
