"""Builds a tree of groups from the cluster's objects, so that the tree can be evaluated.

The leaves are PodGroups, whose members are Pods or Runs, and the inner nodes are CompositePodGroups. `root_of` finds
the root, and `assemble` returns one of three results for it:

- `InvalidTree`, for example if a child has another priority than the root.
- `IncompleteTree`, for example if only 3 of 4 Pods exist. The tree waits.
- `ReadyTree`, which `groups.algorithm` can evaluate.

Several gang executions, such as two Jobs of a CronJob, can overlap in one PodGroup. A tree is built for one execution
at a time. The `Roster` has the members, sorted by their state, and gives that execution's *wave*: the members that must
start together.

Every traversal has a depth limit, so a cycle of parents cannot cause an endless loop.

A member's *seat* is the candidate on which it is assigned or reserved. A member is *forgone* if nobody will create it,
as after a scale-down.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from operator import attrgetter
from typing import Final, NamedTuple, Protocol

import msgspec

from berth_server.groups.model.declared import field_of_minimum
from berth_server.groups.model.faults import MAX_DEPTH, fault_of
from berth_server.groups.model.forgone import has_non_job_controller
from berth_server.groups.model.seats import is_dropping_out, seat_of
from berth_server.groups.model.tree import Composite, Leaf, Tree
from berth_server.groups.model.waves import Wave, lacking_members_by_task, task_of, waves_of
from berth_server.objects.declarations import TASK
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item, Stage, is_waiting
from berth_server.objects.workload import owner_of
from berth_server.state.cluster import ClusterState

Predicate = Callable[[Item], bool]
"""A predicate on one member."""

_MAX_LABEL_VALUE_LENGTH: Final = 63


class IncompleteReason(Enum):
    """Why a group is not ready to be evaluated. This is not an error."""

    GROUP_NOT_FOUND = "GroupNotFound"
    WAITING_FOR_MEMBERS = "WaitingForGroupMembers"
    GATED = "Gated"
    NOT_JUDGED = "NotJudged"


class IncompleteTree(Frozen):
    """A tree that is not ready to be evaluated, and what it is waiting for."""

    why: IncompleteReason
    message: str


class InvalidTree(Frozen):
    """A tree that cannot be placed until it is changed. The error applies to all its groups."""

    message: str


class ReadyTree(Frozen):
    """A tree that is valid and ready to be evaluated."""

    tree: Tree
    objects: Mapping[str, Group]
    """The tree's groups, by UID."""
    aside: tuple[Item, ...]
    """The unfinished members that are left out of `tree`, such as terminating ones and those of other executions."""
    executions: Sequence[Sequence[str]] = ()
    """If executions overlap in a PodGroup: the UIDs of the pending members of each, in the order of trying.

    `tree` has the members of only one of these.
    """


def root_of(state: ClusterState, group: Group) -> Group | IncompleteTree | InvalidTree:
    """Follow a group's parents up to the root of its tree, or return why that is not possible."""
    if group.refusal:
        return IncompleteTree(IncompleteReason.NOT_JUDGED, refusal_of(group))
    current = group
    for _ in range(MAX_DEPTH):
        if not current.parent:
            return current
        parent = state.groups.parent(current)
        if parent is None:
            parent_title = f"CompositePodGroup {current.namespace}/{current.parent}"
            return IncompleteTree(
                IncompleteReason.GROUP_NOT_FOUND, f"{current.title} names {parent_title}, which does not exist"
            )
        current = parent
    return InvalidTree(f"its tree has more than {MAX_DEPTH} levels, or a cycle of parents")


def refusal_of(group: Group) -> str:
    """Return the message for a group with a `refusal`: a declared gang that asks for something unsupported."""
    return f"{group.title}: {group.refusal}"


def assemble(
    state: ClusterState, root: Group, *, takes_part: Predicate, member: str = ""
) -> ReadyTree | IncompleteTree | InvalidTree:
    """Build the tree below `root` from the current state, in one step.

    `takes_part` checks that an unscheduled member can be placed now. If executions overlap, the tree is built for the
    execution of the member with the UID `member`, or else for the execution tried first.
    """
    roster = Roster(state, takes_part=takes_part, member=member)
    roster.add(members_below(state, root))
    return assemble_from(state, root, roster)


