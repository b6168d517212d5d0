"""Decides what the status of a pending item says.

An attempt reports why the item waits. The reporter records an Event, and has `item_writes` write the new status.

A nomination (`nominatedNodeName`) changes in the table of kept places at once, and its write is owed until it succeeds.
A nomination that cannot come true is withdrawn with the message that says why. If the item only waits for its group,
the nomination lasts for `GROUP_WAIT_SECONDS` first.

A preemption writes its preemptor's nomination through `nominate` and `confirm`. While it runs, attempts record only
Events for that item. A reserved item that waits for its claims or its caller is nominated too, through `reserved`.

A nomination is one of the kept places of `state.kept_places`, so other items must leave that capacity free.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from typing import Final

from berth_server.framework.extension_points import PluginError
from berth_server.framework.recheck import recheck
from berth_server.kinds.pod.eligibility import why_declined
from berth_server.kinds.pod.writes import shows_rejection
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.item import Item, Stage, is_waiting
from berth_server.objects.stored_texts import NO_CALLER, says_no_caller
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.priorities import record_priority_warning
from berth_server.placement.context.reader import Reader
from berth_server.placement.status.item_writes import STATUS_MESSAGE, WITHDRAWN_NOMINATION, ItemStatusWrites
from berth_server.placement.status.wanted_status import StatusComparer, WantedStatus
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.reconciler import MESSAGES_A_SECOND, Reconciler
from berth_server.placement.writes.requests import ref_of
from berth_server.queue.entry import EntryState
from berth_server.queue.scheduling_queue import SchedulingQueue
from berth_server.state.cluster import ClusterState
from berth_server.state.kept_places import KeepCause, KeptPlace
from berth_server.state.reservations import Reservations
from berth_server.state.trial import Trial

GROUP_WAIT_SECONDS: Final = 60.0
"""How long a member keeps its nomination while its tree is incomplete.

A controller creates the Pods and groups of a tree in any order, so a nominated Pod may be seen before its PodGroup. But
a nomination keeps capacity from other Pods, and the PodGroup may never come.
"""
_END_OF_NOMINATION: Final = "the end of a nomination"
"""With an item's UID, the key under which the reconciler times GROUP_WAIT_SECONDS."""
_NEXT_OF_BACKLOG: Final = (STATUS_MESSAGE, "")
"""The reconciler's key for the next report from a backlog. It has no UID, because the item is not known yet."""
_SLOW_BIND: Final = KeepCause.CLAIMS
"""The cause of a reserved item's kept place, whether the item waits for its claims or for its caller."""


