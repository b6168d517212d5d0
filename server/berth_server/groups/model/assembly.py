"""Builds a tree of groups from the cluster's objects, and checks that the tree is valid and ready to be evaluated.

The leaves are PodGroups, whose members are Pods or Runs, and the inner nodes are CompositePodGroups. `root_of` finds
the root, and `assemble` returns one of three results for it:

- `InvalidTree`, for example if a child has another priority than the root. The rules are those of kube-scheduler 1.38.
- `IncompleteTree`, for example if only 3 of 4 Pods exist. The tree waits.
- `ReadyTree`, which `groups.algorithm` can evaluate.

A member's *seat* is the candidate on which it is assigned or reserved. A *run* is a gang run, such as one Job of a
CronJob. Several runs can overlap in one PodGroup, and a tree is built for one run at a time: see `wave`.

Every traversal has a depth limit, so a cycle of parents cannot cause an endless loop. `relatives` finds the groups
beyond that limit.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from operator import attrgetter
from typing import Final, NamedTuple, Protocol

import msgspec

from berth_server.groups.model.absent import is_operated
from berth_server.groups.model.declared import field_of_minimum
from berth_server.groups.model.tree import Composite, Leaf, Tree
from berth_server.groups.model.wave import Wave, short_tasks, task_of, waves_of
from berth_server.objects.declarations import TASK
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item, Stage, is_waiting
from berth_server.objects.workload import owner_of
from berth_server.state.cluster import ClusterState

MAX_DEPTH: Final = 5
"""The maximum number of levels in a tree, including its leaves, as in kube-scheduler 1.38."""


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
    """The unfinished members that are left out of `tree`, such as terminating or gated members."""
    runs: Sequence[Sequence[str]] = ()
    """If runs overlap in a PodGroup: the UIDs of each run's pending members, in the order in which the runs are tried.

    `tree` has the members of only one of these runs.
    """


Predicate = Callable[[Item], bool]
"""A predicate on one member."""


class _Members(Mutable):
    """The members of one PodGroup. `pending` and `seats` are as in Leaf, but unsorted."""

    pending: list[Item] = msgspec.field(default_factory=list)
    seats: list[str] = msgspec.field(default_factory=list)
    live: list[Item] = msgspec.field(default_factory=list)
    """The members that count as scheduled or may be placed, now or after a delay."""
    ended: list[Item] = msgspec.field(default_factory=list)
    waves: list[Wave] = msgspec.field(default_factory=list)
    """For each run, the members that must start together. `Roster.waves` fills this in on first use."""


class Roster:
    """Sorts the members of a tree into scheduled, pending, ended and left out.

    `add` can be called in portions, so that the caller can pause during a large tree. `groups` holds the members by
    PodGroup name. `aside` is as in ReadyTree, and `gated` has those of its members that have scheduling gates.
    """

    def __init__(self, state: ClusterState, *, takes_part: Predicate, is_gated: Predicate, member: str = "") -> None:
        """`takes_part` checks that an unscheduled member can be placed now. `is_gated` checks for scheduling gates.

        `member` is the UID of a member. If runs overlap, the tree is built for the run of that member, or else for the
        run that is tried first.
        """
        self._state = state
        self._member_uid = member
        self._takes_part = takes_part
        self._is_gated = is_gated
        self.groups: defaultdict[str | None, _Members] = defaultdict(_Members)
        self.aside: list[Item] = []
        self.gated: list[Item] = []

    def add(self, uids: Iterable[str]) -> None:
        """Add the current versions of these members. Deleted members are skipped."""
        for item in filter(None, map(self._state.items.get, uids)):
            members = self.groups[item.group]
            seat = seat_of(self._state, item)
            if item.stage is Stage.TERMINAL:
                members.ended.append(item)
            elif is_leaving(self._state, item):
                self.aside.append(item)
            elif seat is not None:
                members.live.append(item)
                members.seats.append(seat)
            elif self._is_gated(item):
                self.aside.append(item)
                self.gated.append(item)
            else:
                members.live.append(item)
                if self._takes_part(item):
                    members.pending.append(item)
                else:
                    self.aside.append(item)  # it cannot be placed now, as during a retry delay

    def waves(self, leaf: Group) -> list[Wave]:
        """Return the wave of each run in a PodGroup, in the order of trying. Call this after the last `add`."""
        members = self.groups[leaf.name]
        if not members.waves:
            members.waves = waves_of(self._state, leaf, members.live, members.ended)
        return members.waves

    def wave(self, leaf: Group) -> Wave:
        """Return the wave of the run for which the tree is built. Call this after the last `add`."""
        first, *others = self.waves(leaf)
        return next((wave for wave in others if any(item.uid == self._member_uid for item in wave.live)), first)

    def runs(self) -> list[list[str]]:
        """Return the UIDs of each run's pending members, for the PodGroups in which runs overlap."""
        runs = []
        for members in self.groups.values():
            if len(members.waves) > 1:
                pending = {item.uid for item in members.pending}
                runs += [[item.uid for item in wave.live if item.uid in pending] for wave in members.waves]
        return list(filter(None, runs))