def assemble_from(state: ClusterState, root: Group, roster: "Roster") -> ReadyTree | IncompleteTree | InvalidTree:
    """Build the tree below `root` from the current groups and the members in `roster`."""
    fault = fault_of(state, root)
    if fault:
        return InvalidTree(fault)
    incomplete = _check_enough_members(state, root, roster)
    if incomplete is not None:
        return incomplete

    objects = {group.uid: group for group in groups_below(state, root)}
    tree, pending_of_other_executions = _build_subtree(state, root, roster)
    aside = tuple(sorted([*roster.aside, *pending_of_other_executions], key=attrgetter("uid")))
    return ReadyTree(tree, objects, aside, roster.pending_of_overlapping_executions())


def _check_enough_members(state: ClusterState, root: Group, roster: "Roster") -> IncompleteTree | None:
    """Return what the tree waits for, or None if it has enough members."""
    message = describe_missing_members(state, root, roster.wave)
    if not message and root.tasks:  # only a declared gang has tasks, and such a group is always a root
        message = describe_missing_task(root, roster.wave(root))
    if not message:
        return None
    if roster.gated:
        first = min(roster.gated, key=attrgetter("name"))
        return IncompleteTree(IncompleteReason.GATED, f"{first.title} has scheduling gates, so its whole group waits")
    return IncompleteTree(IncompleteReason.WAITING_FOR_MEMBERS, message)


def _build_subtree(state: ClusterState, group: Group, roster: "Roster") -> tuple[Tree, list[Item]]:
    """Return the subtree of a group, and the pending members that it leaves out as those of other executions."""
    if group.kind == POD_GROUP:
        return _build_leaf(state, group, roster)
    children = []
    pending_of_other_executions = []
    for child in state.groups.children(group):
        subtree, left_out = _build_subtree(state, child, roster)
        children.append(subtree)
        pending_of_other_executions += left_out
    return Composite(group.name, group.minimum, tuple(children), group.key, group.uid), pending_of_other_executions


def _build_leaf(state: ClusterState, group: Group, roster: "Roster") -> tuple[Leaf, list[Item]]:
    """Return the leaf for one execution of a PodGroup, and the pending members of its other executions."""
    members = roster.groups[group.name]
    wave = roster.wave(group)
    uids_of_execution = {item.uid for item in wave.live}
    pending = [item for item in members.pending if item.uid in uids_of_execution]
    pending_of_other_executions = [item for item in members.pending if item.uid not in uids_of_execution]

    _sort_by_priority_and_age(pending)
    has_other_executions = len(uids_of_execution) < len(members.live)
    required = _select_required_members(state, group, wave, pending, has_other_executions=has_other_executions)
    if required:
        pending.sort(key=lambda item: item.uid not in required)  # the required members go first

    minimum = group.minimum - wave.forgone  # nobody will create the forgone members
    # Succeeded members only make up for missing ones. A later wave that is complete is still placed all or nothing.
    missing_members = max(minimum - len(members.seats) - len(pending), 0)
    succeeded = min(wave.excused, missing_members)
    seats = tuple(sorted(members.seats))
    leaf = Leaf(
        name=group.name,
        minimum=minimum,
        pending=tuple(pending),
        seats=seats,
        key=group.key,
        uid=group.uid,
        succeeded=succeeded,
        required=required,
    )
    return leaf, pending_of_other_executions


def _sort_by_priority_and_age(members: list[Item]) -> None:
    # Several stable sorts, the least important key first, are faster than one sort by tuples.
    members.sort(key=attrgetter("kind"))
    members.sort(key=attrgetter("name"))
    members.sort(key=attrgetter("arrival"))
    members.sort(key=attrgetter("own_priority"), reverse=True)


def _select_required_members(
    state: ClusterState, group: Group, wave: Wave, pending: list[Item], *, has_other_executions: bool
) -> frozenset[str]:
    """Return the UIDs of the pending members that must be among the placed ones.

    The members of a task or a Job come from one template, so it does not matter which are required, and the first ones
    are taken.
    """
    if not group.tasks and not has_other_executions:
        return frozenset()
    scheduled = [item for item in wave.live if seat_of(state, item) is not None]
    required = _required_by_tasks(group, scheduled, pending)
    if has_other_executions:
        # The placed members of other executions are among the leaf's seats, because they fix the domain. But they must
        # not make up the minimum of this execution, so require enough of its own members.
        optional = [item.uid for item in pending if item.uid not in required]
        still_lacking = max(group.minimum - wave.forgone - len(scheduled) - len(required), 0)
        required.update(optional[:still_lacking])
    return frozenset(required)


