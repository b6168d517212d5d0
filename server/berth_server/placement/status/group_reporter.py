"""Keeps the conditions of groups up to date.

They say why a group is pending, that it is scheduled, or that it is below its minimum. Each change of a group or
member, and each attempt, schedules a reconcile of the tree: one pass that computes the conditions of all its groups.
`GroupConditions` then writes those that differ.

A reconcile starts at the topmost group that exists. That group is the tree's root, unless it names a parent: then that
parent is missing, or the parents form a cycle.

A member that has succeeded counts toward its gang's minimum even after its deletion. So one condition of the PodGroup
records the names of such members.

Only failures, which come from the scheduling cycle, and names that the record still lacks are kept in memory. The rest
is derived from the observed objects, so it is correct after a restart too. Groups of other schedulers are left alone.
This module makes no scheduling decisions.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import Final

from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree, root_of
from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.relatives import all_below, top_of
from berth_server.groups.model.succeeded import MEMBERS_SUCCEEDED, condition_for, has_succeeded
from berth_server.groups.status.conditions import (
    EVENTS,
    INITIALLY_SCHEDULED,
    INVALID,
    SCHEDULED_IN_V1ALPHA2,
    conditions_of_invalid_tree,
    wanted_conditions,
)
from berth_server.groups.status.failures import GroupFailure, failures
from berth_server.objects.conditions import SCHEDULER_ERROR, TRUE, OwnCondition, read_conditions
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item, Stage
from berth_server.objects.timestamps import instant
from berth_server.objects.writes import StatusPatch
from berth_server.placement.context.declared_groups import DeclaredGroups
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.updates import Update
from berth_server.placement.status.wanted_status import same_reasons
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.placement.writes.requests import WriteRequest, note_group, ref_of

_TREE_STATUS: Final = "the status of a tree"
"""With a group's UID, the key of its reconcile in the reconciler."""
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
        self._conditions = GroupConditions(reader, reconciler, telemetry, self._reconcile_later, ingest.declared)
        self._failures: dict[str, GroupFailure] = {}
        """The failure of each group's last attempt, by UID."""
        self._unrecorded_names: dict[str, set[str]] = {}
        """By PodGroup UID, the names of deleted members that have succeeded, until the record needs none of them."""
        followed = self._reader.kinds.followed.get(POD_GROUP)
        is_v1alpha2 = followed is not None and followed.api.version == "v1alpha2"
        self._condition_names = SCHEDULED_IN_V1ALPHA2 if is_v1alpha2 else INITIALLY_SCHEDULED
        """The names that the conditions have in the version of the API that Berth watches."""
        ingest.subscribe(self._changed)
        ingest.subscribe_etcd_restore(self._conditions.rewound)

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
        for item in (change.before, change.after):
            if item is not None and item.group:
                self._reconcile_tree_of(self._reader.state.groups.named(POD_GROUP, item.namespace, item.group))

        before = change.before
        if before is None or not before.group:
            return
        is_being_deleted = change.after is None or change.after.terminating
        if has_succeeded(before) and is_being_deleted:
            self._remember_succeeded(before)

    def _group_changed(self, uid: str) -> None:
        group = self._reader.state.groups.get(uid)
        if group is None:
            self._forget(uid)
        else:
            self._reconcile_tree_of(group)

    def _remember_succeeded(self, item: Item) -> None:
        """Keep the name of a succeeded member that is being deleted, and have it added to the record at once."""
        leaf = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
        if leaf is None or not self._reader.kind(item).eligibility.is_ours(item):
            return
        record_needs_name = condition_for(leaf, {item.name}) is not None
        if record_needs_name:
            self._unrecorded_names.setdefault(leaf.uid, set()).add(item.name)
            self._reconcile_later(leaf.uid, seconds=0.0)

    def _forget(self, uid: str) -> None:
        self._conditions.forget(uid)
        self._failures.pop(uid, None)
        self._unrecorded_names.pop(uid, None)
        self._reconciler.forget((_TREE_STATUS, uid))

    def _reconcile_tree_of(self, group: Group | None) -> None:
        if group is not None:
            self._reconcile_later(top_of(self._reader.state, group).uid)

    def _reconcile_later(self, uid: str, seconds: float = GATHER_SECONDS) -> None:
        """Schedule a reconcile of a group's whole tree in `seconds`, unless one is due earlier."""
        self._reconciler.reconcile((_TREE_STATUS, uid), partial(self._reconcile_tree, uid), Lane.URGENT, seconds)

    def _reconcile_tree(self, uid: str) -> None:
        """Reconcile the tree of the group with this UID, or pass that on to the tree's top."""
        if not self._reader.replica.leader:
            self._reconcile_later(uid, STANDBY_SECONDS)
            return
        group = self._reader.state.groups.get(uid)
        if group is None:
            return
        top = top_of(self._reader.state, group)
        if top is not group:
            # `GroupConditions` puts off a write that changes only a message, and asks for a reconcile of that group.
            # If a hundred children ask at once, they share one reconcile under the UID of their top.
            self._reconcile_later(top.uid, 0.0)
        elif self._is_ours(top):
            self._offer_conditions(top)

    def _offer_conditions(self, top: Group) -> None:
        """Give `GroupConditions` the conditions that each group of a tree should have."""
        for group, conditions in list(self._wanted_conditions(top)):
            record = self._updated_record(group)
            if record is None:
                self._unrecorded_names.pop(group.uid, None)
                self._conditions.offer(group, conditions)
            else:
                self._conditions.offer(group, [*conditions, record])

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
        return wanted_conditions(state, root, self._failures, self._condition_names)

    def _updated_record(self, group: Group) -> OwnCondition | None:
        """Return a PodGroup's record with the succeeded members added, or None if it needs no further name."""
        members = self._members(group) if group.kind == POD_GROUP else ()
        existing_names = {item.name for item in members if has_succeeded(item)}
        names = existing_names | self._unrecorded_names.get(group.uid, set())
        return condition_for(group, names) if names else None

    def _is_ours(self, group: Group) -> bool:
        """Whether the tree has a member that Berth schedules, or a deleted one that has yet to be recorded."""
        if any(subgroup.uid in self._unrecorded_names for subgroup in all_below(self._reader.state, group)):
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