class PendingStatusReporter:
    """Shows in the status of each pending item why it waits. No decision waits for these writes.

    A label can leave an item to a caller. The rejection of such an item ends with the words NO_CALLER while no caller
    waits in line for it, so that a new leader can tell. `correct_no_caller_ending` keeps that ending true between
    attempts.

    One message can be meant for thousands of items, such as the members of a gang. These wait in a backlog, and are
    reported one at a time, as the rate of messages allows. So the cost does not grow with the number of pending items.
    The queue has a second backlog, for the items that share a message because their scheduling inputs are equal.
    """

    def __init__(
        self,
        reader: Reader,
        ingest: Ingest,
        reservations: Reservations,
        queue: SchedulingQueue,
        reconciler: Reconciler,
        telemetry: Telemetry,
        *,
        members: Callable[[str], Iterable[Item]],
    ) -> None:
        """`members` returns the pending members of a group tree, given the UID of its root."""
        self._reader = reader
        self._ingest = ingest
        self._reservations = reservations
        self._queue = queue
        self._reconciler = reconciler
        self._telemetry = telemetry
        self._members_of_tree = members
        self._comparer = StatusComparer(reader)
        self._writes = ItemStatusWrites(reader, ingest, reservations, reconciler, self._comparer)
        self._backlog: OrderedDict[str, WantedStatus] = OrderedDict()
        """The messages of group members and declined items that have yet to be reported, by UID."""

    # --- one item -------------------------------------------------------------------------------------------------

    def waits(self, item: Item, message: str, event_text: str = "", *, reason: str = "", decision_id: str = "") -> None:
        """Report why an item is pending, in an Event and in its status.

        `event_text` replaces the message in the Event. `reason` is empty if the filters rejected the item.
        """
        self._report(item, WantedStatus(message, reason, decision_id), event_text)

    def _report(self, item: Item, wanted: WantedStatus, event_text: str = "") -> None:
        if self._is_reserved_by_caller(item.uid):
            return  # it does not wait for a place
        text = event_text or wanted.message
        self._telemetry.recorder.record(ref_of(item), "FailedScheduling", text, decision_id=wanted.decision_id)
        record_priority_warning(self._reader.state, self._telemetry.recorder, item)
        if self._reader.state.kept_places.is_preempting(item.uid):
            return  # the preemption writes the item's status

        self._schedule_end_of_nomination(item, wanted)
        if self._has_futile_nomination(item, wanted):
            self.withdraw(item.uid, wanted.message, wanted.reason)
        else:
            self._write_if_new(item, replace(wanted, owes_nomination=self._writes.owes_nomination(item.uid)))

    def _write_if_new(self, item: Item, wanted: WantedStatus) -> None:
        if item.stage is Stage.PENDING and self._comparer.needs_write(item, wanted):
            self._writes.wanted[item.uid] = wanted
            self._writes.schedule(item)
        else:
            self._writes.cancel(item.uid)

    def forget(self, uid: str) -> None:
        """Forget an item that is no longer pending."""
        self._writes.forget(uid)
        self._reconciler.forget((_END_OF_NOMINATION, uid))
        self._backlog.pop(uid, None)

    def _is_reserved_by_caller(self, uid: str) -> bool:
        reservation = self._reservations.of_item(uid)
        return reservation is not None and reservation.is_callers

    # --- the ending NO_CALLER -------------------------------------------------------------------------------------

    def correct_no_caller_ending(self, item: Item) -> None:
        """Add or remove the ending NO_CALLER in the status of a rejected item, after its caller has left or come.

        That ending tells a new leader that no caller has a turn in line for the item.
        """
        if not self._has_wrong_ending(item):
            return
        if self._reader.state.kept_places.is_preempting(item.uid):
            return  # the preemption writes the item's status

        wanted = self._writes.wanted.get(item.uid) or WantedStatus(item.message.removesuffix(NO_CALLER))
        if is_waiting(item) and self._writes.is_still_true(item, wanted):
            # A write with the old ending may be in flight. Writes are compared by the identity of their status, so
            # store a copy. Otherwise the end of that write would count as the end of this one.
            self._writes.wanted[item.uid] = replace(wanted)
            self._writes.schedule(item)

    def _has_wrong_ending(self, item: Item) -> bool:
        """Whether the item shows a rejection that this replica must correct by adding or removing NO_CALLER."""
        if not item.message:
            return False
        has_ending = says_no_caller(item.message)
        needs_ending = self._comparer.lacks_caller(item)
        if has_ending == needs_ending:
            return False
        is_ours = self._reader.replica.leader and self._reader.kind(item).eligibility.is_ours(item)
        return is_ours and shows_rejection(item)

    # --- the backlog ----------------------------------------------------------------------------------------------

    def group_waits(self, uid: str, message: str, decision_id: str = "", reason: str = "") -> None:
        """Queue a message for the pending members of a tree."""
        members = list(self._members_of_tree(uid))
        tree_awaits_termination = awaits_termination(self._reader.state, members)
        wanted = WantedStatus(message, reason, decision_id, tree_awaits_termination=tree_awaits_termination)
        for item in members:
            self._backlog[item.uid] = wanted
        self.schedule_messages()

    def member_waits(self, uid: str, message: str, reason: str) -> None:
        """Replace the message that `group_waits` has just queued for a member."""
        queued = self._backlog.get(uid)
        if queued is not None:
            self._backlog[uid] = replace(queued, message=message, reason=reason, decision_id="")

    def paused(self, items: Iterable[Item], message: str) -> None:
        """Queue a message for items that are not tried, because the binds of their workload are failing.

        This is called in the middle of a pop from the queue. `PopAndDone.take` calls `schedule_messages` afterwards.
        """
        wanted = WantedStatus(message, SCHEDULER_ERROR)
        for item in items:
            if self._comparer.needs_write(item, wanted):
                self._backlog[item.uid] = wanted

    def not_queued(self, item: Item) -> None:
        """Queue a message for a Pod that names this scheduler but is declined, unless the Pod already shows it.

        Berth declines a Pod with the label `runtime`. No other scheduler takes that Pod, so its status must say why.
        """
        declined = why_declined(item, self._reader.kind(item))
        if declined is None:
            return
        reason, message = declined
        wanted = WantedStatus(message, reason)
        if self._comparer.needs_write(item, wanted):
            self._backlog[item.uid] = wanted
            self.schedule_messages()

    def schedule_messages(self) -> None:
        """Schedule the reports from a backlog, if any item has yet to get its message."""
        if self._has_backlog_to_report or self._queue.has_unreported:
            # The messages of a gang's members would delay the next Pod's bind. The last attempt's Done ends this wait.
            has_open_attempts = self._queue.counts()[EntryState.IN_FLIGHT] > 0
            self._schedule_next_report(delay=1 / MESSAGES_A_SECOND if has_open_attempts else 0.0)

    def _schedule_next_report(self, delay: float = 0.0) -> None:
        # The next message may be urgent, so use the lane of urgent messages.
        self._reconciler.reconcile(_NEXT_OF_BACKLOG, self._report_next, Lane.CONDITION, delay)

    @property
    def _has_backlog_to_report(self) -> bool:
        # A standby replica collects declined items, and reports them when it becomes the leader.
        return bool(self._backlog) and self._reader.replica.leader

    def _report_next(self) -> None:
        if self._has_backlog_to_report:
            self._report_next_of_backlog()
        elif self._queue.has_unreported:
            self._report_next_of_queue()
        else:
            return
        self._schedule_next_report()

    def _report_next_of_backlog(self) -> None:
        state = self._reader.state
        uid, wanted = self._backlog.popitem(last=False)
        if uid in state.items and uid not in state.reserved:
            self._report(state.items[uid], wanted)

    def _report_next_of_queue(self) -> None:
        unreported = self._queue.take_unreported()
        if unreported is None:
            return
        entry_uid, message = unreported
        item = self._reader.state.items.get(entry_uid)
        if item is None:
            self.group_waits(entry_uid, message)
        else:
            self.waits(item, message)

    # --- nominations ----------------------------------------------------------------------------------------------

    def nominate(self, uid: str, candidate: str, message: str) -> None:
        """Keep a candidate for a preemptor at once. Nothing is written until `confirm` or `withdraw`."""
        item = self._waiting_item(uid)
        if item is not None:
            self._change_nomination(item, KeptPlace(candidate, KeepCause.PREEMPTION), message)

    async def confirm(self, uid: str, lane: Lane = Lane.EVICT) -> bool:
        """Write an item's nomination, unless it is written already. Return False if that must be tried again.

        The write is conditional, so its success proves that the item still exists as the state shows it.
        """
        await self._writes.write_now(uid, lane)
        # An item that is being bound needs no nomination, unless its bind fails.
        return not self._writes.owes_nomination(uid) or uid in self._reader.state.reserved

    def uids_owed_a_write(self) -> list[str]:
        """Return the UIDs of the items whose status lacks a change of their nomination, except preemptors."""
        uids = []
        for uid, wanted in self._writes.wanted.items():
            if not wanted.owes_nomination or self._reader.state.kept_places.is_preempting(uid):
                continue
            if self._writes.needed_write(uid) is not None:
                uids.append(uid)
        return uids

    def reserved(self, uid: str, candidate: str, message: str, reason: str) -> None:
        """Nominate a reserved item to its candidate, which autoscalers and the next leader respect."""
        item = self._waiting_item(uid)
        if item is None:
            return
        if item.nominated == candidate and item.message == message and uid not in self._writes.wanted:
            return  # the status says so already
        cause = KeepCause.PREEMPTION if self._reader.state.kept_places.is_preempting(uid) else _SLOW_BIND
        self._change_nomination(item, KeptPlace(candidate, cause), message, reason)
        self._writes.schedule(item)

    def withdraw(self, uid: str, message: str, reason: str = "") -> None:
        """End an item's nomination at once, if it has one, and write that in the background."""
        item = self._reader.state.items.get(uid)
        if item is None:
            return
        if not item.nominated and not self._writes.owes_nomination(uid):
            return
        if self._is_reserved_by_caller(uid):
            # Its preemption is over, but its status goes on showing its reservation.
            self._keep_place(item, KeptPlace(item.nominated, _SLOW_BIND))
        elif is_waiting(item):
            self._change_nomination(item, WITHDRAWN_NOMINATION, message, reason)
            self._writes.schedule_without_pause(uid)

    def _waiting_item(self, uid: str) -> Item | None:
        """Return the item, or None if it no longer waits."""
        item = self._reader.state.items.get(uid)
        return item if is_waiting(item) else None

    def _change_nomination(self, item: Item, kept_place: KeptPlace, message: str, reason: str = "") -> None:
        """Change a waiting item's nomination at once, and owe the write. This does not schedule the write."""
        self.forget(item.uid)
        self._writes.wanted[item.uid] = WantedStatus(message, reason, owes_nomination=True)
        self._keep_place(item, kept_place)
        self._ingest.flush_events()

    def _keep_place(self, item: Item, kept_place: KeptPlace) -> None:
        # The state stores a kept place as a related object that comes from this process, and not from a watch.
        self._ingest.put_own(kept_place.related(item))

    def _has_futile_nomination(self, item: Item, wanted: WantedStatus) -> bool:
        """Whether the item has a nomination that can no longer come true."""
        if not item.nominated:
            return False
        is_rejected_by_filters = not wanted.reason
        if is_rejected_by_filters:
            return not self._is_place_being_freed(item, wanted)
        return wanted.rules_out_nomination

    def _is_place_being_freed(self, nominee: Item, wanted: WantedStatus) -> bool:
        """Whether terminating items are freeing the nominated place, or for a member any place of its tree."""
        if nominee.group:
            return wanted.tree_awaits_termination
        return fits_after_termination(self._reader, nominee)

    def _schedule_end_of_nomination(self, item: Item, wanted: WantedStatus) -> None:
        """Schedule the end of a nomination that waits for a group. A later message does not postpone that end."""
        key = (_END_OF_NOMINATION, item.uid)
        if item.nominated and wanted.waits_for_group:
            expire = partial(self._expire_nomination, item.uid, wanted)
            self._reconciler.reconcile(key, expire, Lane.URGENT, GROUP_WAIT_SECONDS)
        else:
            self._reconciler.forget(key)

    def _expire_nomination(self, uid: str, wanted: WantedStatus) -> None:
        state = self._reader.state
        # The tree may have become complete since the message. A reservation or a preemption then owns the nomination.
        if uid not in state.reserved and not state.kept_places.is_preempting(uid):
            self.withdraw(uid, wanted.message, wanted.reason)