def _required_by_tasks(group: Group, scheduled: list[Item], pending: list[Item]) -> set[str]:
    """Volcano's minTaskMember gives each task, such as "master" or "worker", a minimum of its own."""
    lacking_by_task = lacking_members_by_task(group, scheduled)
    required = set()
    for item in pending:
        task = task_of(item)
        if lacking_by_task[task] > 0:
            lacking_by_task[task] -= 1
            required.add(item.uid)
    return required


def groups_below(state: ClusterState, group: Group, depth: int = MAX_DEPTH) -> Iterator[Group]:
    """Yield a group and its descendants, parents first, down to `depth` levels."""
    yield group
    if depth <= 1:
        return
    for child in state.groups.children(group):
        yield from groups_below(state, child, depth - 1)


def members_below(state: ClusterState, group: Group) -> list[str]:
    """Return the UIDs of the members of a group and its descendants, in any order."""
    return [uid for child in groups_below(state, group) for uid in state.groups.linked(child)]


class _Members(Mutable):
    """The members of one PodGroup, in no particular order."""

    pending: list[Item] = msgspec.field(default_factory=list)
    """The members that can be placed now."""
    seats: list[str] = msgspec.field(default_factory=list)
    """The UID of the candidate of each scheduled member."""
    live: list[Item] = msgspec.field(default_factory=list)
    """The members that count as scheduled or may be placed, now or after a delay."""
    ended: list[Item] = msgspec.field(default_factory=list)
    waves: list[Wave] = msgspec.field(default_factory=list)
    """For each execution, the members that must start together. `Roster.waves` fills this in on first use."""


class Roster:
    """The members of one tree, sorted by their state.

    A member has ended, is scheduled (assigned or reserved), is pending, or is *aside*: left out of the tree, for
    example because it is terminating. `add` can be called in portions, so that the caller can pause during a large
    tree.
    """

    def __init__(self, state: ClusterState, *, takes_part: Predicate, member: str = "") -> None:
        """`takes_part` checks that an unscheduled member can be placed now.

        `member` is the UID of a member. If executions overlap, the tree is built for the execution of that member, or
        else for the execution that is tried first.
        """
        self._state = state
        self._member_uid = member
        self._takes_part = takes_part
        self.groups: defaultdict[str | None, _Members] = defaultdict(_Members)
        """The members by the name of their PodGroup."""
        self.aside: list[Item] = []
        self.gated: list[Item] = []
        """Those of the members in `aside` that have scheduling gates."""

    def add(self, uids: Iterable[str]) -> None:
        """Add the current versions of these members. Deleted members are skipped."""
        for uid in uids:
            item = self._state.items.get(uid)
            if item is None:
                continue
            members = self.groups[item.group]
            seat = seat_of(self._state, item)
            if item.stage is Stage.TERMINAL:
                members.ended.append(item)
            elif is_dropping_out(self._state, item):
                self.aside.append(item)
            elif seat is not None:
                members.live.append(item)
                members.seats.append(seat)
            elif item.gates:
                self.aside.append(item)
                self.gated.append(item)
            elif self._takes_part(item):
                members.live.append(item)
                members.pending.append(item)
            else:  # it counts as a member but cannot be placed now, as during a retry delay
                members.live.append(item)
                self.aside.append(item)

    def waves(self, leaf: Group) -> list[Wave]:
        """Return the wave of each execution in a PodGroup, in the order of trying. Call this after the last `add`."""
        members = self.groups[leaf.name]
        if not members.waves:
            members.waves = waves_of(self._state, leaf, members.live, members.ended)
        return members.waves

    def wave(self, leaf: Group) -> Wave:
        """Return the wave of the execution for which the tree is built. Call this after the last `add`."""
        first_wave, *later_waves = self.waves(leaf)
        for wave in later_waves:
            if any(item.uid == self._member_uid for item in wave.live):
                return wave
        return first_wave

    def pending_of_overlapping_executions(self) -> list[list[str]]:
        """Return the UIDs of each execution's pending members, for the PodGroups in which several overlap."""
        executions = []
        for members in self.groups.values():
            if len(members.waves) <= 1:
                continue
            pending_uids = {item.uid for item in members.pending}
            for wave in members.waves:
                pending_of_execution = [item.uid for item in wave.live if item.uid in pending_uids]
                if pending_of_execution:
                    executions.append(pending_of_execution)
        return executions