TEXT_PAUSE_SECONDS: Final = 60.0
"""A write that changes only messages waits until this long after the group's previous write."""
_GROUP_STATUS: Final = "a group's status"
"""With a group's UID, the key of its write in the reconciler."""
INVALID_SINCE: Final = 38
"""The first minor version of Kubernetes that has a dedicated reason for an invalid group."""

ReconcileLater = Callable[[str, float], None]
"""Schedules another reconcile of the group with this UID, after the given number of seconds."""


class _Sent(Mutable):
    """The state of a group's last status write."""

    at: float = -inf
    """When the write succeeded, in monotonic seconds."""
    version: int = 0
    """The version that the write produced."""


class _ConditionChanges(Frozen):
    """The offered conditions that differ from the stored ones."""

    urgent: list[OwnCondition]
    """Those that are written at once, mostly because they have a new status or reason."""
    message_only: list[OwnCondition]

    @property
    def conditions(self) -> list[OwnCondition]:
        return [*self.urgent, *self.message_only]


@dataclass(eq=False)
class GroupConditions:
    """Writes the conditions that were last offered for each group.

    - A new status or reason is written at once.
    - A change of only the message waits until TEXT_PAUSE_SECONDS after the last write.
    - If nothing differs, nothing is written.

    It never writes for an outdated version of the group, and never changes a `final` condition that is True.
    """

    _reader: Reader
    _reconciler: Reconciler
    _telemetry: Telemetry
    _reconcile_later: ReconcileLater
    _declared: DeclaredGroups
    _sent: dict[str, _Sent] = field(default_factory=dict)
    """The last write of each group, by UID."""

    def offer(self, group: Group, conditions: Sequence[OwnCondition]) -> None:
        """Write these conditions if they differ from the stored ones. They replace those that were offered before."""
        changes = _find_changes(group, conditions)
        pause_ends = self._last_write(group.uid).at + TEXT_PAUSE_SECONDS
        seconds_of_pause_left = pause_ends - self._reader.clock.monotonic()
        are_messages_due = bool(changes.message_only) and seconds_of_pause_left <= 0
        if changes.urgent or are_messages_due:
            self._write(group, changes)
            return

        self._reconciler.forget((_GROUP_STATUS, group.uid))
        if changes.message_only:
            self._reconcile_later(group.uid, seconds_of_pause_left)

    def forget(self, uid: str) -> None:
        """Forget a deleted group."""
        self._sent.pop(uid, None)
        self._reconciler.forget((_GROUP_STATUS, uid))

    def rewound(self) -> None:
        """Forget the versions of earlier writes, because the store was restored from a backup."""
        for sent in self._sent.values():
            sent.version = 0

    def _last_write(self, uid: str) -> _Sent:
        return self._sent.get(uid, _Sent())

    def _write(self, group: Group, changes: _ConditionChanges) -> None:
        if group.is_declared_gang:
            # A group that is derived from a declaration has no object, so its conditions exist only in the state.
            self._declared.keep_conditions(group.uid, changes.conditions, instant(self._reader.clock.wall()))
            self._written(group, changes.urgent, version=None)
        else:
            needed_write = partial(self._needed_write, group, changes)
            self._reconciler.reconcile((_GROUP_STATUS, group.uid), needed_write, Lane.URGENT)

    def _needed_write(self, group: Group, changes: _ConditionChanges) -> WriteRequest[int | None] | None:
        """Return the write of these conditions, or None if the group has changed since the offer.

        The reconciler calls this before each try.
        """
        current = self._reader.state.groups.get(group.uid)
        if current is None:
            return None
        newest_version = max(current.version, self._last_write(group.uid).version)
        if newest_version > group.version:
            return None  # the watch event of the newer version leads to another offer

        patch = StatusPatch({}, changes.conditions)
        older_patch = StatusPatch({}, [_for_older_kubernetes(condition) for condition in changes.conditions])
        request = note_group(group, patch, older=older_patch, since=INVALID_SINCE)
        return request.then(partial(self._written, group, changes.urgent))

    def _written(self, group: Group, new_conditions: Sequence[OwnCondition], version: int | None) -> None:
        """Remember a successful write, and record an Event for each new condition that has one."""
        if self._reader.state.groups.get(group.uid) is not None:
            self._sent[group.uid] = _Sent(self._reader.clock.monotonic(), version or 0)
        for condition in new_conditions:
            if condition.reason in EVENTS:
                event_reason, default_text = EVENTS[condition.reason]
                self._telemetry.recorder.record(ref_of(group), event_reason, condition.message or default_text)