def refusal_of(group: Group) -> str:
    """Return the message for a group with a `refusal`: a declared gang that asks for something unsupported."""
    return f"{group.title}: {group.refusal}"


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


def assemble(
    state: ClusterState, root: Group, *, takes_part: Predicate, is_gated: Predicate, member: str = ""
) -> ReadyTree | IncompleteTree | InvalidTree:
    """Build the tree below `root` from the current state, in one step. See Roster for the arguments."""
    roster = Roster(state, takes_part=takes_part, is_gated=is_gated, member=member)
    roster.add(members_below(state, root))
    return assemble_from(state, root, roster)


def assemble_from(state: ClusterState, root: Group, roster: Roster) -> ReadyTree | IncompleteTree | InvalidTree:
    """Build the tree below `root` from the current groups and the members in `roster`."""
    fault = fault_of(state, root)
    if fault:
        return InvalidTree(fault)
    lacking = missing(state, root, roster.wave) or _missing_of_task(root, roster)
    if lacking and roster.gated:
        first = min(roster.gated, key=attrgetter("name"))
        return IncompleteTree(IncompleteReason.GATED, f"{first.title} has scheduling gates, so its whole group waits")
    if lacking:
        return IncompleteTree(IncompleteReason.WAITING_FOR_MEMBERS, lacking)
    objects = {group.uid: group for group in below(state, root)}
    return ReadyTree(
        _tree(state, root, roster), objects, tuple(sorted(roster.aside, key=attrgetter("uid"))), roster.runs()
    )


def _tree(state: ClusterState, group: Group, roster: Roster) -> Tree:
    """Build the subtree of a group. Pending members of other runs are added to `roster.aside`."""
    if group.kind != POD_GROUP:
        children = tuple(_tree(state, child, roster) for child in state.groups.children(group))
        return Composite(group.name, group.minimum, children, group.key, group.uid)
    members = roster.groups[group.name]
    wave = roster.wave(group)
    uids_of_run = {item.uid for item in wave.live}
    pending = [item for item in members.pending if item.uid in uids_of_run]
    roster.aside += [item for item in members.pending if item.uid not in uids_of_run]
    # Sort by priority, then age, then name. Stable sorts, the least important key first, are faster than tuples.
    for key in ("kind", "name", "arrival"):
        pending.sort(key=attrgetter(key))
    pending.sort(key=attrgetter("own_priority"), reverse=True)
    has_other_runs = len(uids_of_run) < len(members.live)
    if required := _required(state, group, wave, pending, has_other_runs=has_other_runs):
        pending.sort(key=lambda item: item.uid not in required)  # the required members go first
    minimum = group.minimum - wave.absent  # nobody will create the absent members
    # Succeeded members only make up for missing ones. A later wave that is complete is still placed all or nothing.
    missing_members = max(minimum - len(members.seats) - len(pending), 0)
    succeeded = min(wave.excused, missing_members)  # `excused` is how many succeeded members may count
    seats = tuple(sorted(members.seats))
    return Leaf(group.name, minimum, tuple(pending), seats, group.key, group.uid, succeeded, required)