class Count(Protocol):
    """How much of a PodGroup's minimum is accounted for. A Wave and a Headcount both have these properties."""

    @property
    def size(self) -> int:
        """The number of members that count, including the forgone ones."""

    @property
    def forgone(self) -> int:
        """The number of members that nobody will create, and that an execution that has started does without."""


class UpperBound(NamedTuple):
    """A Count that is only a number, and that may be too high if it was made without a pass over the members.

    The count of a composite's ready children is one too: it is as exact as the counts of those children.
    """

    size: int
    forgone: int = 0


def describe_missing_members(state: ClusterState, root: Group, count_members: Callable[[Group], Count]) -> str:
    """Describe what a valid tree is waiting for, or return "" if it is ready. `count_members` counts a PodGroup.

    For example, a PodGroup with the minimum 4 has 3 Pods so far. Its message says "has 3 of 4 members", and adds a fix
    if the fourth Pod may never come. A gang that has started does without its forgone members.
    """
    count = _count_toward_minimum(state, root, count_members)
    if count.size >= root.minimum:
        return ""

    what = "members" if root.kind == POD_GROUP else "child groups with enough members"
    present = count.size - count.forgone
    message = f"{root.title} has {present} of {root.minimum} {what}"
    if count.forgone:
        message += f", and needs {root.minimum - count.forgone} because it has started"

    if root.hint:  # why the members may never come, with the fix
        return f"{message}; {root.hint}"
    field = _field_to_lower(state, root)
    if field:
        return f"{message}; if the missing {root.minimum - count.size} will not be created, lower {field} to {present}"
    return message


def _count_toward_minimum(state: ClusterState, group: Group, count_members: Callable[[Group], Count]) -> Count:
    """Count the members of a PodGroup, or the children of a composite that have enough for their own minimum."""
    # Not a closure: a recursive one is a reference cycle, which would keep the state of a simulation alive.
    if group.kind == POD_GROUP:
        return count_members(group)
    ready_children = 0
    for child in state.groups.children(group):
        if _count_toward_minimum(state, child, count_members).size >= child.minimum:
            ready_children += 1
    return UpperBound(ready_children)


def _field_to_lower(state: ClusterState, group: Group) -> str:
    """Return the field in which a user can lower the minimum, for the message of a group that lacks members.

    That advice is for controllers that may never create the rest, as after a scale-down and a restart. Return "" if a
    waiting Pod has no controller, or belongs to a Job: a Job says for itself how many Pods it will create.
    """
    waiting = []
    for uid in state.groups.linked(group):
        item = state.items[uid]
        if not is_waiting(item):
            continue
        if not has_non_job_controller(item):
            return ""
        waiting.append(item)
    if not waiting:
        return ""

    if not group.is_declared_gang:
        return "minCount in the PodGroup"
    annotated_minimums = [item.declaration.minimum for item in waiting if item.declaration]
    pod_by_controller = {item.owner_uid: item for item in waiting}
    has_unwatched_controller = any(owner_of(pod).is_custom for pod in pod_by_controller.values())
    return field_of_minimum(
        group.source, group.minimum, annotated=max(annotated_minimums, default=0), is_custom=has_unwatched_controller
    )


def describe_missing_task(group: Group, wave: Wave) -> str:
    """Describe the first task, such as "master", that has fewer members than its own minimum. "" if there is none."""
    # Members that have succeeded make up for some of the lacking ones.
    lacking_by_task = lacking_members_by_task(group, wave.live) - wave.excused_by_task
    if not lacking_by_task:
        return ""
    task = next(iter(lacking_by_task))
    wanted = dict(group.tasks)[task]
    present = wanted - lacking_by_task[task]
    label = f"{TASK}={task[:_MAX_LABEL_VALUE_LENGTH]}"
    return f"{group.title} has {present} of the {wanted} members with {label} in minTaskMember or subGroupPolicy"