def _find_changes(group: Group, conditions: Sequence[OwnCondition]) -> _ConditionChanges:
    stored = read_conditions(group.conditions)
    changes = _ConditionChanges(urgent=[], message_only=[])
    for condition in conditions:
        before = stored.get(condition.type)
        if before is None:
            changes.urgent.append(condition)
        elif condition.final and before.status == TRUE:
            continue
        elif _is_urgent_change(before, condition):
            changes.urgent.append(condition)
        elif not _same_text(before, condition):
            changes.message_only.append(condition)
    return changes


def _is_urgent_change(before: OwnCondition, now: OwnCondition) -> bool:
    if before.status != now.status or not _same_reason(before.reason, now.reason):
        return True
    # This message is the record of succeeded members. It affects decisions, so it must not wait.
    return now.type == MEMBERS_SUCCEEDED and not _same_text(before, now)


def _for_older_kubernetes(condition: OwnCondition) -> OwnCondition:
    """Return the condition for Kubernetes before INVALID_SINCE, where an invalid group has a general reason."""
    if condition.reason in INVALID.values():
        return replace(condition, reason=SCHEDULER_ERROR)
    return condition


def _same_reason(before: str, now: str) -> bool:
    """Whether two reasons are equal, allowing for the fallback reason of older Kubernetes versions."""
    return before == now or (before == SCHEDULER_ERROR and now in INVALID.values())


def _same_text(before: OwnCondition, now: OwnCondition) -> bool:
    """Whether the messages are equivalent.

    A `final` condition, which is never changed once it is True, reports the last attempt while it is False. The numbers
    in that message are ignored, because they change with every attempt.
    """
    return same_reasons(before.message, now.message) if now.final else before.message == now.message