def _required(
    state: ClusterState, group: Group, wave: Wave, pending: list[Item], *, has_other_runs: bool
) -> frozenset[str]:
    """Return the UIDs of the pending members that must be among the placed ones, for `Leaf.required`.

    Volcano's minTaskMember gives each *task*, such as "master" or "worker", a minimum of its own. The members of a task
    or a Job come from one template, so it does not matter which are required, and the first ones are taken.
    """
    if not (group.tasks or has_other_runs):
        return frozenset()
    seated = [item for item in wave.live if seat_of(state, item) is not None]
    lacking_by_task = short_tasks(group, seated)
    required = set()
    for item in pending:
        if lacking_by_task[task_of(item)] > 0:
            lacking_by_task[task_of(item)] -= 1
            required.add(item.uid)
    if has_other_runs:
        # The placed members of other runs are among the leaf's seats, because they fix the domain. But they must not
        # make up the minimum of this run, so require enough of its own members.
        spare = [item.uid for item in pending if item.uid not in required]
        still_lacking = max(group.minimum - wave.absent - len(seated) - len(required), 0)
        required.update(spare[:still_lacking])
    return frozenset(required)


def seat_of(state: ClusterState, item: Item) -> str | None:
    """Return the UID of the candidate on which a member is assigned or reserved.

    Return "" if that candidate is unknown, and None if the member is unscheduled or finished.
    """
    if item.stage is Stage.TERMINAL:
        return None
    if item.holds_capacity:
        return state.occupancy.assigned_to(item) or ""
    return state.reserved_on(item.uid)


def is_leaving(state: ClusterState, item: Item) -> bool:
    """Whether a member is terminating or cancelled, or its candidate is gone.

    Such a member keeps its capacity, but neither counts toward the minimum nor ties its group to a topology domain.
    """
    return _is_leaving(state, item, seat_of(state, item))


def counted_seat(state: ClusterState, item: Item) -> str | None:
    """Like `seat_of`, but return None for a member that is leaving."""
    seat = seat_of(state, item)
    return None if _is_leaving(state, item, seat) else seat


def _is_leaving(state: ClusterState, item: Item, seat: str | None) -> bool:
    return item.terminating or item.cancelled or (seat is not None and seat not in state.candidates)


def below(state: ClusterState, group: Group, depth: int = MAX_DEPTH) -> Iterator[Group]:
    """Yield a group and its descendants, parents first, down to `depth` levels."""
    yield group
    if depth <= 1:
        return
    for child in state.groups.children(group):
        yield from below(state, child, depth - 1)


def members_below(state: ClusterState, group: Group) -> list[str]:
    """Return the UIDs of the members of a group and its descendants, in any order."""
    return [uid for child in below(state, group) for uid in state.groups.linked(child)]


# --- readiness ------------------------------------------------------------------------------------------------------


class Count(Protocol):
    """How much of a PodGroup's minimum is accounted for. A Wave and a Headcount both have these properties."""

    @property
    def size(self) -> int:
        """The number of members that count, including the absent ones."""

    @property
    def absent(self) -> int:
        """The number of members that nobody will create, and that a run that has started does without."""


class UpperBound(NamedTuple):
    """A Count that is made without a pass over the members, and may therefore be too high."""

    size: int
    absent: int = 0


def missing(state: ClusterState, root: Group, count: Callable[[Group], Count]) -> str:
    """Describe what a valid tree is waiting for, or return "" if it is ready. `count` counts a PodGroup's members."""
    counted = count(root) if root.kind == POD_GROUP else UpperBound(_size_toward_minimum(state, root, count))
    if counted.size >= root.minimum:
        return ""
    what = "members" if root.kind == POD_GROUP else "child groups with enough members"
    present = counted.size - counted.absent
    message = f"{root.title} has {present} of {root.minimum} {what}"
    if counted.absent:
        message += f", and needs {root.minimum - counted.absent} because it has started"
    if root.hint:  # why the members may never come, with the fix
        return f"{message}; {root.hint}"
    if field := _field_to_lower(state, root):
        return (
            f"{message}; if the missing {root.minimum - counted.size} will not be created, lower {field} to {present}"
        )
    return message


