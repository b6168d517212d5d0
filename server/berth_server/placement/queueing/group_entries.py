"""Keeps one queue entry for each tree of groups that has pending members. The members get no entries of their own.

An entry has the UID of the tree's topmost existing group, which is the root unless a parent is missing.

1. `EventHandlers` reports each change of a member or group. If the change can affect the placement, the PodGroup is
   marked as changed.
2. When the timers run next, `flush` updates the entry of each changed tree. So a thousand members that arrive together
   cause one update.
3. If a cheap check shows that the tree is incomplete, such as a gang with 3 of its 4 Pods, the entry waits without an
   attempt. Otherwise it is activated.

A leaf of a tree is a PodGroup.
"""

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Final

from berth_server.groups.model.assembly import groups_below
from berth_server.groups.model.boost import boost_of
from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.relatives import leaf_of_member, leaves_below, topmost_group_of
from berth_server.groups.model.seats import seat_of
from berth_server.groups.model.succeeded import has_succeeded, record_of
from berth_server.objects.candidate import PoolKey
from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import Clock
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import PLACED_BY, Item, Stage
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Deadlines, Timers
from berth_server.placement.context.updates import Update
from berth_server.placement.cycle.left_to_callers import why_left_to_caller
from berth_server.placement.queueing.completeness import TreeCompleteness, WhyIncomplete
from berth_server.placement.queueing.tree_signature import signature_of_tree
from berth_server.placement.queueing.waiting_members import MemberRetryDelays, PodGroupName, WaitingMembers
from berth_server.queue.entry import EntryState, QueueEntry
from berth_server.queue.scheduling_queue import SchedulingQueue
from berth_server.queue.unschedulable import Signature
from berth_server.state.cluster import ClusterState

_CANDIDATE_CHANGES: Final = frozenset({ChangeKind.CANDIDATE_ADDED, ChangeKind.CANDIDATE_REMOVED})
_NEXT_FLUSH: Final = ""
"""The only entry of the flush timer. All changes of one step share it."""

REPORT_SECONDS: Final = 3.0
"""Members learn that their tree is incomplete once it has not changed for this long. Most trees are complete sooner."""

WriteTreeReport = Callable[[str, str, str], None]
"""Given the UID of a tree's entry, a reason and a message, writes those to the pending members of the tree."""


