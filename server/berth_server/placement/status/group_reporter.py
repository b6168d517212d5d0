"""Keeps the conditions of groups up to date.

They say why a group is pending, that it is scheduled, or that it is below its minimum. Each change of a group or
member, and each attempt, schedules a reconcile of the tree: one pass that computes the conditions of all its groups.
`GroupConditions`, in `group_writes`, then writes those that differ.

A reconcile starts at the topmost group that exists. That group is the tree's root, unless it names a parent: then that
parent is missing, or the parents form a cycle.

A member that has succeeded counts toward its gang's minimum even after its deletion. So one condition of the PodGroup,
called the *record* here, lists the names of such members.

The conditions follow from the observed objects, and from three inputs that a restart loses: the failure of each group's
last attempt, how members ended, and the names that the record still lacks. Groups of other schedulers are left alone.
"""

from collections.abc import Iterable, Iterator
from functools import partial
from typing import Final, Literal

from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree, root_of
from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.headcount import headcount
from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.relatives import all_below, leaf_of_member, leaves_below, topmost_group_of
from berth_server.groups.model.seats import is_dropping_out
from berth_server.groups.model.succeeded import condition_for, has_succeeded
from berth_server.groups.status import (
    INITIALLY_SCHEDULED,
    LOST,
    SCHEDULED_IN_V1ALPHA2,
    GroupFailure,
    conditions_of_invalid_tree,
    failures,
    wanted_conditions,
)
from berth_server.objects.changes import ChangeKind
from berth_server.objects.conditions import OwnCondition
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item, Stage
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.updates import Update
from berth_server.placement.status.group_writes import GroupConditions
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.placement.writes.requests import ref_of

_TREE_STATUS: Final = "the status of a tree"
"""With a group's UID, the key of its reconcile in the reconciler."""
_ORPHANS: Final = ("the members on deleted Nodes", "")
GATHER_SECONDS: Final = 0.5
"""Members arrive and are bound one at a time, so changes within this period are handled together."""
STANDBY_SECONDS: Final = 5.0
"""How often a standby replica checks whether it has become the leader."""