def fits_after_termination(reader: Reader, item: Item) -> bool:
    """Whether the item will fit on its nominated candidate once the terminating items there are gone.

    After a preemption, the victims take a while to end. The filters reject the preemptor during that time, but its
    nomination must stay. Once nothing is terminating there any more, a rejection means that the nomination has failed.
    """
    leaving = _terminating_on_nominated(reader.state, item)
    if not leaving:
        return False
    candidate = reader.state.candidate_named(item.pool, item.nominated)
    assert candidate is not None, "something is terminating there"
    cycle = reader.new_cycle(item, "", Trial(reader.state, without=leaving))
    try:
        return recheck(reader.kind(item), cycle, candidate.uid) is None
    except PluginError:
        return False


def awaits_termination(state: ClusterState, members: Iterable[Item]) -> bool:
    """Whether an item is terminating on a candidate that one of the members is nominated to."""
    one_per_candidate = {member.nominated: member for member in members}.values()
    return any(_terminating_on_nominated(state, item) for item in one_per_candidate)


def _terminating_on_nominated(state: ClusterState, item: Item) -> list[str]:
    """Return the UIDs of the terminating items on the candidate to which `item` is nominated."""
    candidate = state.candidate_named(item.pool, item.nominated)
    if candidate is None or candidate.pool != item.pool:
        return []
    return [other.uid for other in state.items_placed_on(candidate.uid) if other.terminating]