class GroupEntries:
    """Maintains the queue entries of group trees. `EventHandlers` reports every change of a member or group to it.

    A tree can also change without any event of its own members or groups:

    - A member's retry delay ends, or one of the short waits of `completeness` does. A timer then marks the PodGroup.
    - A candidate is added or removed. A placed member counts only while its candidate exists, so `flush` checks for
      each waiting tree whether the same members are dropping out as at its last update (see `groups.model.headcount`).
    """

    def __init__(self, reader: Reader, queue: SchedulingQueue, timers: Timers, report: WriteTreeReport) -> None:
        self._reader = reader
        self._state = reader.state
        self._queue = queue
        self._waiting = WaitingMembers(reader.state)
        self._retry_delays = MemberRetryDelays(reader, timers, on_end=self.member_can_be_tried)
        self._completeness = TreeCompleteness(
            reader,
            timers,
            self._waiting,
            on_gate_wait_end=self._gate_wait_ended,
            on_arrival_wait_end=self._arrival_wait_ended,
        )
        self._flush_timer: Deadlines[str] = timers.deadlines(lambda _: self.flush())
        self._reports = DelayedTreeReports(reader.clock, timers, report)

        self._last_seen_groups: dict[str, Group] = {}
        """The last observed version of each group, by UID."""
        self._changed_leaves: dict[str, None] = {}
        """The UIDs of the PodGroups whose tree has changed since the last flush, as an ordered set."""
        self._have_candidates_changed = False

        self._entry_of_leaf: dict[str, str] = {}
        """For each PodGroup's UID, the UID of its tree's entry as of the last flush."""
        self._incomplete_entries: dict[str, QueueEntry] = {}
        """The entries of trees that lack members. They are cached to avoid recomputing them for each new member."""
        self._last_members_dropping_out: dict[str, frozenset[str]] = {}
        """For each entry, the UIDs of the members that were terminating, cancelled or without their candidate."""
        self._flushed_entries: set[str] = set()
        """The UIDs of the entries that a flush has updated since the last `take_changed_trees`."""

    # --- questions about entries --------------------------------------------------------------------------------------

    def is_queued_with_group(self, item: Item) -> bool:
        """Whether a pending item is queued under its group's entry instead of its own."""
        if not item.group:
            return False
        if self._reader.kind(item).eligibility.lasting_ineligibility(item) is not None:
            return False  # it cannot be scheduled until it changes, so it takes no part in its group
        return leaf_of_member(self._state, item) is not None

    def entry_uid_of(self, item: Item) -> str:
        """Return the UID of the item's queue entry. For a pending group member, that is the entry of its tree."""
        leaf = leaf_of_member(self._state, item)
        if leaf is None or not self.is_queued_with_group(item):
            return item.uid
        return topmost_group_of(self._state, leaf).uid

    def waiting(self, uid: str) -> list[Item]:
        """Return the pending, unreserved members under the entry with this UID, in no particular order."""
        state = self._state
        members: list[Item] = []
        for member_uids in self._waiting_uids_by_leaf(uid):
            members += [state.items[member] for member in member_uids if member not in state.reserved]
        return members

    def _waiting_uids_by_leaf(self, uid: str) -> list[Collection[str]]:
        """Return the UIDs of the unassigned members, as one collection for each PodGroup under this entry."""
        topmost = self._state.groups.get(uid)
        if topmost is None:
            return []
        leaves = [leaf for leaf in leaves_below(self._state, topmost) if self._is_under_entry(leaf, uid)]
        return [self._waiting.uids_in(leaf) for leaf in leaves]

    def _is_under_entry(self, leaf: Group, uid: str) -> bool:
        """Whether a flush has put the PodGroup under this entry. A new or moved one joins its tree only then."""
        return self._entry_of_leaf.get(leaf.uid) == uid

    def entry(self, uid: str) -> QueueEntry | None:
        """Return the current queue entry of a tree, or None if it has no member to place now."""
        topmost = self._state.groups.get(uid)
        members = [item for item in self.waiting(uid) if not self._retry_delays.is_delayed(item.uid)]
        if topmost is None or not members:
            return None
        first_pool, *other_pools = self._pools_of_tree(topmost, members)
        with_share = [item for item in members if item.share is not None and item.pool == first_pool]
        oldest = min(with_share, key=lambda item: (item.arrival, item.name), default=None)
        requested = Counter[str]()
        for item in with_share:
            requested.update(dict(item.requests))
        return QueueEntry(
            uid,
            pool=first_pool,
            priority=topmost.priority,
            arrival=topmost.arrival,
            is_group=True,
            others=tuple(other_pools),
            boost=boost_of(self._state, self._reader.kinds, topmost),  # a partly bound gang goes first
            sort_key=min(map(self._reader.sort_key, members)) if self._reader.sorts_queue else 0,
            ordinal=self._reader.arrivals.ordinal(uid),
            share=None if oldest is None else oldest.share,
            requests=tuple(sorted(requested.items())),
        )

    def _pools_of_tree(self, topmost: Group, members: Sequence[Item]) -> list[PoolKey]:
        """Return the pools whose events can wake the tree."""
        pools = {item.pool for item in members}
        has_topology_key = any(group.key for group in groups_below(self._state, topmost))
        if has_topology_key:
            # Changes of a Node's topology labels are events for the whole kind, not for one pool.
            pools |= {PoolKey(pool.kind, "", "") for pool in pools}
        return sorted(pools, reverse=True)

    def signature(self, uid: str) -> Signature:
        """Return the values that determine whether a tree fits, or None if it must be tried separately.

        Trees with equal signatures get the same result, so the queue tries one on behalf of all. Raises PluginError.
        """
        topmost = self._state.groups.get(uid)
        members = self.waiting(uid)
        if topmost is None or fault_of(self._state, topmost):
            return None  # the tree is gone or invalid
        if any(self._retry_delays.is_delayed(item.uid) for item in members):
            return None
        if why_left_to_caller(self._reader, [*groups_below(self._state, topmost), *members]):
            return None
        return signature_of_tree(self._reader, topmost, members)

    # --- requests of other components -------------------------------------------------------------------------------

    def retry_now(self, uid: str) -> None:
        """Activate the entry of a tree or an item, and end its backoff."""
        self._queue.activate(uid, self._reader.clock.monotonic(), reset=True)

    def take_changed_trees(self) -> set[str]:
        """Flush, and return the UIDs of the trees that have changed since the last call. `PartialGroups` calls this."""
        self.flush()
        uids = self._flushed_entries
        self._flushed_entries = set()
        return uids

    def report_later(self, uid: str, reason: str, message: str) -> None:
        """Show in the status of a tree's pending members why it cannot be evaluated, unless the tree changes soon.

        An empty message cancels the report.
        """
        if message:
            self._reports.schedule(uid, reason, message)
        else:
            self._reports.cancel(uid)

    # --- step 1: marking what has changed ---------------------------------------------------------------------------

    def member_changed(self, before: Item | None, after: Item | None, reserved_on: str | None) -> None:
        """Handle an added, updated or deleted item. `reserved_on` is the UID of its reserved candidate, if any."""
        # The update replaces the member's retry timer. If it also ends the delay, no timer would mark the tree.
        had_retry_timer = before is not None and self._retry_delays.has_timer(before.uid)
        self._replace_member(before, after)
        if self._differs_for_placement(before, after, reserved_on) or had_retry_timer:
            for item in (before, after):
                if item is not None and item.group:
                    self._mark_changed(leaf_of_member(self._state, item))

    def _replace_member(self, before: Item | None, after: Item | None) -> None:
        """Update the waiting members and the timers."""
        # The old version is removed first, because the new one may be in another PodGroup.
        if before is not None and before.group:
            self._stop_waiting(before)
        if after is not None and after.group:
            self._update_waiting(after)
            has_lost_gates = before is not None and before.gates and not after.gates
            if has_lost_gates and self.is_queued_with_group(after):
                self._completeness.start_gate_wait(self.entry_uid_of(after))
        self._completeness.note_member_change(before, after)

    def _differs_for_placement(self, before: Item | None, after: Item | None, reserved_on: str | None) -> bool:
        # The old version counts as placed on its reserved candidate, so the bind of a reserved member is no change.
        old_fields = relevant_fields_of_member(self._state, before, reserved_on)
        new_fields = relevant_fields_of_member(self._state, after, reserved_on=None)
        return old_fields != new_fields

    def _update_waiting(self, member: Item) -> None:
        eligibility = self._reader.kind(member).eligibility
        if eligibility.is_queued(member) and eligibility.lasting_ineligibility(member) is None:
            self._waiting.add(member)
            self._retry_delays.restart(member)
        else:
            self._stop_waiting(member)

    def _stop_waiting(self, member: Item) -> None:
        self._waiting.discard(member)
        self._retry_delays.cancel(member.uid)

    def member_can_be_tried(self, item: Item) -> None:
        """Update the entry of a member whose retry delay ended, or whose reservation ended without an assignment."""
        self._mark_changed(leaf_of_member(self._state, item))

    def group_changed(self, uid: str, *, by_controller: bool = False) -> list[Item]:
        """Handle an added, updated or deleted group. Return the members that now belong under a different entry.

        `by_controller` means that not the group itself has changed, but one of its Jobs or other controllers.
        """
        before = self._last_seen_groups.pop(uid, None)
        after = self._state.groups.get(uid)
        if after is None:
            # The group may still have an entry, if an attempt was in flight when its PodGroups were deleted.
            self._update_entry(uid, self._reader.clock.monotonic())
        else:
            self._last_seen_groups[uid] = after

        if before is not None and after is not None:
            if by_controller or relevant_fields_of_group(before) != relevant_fields_of_group(after):
                self._mark_group_changed(before)
                self._mark_group_changed(after)
            return []

        added_or_deleted = before if after is None else after
        if added_or_deleted is None:
            return []
        self._mark_group_changed(added_or_deleted)
        # While their PodGroup is missing, members have entries of their own.
        return self._waiting_members_of(added_or_deleted)

    def _waiting_members_of(self, group: Group) -> list[Item]:
        if group.kind != POD_GROUP:
            return []
        return [self._state.items[uid] for uid in sorted(self._waiting.uids_in(group))]

    def _mark_group_changed(self, group: Group) -> None:
        leaves = leaves_below(self._state, group)
        if not leaves:
            # A composite with no PodGroups below it can make its whole tree invalid, so update the tree's PodGroups.
            leaves = leaves_below(self._state, topmost_group_of(self._state, group))
        for leaf in leaves:
            self._mark_changed(leaf)

    def cluster_changed(self, change: Update) -> None:
        """Note that candidates were added or removed, because a member counts only while its candidate exists."""
        if not self._waiting.is_empty and any(event.change in _CANDIDATE_CHANGES for event in change.events):
            self._have_candidates_changed = True
            self._schedule_flush()

    def _gate_wait_ended(self, topmost_uid: str) -> None:
        topmost = self._state.groups.get(topmost_uid)
        if topmost is None:
            return
        for leaf in leaves_below(self._state, topmost):
            self._mark_changed(leaf)

    def _arrival_wait_ended(self, name: PodGroupName) -> None:
        leaf = self._state.groups.named(POD_GROUP, *name)
        # Update only a tree that waits as incomplete. For a tree that does not fit, that would end its backoff.
        if leaf is not None and topmost_group_of(self._state, leaf).uid in self._incomplete_entries:
            self._mark_changed(leaf)

    def _mark_changed(self, leaf: Group | None) -> None:
        """Have the next `flush` update the entry of this PodGroup's tree."""
        if leaf is not None:
            self._changed_leaves[leaf.uid] = None
            self._schedule_flush()

    def _schedule_flush(self) -> None:
        self._flush_timer.set_earliest(_NEXT_FLUSH, self._reader.clock.monotonic())

    # --- steps 2 and 3: updating the entries --------------------------------------------------------------------------

    def flush(self) -> None:
        """Update the entries of all trees that have changed."""
        if self._have_candidates_changed:
            self._have_candidates_changed = False
            self._mark_trees_affected_by_candidates()
        if self._changed_leaves:
            now = self._reader.clock.monotonic()
            for uid in self._take_changed_entries():
                self._flushed_entries.add(uid)
                self._update_entry(uid, now)

    def _mark_trees_affected_by_candidates(self) -> None:
        """Mark the trees in which a member has lost or regained its candidate."""
        one_leaf_per_entry = {topmost_group_of(self._state, leaf).uid: leaf for leaf in self._waiting.pod_groups()}
        for uid, leaf in one_leaf_per_entry.items():
            dropping_out_now = self._waiting.members_dropping_out(self._state.groups.by_uid(uid))
            if dropping_out_now != self._last_members_dropping_out.get(uid, frozenset()):
                self._mark_changed(leaf)

    def _take_changed_entries(self) -> list[str]:
        """Assign each changed PodGroup to its current entry, and return the distinct UIDs of the entries to update."""
        changed_leaves = self._changed_leaves
        self._changed_leaves = {}
        entry_uids: dict[str, None] = {}  # an ordered set
        for leaf_uid in changed_leaves:
            # The PodGroup may have moved to another tree, so update its former entry too.
            former_entry_uid = self._entry_of_leaf.pop(leaf_uid, None)
            if former_entry_uid is not None:
                entry_uids[former_entry_uid] = None
            leaf = self._state.groups.get(leaf_uid)
            if leaf is not None:
                entry_uid = topmost_group_of(self._state, leaf).uid
                self._entry_of_leaf[leaf_uid] = entry_uid
                entry_uids[entry_uid] = None
        return list(entry_uids)

    def _update_entry(self, uid: str, now: float) -> None:
        """Remove the entry of a tree, activate it, or let it wait as incomplete."""
        cached_entry = self._incomplete_entries.get(uid)
        self._forget_last_update(uid)

        topmost = self._state.groups.get(uid)
        if topmost is None:
            self._completeness.cancel_gate_wait(uid)
            self._queue.remove(uid, now)
            return

        incomplete = self._completeness.why_incomplete(topmost)
        has_waiting_members = any(self._waiting_uids_by_leaf(uid))
        if not has_waiting_members:
            self._remove_unless_in_flight(uid, now)
            return

        self._remember_members_dropping_out(topmost)
        if incomplete is None:
            self._queue_complete_tree(uid, now)
        else:
            self._queue_incomplete_tree(uid, incomplete, cached_entry, now)

    def _forget_last_update(self, uid: str) -> None:
        """Drop what the last `_update_entry` has left, so that each update starts afresh."""
        self._incomplete_entries.pop(uid, None)
        self._reports.cancel(uid)
        self._last_members_dropping_out.pop(uid, None)

    def _queue_complete_tree(self, uid: str, now: float) -> None:
        entry = self.entry(uid)
        if entry is None:
            self._remove_unless_in_flight(uid, now)
            return
        self._queue.add(entry, now)
        # Only an attempt sets a tree's conditions, so try this tree even if equivalent trees are already waiting.
        self._queue.activate(uid, now)

    def _queue_incomplete_tree(
        self, uid: str, incomplete: WhyIncomplete, cached_entry: QueueEntry | None, now: float
    ) -> None:
        # Computing an entry takes a pass over the members, so a tree that stays incomplete keeps the entry that it has.
        entry = self.entry(uid) if cached_entry is None else cached_entry
        if entry is None:
            self._remove_unless_in_flight(uid, now)
            return
        self._incomplete_entries[uid] = entry
        self._queue.add_as_ineligible(entry, incomplete.reason, incomplete.message, now)
        self.report_later(uid, incomplete.reason, incomplete.message)

    def _remove_unless_in_flight(self, uid: str, now: float) -> None:
        """Remove the entry of a tree that has no member to place now."""
        # An attempt in flight may have reserved all members. In that case, Done removes or requeues the entry.
        if self._queue.state_of(uid) is not EntryState.IN_FLIGHT:
            self._queue.remove(uid, now)

    def _remember_members_dropping_out(self, topmost: Group) -> None:
        dropping_out = self._waiting.members_dropping_out(topmost)
        if dropping_out:
            self._last_members_dropping_out[topmost.uid] = dropping_out