def _field_to_lower(state: ClusterState, group: Group) -> str:
    """Return the field in which a user can lower the minimum, for the message of a group that lacks members.

    That advice is for controllers that may never create the rest, as after a scale-down and a restart. Return "" if a
    waiting Pod has no controller, or belongs to a Job: a Job says for itself how many Pods it will create.
    """
    waiting = []
    for item in filter(is_waiting, map(state.items.__getitem__, state.groups.linked(group))):
        if not is_operated(item):  # it has no controller, or a Job
            return ""  # for a large Job, this ends the loop at its first waiting Pod
        waiting.append(item)
    if not waiting:
        return ""
    if not group.source:  # a PodGroup of the Workload API, and not a declared gang
        return "minCount in the PodGroup"
    annotated = max((item.declaration.minimum for item in waiting if item.declaration), default=0)
    one_of_each_controller = {item.owner_uid: item for item in waiting}.values()
    is_custom = any(owner_of(item).is_custom for item in one_of_each_controller)  # a kind that Berth does not watch
    return field_of_minimum(group.source, group.minimum, annotated=annotated, is_custom=is_custom)


def _missing_of_task(root: Group, roster: Roster) -> str:
    """Describe the first task that has fewer members than its own minimum, or return "" if there is none.

    Only a declared group has tasks, and such a group is always a root.
    """
    if not root.tasks:
        return ""
    wave = roster.wave(root)
    lacking_by_task = short_tasks(root, wave.live) - wave.excused_by_task  # succeeded members make up for some
    for task, count in lacking_by_task.items():
        wanted = dict(root.tasks)[task]
        field = "minTaskMember or subGroupPolicy"
        label_value = task[:63]  # Kubernetes allows no longer value
        return f"{root.title} has {wanted - count} of the {wanted} members with {TASK}={label_value} in {field}"
    return ""


def _size_toward_minimum(state: ClusterState, group: Group, count: Callable[[Group], Count]) -> int:
    """Count the members of a PodGroup, or the children of a composite that have enough for their own minimum."""
    # Not a closure: a recursive one is a reference cycle, which would keep the state of a simulation alive.
    if group.kind == POD_GROUP:
        return count(group).size
    return sum(_size_toward_minimum(state, child, count) >= child.minimum for child in state.groups.children(group))


# --- validity -------------------------------------------------------------------------------------------------------


def fault_of(state: ClusterState, root: Group) -> str:
    """Return why a tree is invalid, or "" if it is valid."""
    level: list[tuple[Group, Group | None]] = [(root, None)]  # each group with its parent
    for depth in range(1, MAX_DEPTH + 1):
        next_level: list[tuple[Group, Group | None]] = []
        for group, parent in level:
            fault = _too_deep(group, depth) or group.fault or _mismatch(group, root, parent)
            if fault:
                return f"{group.title}: {fault}"
            next_level.extend((child, group) for child in state.groups.children(group))
        level = next_level
    return ""


def _too_deep(group: Group, depth: int) -> str:
    """A composite on the last level is a fault even before it has children, because it could never get a member."""
    if depth < MAX_DEPTH or group.kind == POD_GROUP:
        return ""
    return f"it is on level {depth}, but a tree has at most {MAX_DEPTH} levels, and the last is for PodGroups"


def _mismatch(group: Group, root: Group, parent: Group | None) -> str:
    """Return how a group conflicts with its root or parent, or "" if it does not (rules of kube-scheduler 1.38)."""
    if group.workload != root.workload:
        return f"its Workload is {group.workload or '(none)'}, but the root group's is {root.workload or '(none)'}"
    if group.priority != root.priority:
        return f"its priority is {group.priority}, but the root group's is {root.priority}"
    if group.preemption_policy and group.preemption_policy != root.preemption_policy:
        of_root = root.preemption_policy or "(none)"
        return f"its preemptionPolicy is {group.preemption_policy}, but the root group's is {of_root}"
    if parent is not None and parent.gang and not group.gang:
        return f"its policy is basic, but must be gang like that of its parent {parent.name}"
    if parent is not None and parent.all_together and not group.all_together:
        return f"its disruptionMode is single, but must be all like that of its parent {parent.name}"
    return ""