class GroupReporter:
    """Reconciles the conditions of a whole tree at a time, whether it is valid or not."""

    def __init__(self, reader: Reader, reconciler: Reconciler, telemetry: Telemetry, ingest: Ingest) -> None:
        self._reader = reader
        self._reconciler = reconciler
        self._telemetry = telemetry
        self._ingest = ingest
        self._conditions = GroupConditions(reader, reconciler, telemetry, self._reconcile_later, ingest.declared)
        self._failures: dict[str, GroupFailure] = {}
        """The failure of each group's last attempt, by UID."""
        self._unrecorded_names: dict[str, set[str]] = {}
        """By PodGroup UID, the names of deleted members that have succeeded, until the record needs none of them."""
        self._endings: dict[str, Literal["succeeded", "stopped", "evicted"]] = {}
        """By PodGroup UID, how Berth has seen members end since the last one arrived."""
        followed = self._reader.kinds.followed.get(POD_GROUP)
        is_v1alpha2 = followed is not None and followed.api.version == "v1alpha2"
        self._condition_names = SCHEDULED_IN_V1ALPHA2 if is_v1alpha2 else INITIALLY_SCHEDULED
        """The names that the conditions have in the version of the API that Berth watches."""
        ingest.subscribe(self._changed)
        ingest.subscribe_etcd_restore(self._conditions.on_etcd_restore)

    # --- inputs ---------------------------------------------------------------------------------------------------

    def decided(self, ready: ReadyTree, outcome: Outcome, suffix: str = "") -> None:
        """Record the outcome of an attempt on a tree. Never blocks or raises.

        `suffix` is what PostFilter adds to the messages, such as the result of preemption.
        """
        failed = failures(outcome, suffix)
        for uid, group in ready.objects.items():
            failure = failed.get(uid)
            if failure is None:
                self._failures.pop(uid, None)
                continue
            self._failures[uid] = failure
            if failure.own:  # a failure that is only inherited from an ancestor gets no Event
                self._telemetry.recorder.record(ref_of(group), "FailedScheduling", failure.message)
        self._reconcile_later(outcome.group.uid)

    def _changed(self, change: Update) -> None:
        """Schedule a reconcile of each tree that an update of the state affects."""
        if change.group:
            self._group_changed(change.group)
        self._reconcile_trees_of((change.before, change.after))
        for event in change.events:
            # A member counts only while its candidate exists, and has no event of its own when that comes or goes.
            if event.change in (ChangeKind.CANDIDATE_ADDED, ChangeKind.CANDIDATE_REMOVED):
                self._reconcile_trees_of(self._reader.state.items_placed_on(event.subject))
            if event.change is ChangeKind.CANDIDATE_REMOVED:
                self._reconciler.reconcile(_ORPHANS, self._reconcile_orphans, Lane.URGENT, GATHER_SECONDS)

        item = change.after or change.before
        leaf = leaf_of_member(self._reader.state, item) if item is not None and item.group else None
        if leaf and change.before is None:
            self._endings.pop(leaf.uid, None)
        elif leaf and change.before and self._reader.kind(change.before).eligibility.is_ours(change.before):
            self._remember_ending(leaf, change.before, change.after)

    def _group_changed(self, uid: str) -> None:
        group = self._reader.state.groups.get(uid)
        if group is None:
            self._forget(uid)
        else:
            self._reconcile_tree_of(group)

    def _remember_ending(self, leaf: Group, before: Item, after: Item | None) -> None:
        """Note how a member ends. If a succeeded one is being deleted, have its name added to the record at once."""
        is_being_deleted = after is None or after.terminating
        if has_succeeded(before) or (after is not None and has_succeeded(after)):
            self._endings[leaf.uid] = "succeeded"
        elif is_being_deleted and (after or before).eviction_mark:
            self._endings[leaf.uid] = "evicted"
        elif before.stage is not Stage.TERMINAL and (after is None or after.stage is Stage.TERMINAL):
            self._endings.setdefault(leaf.uid, "stopped")
        if is_being_deleted and has_succeeded(before) and condition_for(leaf, {before.name}) is not None:
            self._unrecorded_names.setdefault(leaf.uid, set()).add(before.name)
            self._reconcile_later(leaf.uid, seconds=0.0)

    def _forget(self, uid: str) -> None:
        self._conditions.forget(uid)
        self._failures.pop(uid, None)
        self._unrecorded_names.pop(uid, None)
        self._endings.pop(uid, None)
        self._reconciler.forget((_TREE_STATUS, uid))

    def _reconcile_orphans(self) -> None:
        """Reconcile the trees that have a Pod on a deleted Node. Finding those takes a pass over all Nodes."""
        state = self._reader.state
        self._reconcile_trees_of(map(state.items.get, state.occupancy.unresolved()))

    def _reconcile_trees_of(self, items: Iterable[Item | None]) -> None:
        for item in items:
            if item is not None and item.group:
                self._reconcile_tree_of(leaf_of_member(self._reader.state, item))

    def _reconcile_tree_of(self, group: Group | None) -> None:
        if group is not None:
            self._reconcile_later(topmost_group_of(self._reader.state, group).uid)

    def _reconcile_later(self, uid: str, seconds: float = GATHER_SECONDS) -> None:
        """Schedule a reconcile of a group's whole tree in `seconds`, unless one is due earlier."""
        self._reconciler.reconcile((_TREE_STATUS, uid), partial(self._reconcile_tree, uid), Lane.URGENT, seconds)

    def _reconcile_tree(self, uid: str) -> None:
        """Reconcile the tree of the group with this UID, or pass that on to the tree's top."""
        if not (self._reader.replica.leader and self._ingest.synced):
            self._reconcile_later(uid, STANDBY_SECONDS)
            return
        group = self._reader.state.groups.get(uid)
        if group is None:
            return
        top = topmost_group_of(self._reader.state, group)
        if top is not group:
            # `GroupConditions` puts off a write that changes only a message, and asks for a reconcile of that group.
            # If a hundred children ask at once, they share one reconcile under the UID of their top.
            self._reconcile_later(top.uid, 0.0)
        elif self._is_ours(top):
            self._report_conditions(top)

    def _report_conditions(self, top: Group) -> None:
        """Give `GroupConditions` the conditions that each group of a tree should have."""
        for group, conditions in list(self._wanted_conditions(top)):
            record = self._updated_record(group)
            if record is None:
                self._unrecorded_names.pop(group.uid, None)
                self._conditions.set_wanted(group, conditions)
            else:
                self._conditions.set_wanted(group, [*conditions, record])

    # --- desired conditions ---------------------------------------------------------------------------------------

    def _wanted_conditions(self, top: Group) -> Iterable[tuple[Group, list[OwnCondition]]]:
        """Return each group of a tree with the conditions that it should have.

        Return nothing while a parent is missing.
        """
        state = self._reader.state
        root = root_of(state, top)
        if isinstance(root, IncompleteTree):
            return ()
        if isinstance(root, InvalidTree):
            return conditions_of_invalid_tree(all_below(state, top), root.message, self._condition_names)
        fault = fault_of(state, root) or self._fault_of_mixed_schedulers(root)
        if fault:
            return conditions_of_invalid_tree(all_below(state, root), fault, self._condition_names)
        wanted = dict(wanted_conditions(state, root, self._failures, self._condition_names))
        ended = [group for group in wanted if any(each.message.endswith(LOST) for each in wanted[group])]
        with_losses = set(self._leaves_with_losses(root) if ended else ())
        for group in ended:
            if with_losses.isdisjoint(all_below(state, group)):
                wanted[group] = [each for each in wanted[group] if not each.message.endswith(LOST)]
        return wanted.items()

    def _leaves_with_losses(self, root: Group) -> Iterator[Group]:
        """Yield the PodGroups of a tree that are known to have lost a member. One that is gone may have succeeded."""
        state = self._reader.state
        seen = {leaf: self._endings.get(leaf.uid) for leaf in leaves_below(state, root)}
        has_success = any(ending == "succeeded" or headcount(state, leaf).succeeded for leaf, ending in seen.items())
        # Workers fail or are deleted when their launcher has succeeded, and that is no loss.
        is_clean_up = has_success and not headcount(state, root).active
        for leaf, ending in seen.items():
            leaving = (item for item in self._members(leaf) if item.uses_capacity and is_dropping_out(state, item))
            if ending == "evicted" or (not is_clean_up and (ending == "stopped" or any(leaving))):
                yield leaf

    def _updated_record(self, group: Group) -> OwnCondition | None:
        """Return a PodGroup's record with the succeeded members added, or None if it needs no further name."""
        members = self._members(group) if group.kind == POD_GROUP else ()
        existing_names = {item.name for item in members if has_succeeded(item)}
        names = existing_names | self._unrecorded_names.get(group.uid, set())
        return condition_for(group, names) if names else None

    def _is_ours(self, group: Group) -> bool:
        """Whether the tree has a member that Berth schedules, or had one whose end Berth has seen."""
        if any(subgroup.uid in self._endings for subgroup in all_below(self._reader.state, group)):
            return True
        return any(self._reader.kind(item).eligibility.is_ours(item) for item in self._members(group))

    def _fault_of_mixed_schedulers(self, root: Group) -> str:
        """Return a message if pending members name different schedulers, because then no scheduler places the tree."""
        pending = [item for item in self._members(root) if item.stage is Stage.PENDING]
        ours = [item for item in pending if self._reader.kind(item).eligibility.is_ours(item)]
        if 0 < len(ours) < len(pending):
            return f"{root.title}: its members must all name the same scheduler"
        return ""

    def _members(self, group: Group) -> Iterator[Item]:
        state = self._reader.state
        return (state.items[uid] for subgroup in all_below(state, group) for uid in state.groups.linked(subgroup))