def relevant_fields_of_member(state: ClusterState, item: Item | None, reserved_on: str | None) -> object:
    """Return the properties of a member that affect its group. `reserved_on` is its reserved candidate's UID, if any.

    For a placed member, that is mainly its candidate. So the bind of a reserved member does not count as a change.

    Most updates from the watch change none of them, such as a new status message. `GroupEntries` compares the fields
    before and after an update, and leaves the tree alone if they are equal. Only the equality of two results has a
    meaning.
    """
    if item is None or not item.group:
        return None
    candidate_uid = reserved_on or seat_of(state, item)
    if candidate_uid is not None:
        is_ending = item.terminating or item.cancelled
        return item.group, item.owner_uid, candidate_uid, is_ending
    if item.stage is Stage.TERMINAL:
        return item.group, None, has_succeeded(item)
    return item.group, item.owner_uid, item.retried_by, item.spec, item.stage, item.terminating, item.cancelled


def relevant_fields_of_group(group: Group) -> object:
    """Return the properties of a group that affect its placement."""
    spec = replace(group, version=0)
    succeeded_members = record_of(group)
    left_to_caller = group.labels.get(PLACED_BY)
    return spec, succeeded_members, left_to_caller


class DelayedTreeReports:
    """Delays the status message that says why a tree of groups cannot be evaluated.

    While a Job creates the Pods of a gang one by one, the gang is incomplete for a moment. A message about that would
    cost a write for each member, and be outdated at once. So it is written only if it has not been cancelled in the
    meantime.

    A `uid` is that of the tree's entry.
    """

    def __init__(self, clock: Clock, timers: Timers, write: WriteTreeReport) -> None:
        self._clock = clock
        self._write = write
        self._due_times = timers.deadlines(self._write_due_report)
        self._reasons_and_messages: dict[str, tuple[str, str]] = {}

    def schedule(self, uid: str, reason: str, message: str) -> None:
        """Write a report in REPORT_SECONDS. If one is scheduled already, replace its words and keep its time."""
        self._reasons_and_messages[uid] = reason, message
        if uid not in self._due_times:
            self._due_times.set(uid, self._clock.monotonic() + REPORT_SECONDS)

    def cancel(self, uid: str) -> None:
        """Drop the tree's report, if one is scheduled."""
        self._due_times.cancel(uid)
        self._reasons_and_messages.pop(uid, None)

    def _write_due_report(self, uid: str) -> None:
        reason, message = self._reasons_and_messages.pop(uid)
        self._write(uid, reason, message)
