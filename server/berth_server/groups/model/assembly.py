"""From the objects of a cluster to the tree that is evaluated: who is in it, whether it is valid, whether it is ready.

An invalid tree is told as kube-scheduler 1.38 tells it, an unready one is held. Every walk along parents and children
is bounded, whatever the objects say.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum
from operator import attrgetter
from typing import Final

from berth_server.groups.model.tree import Composite, Leaf, Tree
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item, Stage
from berth_server.state.cluster import ClusterState

MAX_DEPTH: Final = 5
"""Levels of a tree, its leaves included, as in kube-scheduler 1.38."""


class IncompleteReason(Enum):
    """Why a group is not evaluated yet. Nothing is wrong with it."""

    GROUP_NOT_FOUND = "GroupNotFound"
    WAITING_FOR_MEMBERS = "WaitingForGroupMembers"
    GATED = "Gated"


@dataclass(frozen=True, slots=True)
class IncompleteTree:
    """A group that is held, and what it waits for."""

    why: IncompleteReason
    message: str


@dataclass(frozen=True, slots=True)
class InvalidTree:
    """A tree that is never placed as it is: every group of it has this error."""

    message: str


@dataclass(frozen=True, slots=True)
class ReadyTree:
    """A tree. `objects`: its groups by UID. `aside`: members that count and can't be placed now."""

    tree: Tree
    objects: Mapping[str, Group]
    aside: tuple[Item, ...]


Judge = Callable[[Item], bool]
"""Says something of one member."""


@dataclass(slots=True)
class _Members:
    """Of one PodGroup. `pending` and `seats` as in a Leaf, unsorted. `count`: all that have not ended or given up."""

    pending: list[Item] = field(default_factory=list)
    seats: list[str] = field(default_factory=list)
    count: int = 0


class Roster:
    """The members of a tree, added a few at a time. `groups`: by name of their PodGroup. `aside`: as in Whole."""

    def __init__(self, state: ClusterState, *, takes_part: Judge, is_gated: Judge) -> None:
        """`takes_part`: whether a member without a place can be placed now. `is_gated`: whether it has gates."""
        self._state = state
        self._takes_part = takes_part
        self._is_gated = is_gated
        self.groups: defaultdict[str | None, _Members] = defaultdict(_Members)
        self.aside: list[Item] = []
        self.gated: list[Item] = []

    def add(self, uids: Iterable[str]) -> None:
        """Add these members as they are now. Those that are gone are left out."""
        for item in filter(None, map(self._state.items.get, uids)):
            members, seat = self.groups[item.group], seat_of(self._state, item)
            counts = item.stage is not Stage.TERMINAL and not item.cancelled
            members.count += counts
            if seat is not None:
                members.seats.append(seat)
            elif self._is_gated(item):
                self.gated.append(item)
            elif counts:
                (members.pending if self._takes_part(item) else self.aside).append(item)


def root_of(state: ClusterState, group: Group) -> Group | IncompleteTree | InvalidTree:
    """Follow a group's parents up to the root of its tree."""
    at = group
    for _ in range(MAX_DEPTH):
        if not at.parent:
            return at
        parent = state.groups.parent(at)
        if parent is None:
            absent = f"CompositePodGroup {at.namespace}/{at.parent}"
            return IncompleteTree(IncompleteReason.GROUP_NOT_FOUND, f"{at.title} names {absent}, which is not there")
        at = parent
    return InvalidTree(f"its tree has more than {MAX_DEPTH} levels, or a cycle of parents")


def assemble(
    state: ClusterState, root: Group, *, takes_part: Judge, is_gated: Judge
) -> ReadyTree | IncompleteTree | InvalidTree:
    """Build the tree of a root as of now, in one step. See Roster for the arguments."""
    roster = Roster(state, takes_part=takes_part, is_gated=is_gated)
    roster.add(members_below(state, root))
    return assemble_from(state, root, roster)


def assemble_from(state: ClusterState, root: Group, roster: Roster) -> ReadyTree | IncompleteTree | InvalidTree:
    """Build the tree of a root from its groups as of now, and from the members in a roster."""
    fault = fault_of(state, root)
    if fault:
        return InvalidTree(fault)
    if roster.gated:
        first = min(roster.gated, key=attrgetter("name"))
        return IncompleteTree(IncompleteReason.GATED, f"{first.title} has scheduling gates, and holds its whole group")
    lacking = missing(state, root, lambda leaf: roster.groups[leaf.name].count)
    if lacking:
        return IncompleteTree(IncompleteReason.WAITING_FOR_MEMBERS, lacking)
    objects = {group.uid: group for group in below(state, root)}
    return ReadyTree(_tree(state, root, roster), objects, tuple(sorted(roster.aside, key=attrgetter("uid"))))


def _tree(state: ClusterState, group: Group, roster: Roster) -> Tree:
    if group.kind != POD_GROUP:
        children = tuple(_tree(state, child, roster) for child in state.groups.children(group))
        return Composite(group.name, group.minimum, children, group.key, group.uid)
    members = roster.groups[group.name]
    # By age, then name; all have their group's priority. Three stable sorts are faster than one by tuples.
    for key in ("kind", "name", "arrival"):
        members.pending.sort(key=attrgetter(key))
    return Leaf(group.name, group.minimum, tuple(members.pending), tuple(sorted(members.seats)), group.key, group.uid)


def seat_of(state: ClusterState, item: Item) -> str | None:
    """Return the candidate that a member is assigned to or reserved on, "" if it is not known; None: it is nowhere."""
    if item.stage is Stage.TERMINAL:
        return None
    if item.holds_capacity:
        return state.occupancy.assigned_to(item) or ""
    return state.holds.get(item.uid)


def below(state: ClusterState, group: Group, depth: int = MAX_DEPTH) -> Iterator[Group]:
    """Yield a group and all below it, each before its children, to the depth that a tree may have."""
    yield group
    for child in state.groups.children(group) if depth > 1 else ():
        yield from below(state, child, depth - 1)


def members_below(state: ClusterState, group: Group) -> list[str]:
    """Return the UIDs of the members of a group and of all below it, in no order."""
    return [uid for each in below(state, group) for uid in state.groups.linked(each)]


# --- readiness ------------------------------------------------------------------------------------------------------


def missing(state: ClusterState, root: Group, size: Callable[[Group], int]) -> str:
    """Say what a valid tree lacks before it can be decided; empty: nothing. `size` counts a PodGroup's members."""

    def strength(group: Group) -> int:
        if group.kind == POD_GROUP:
            return size(group)
        return sum(strength(child) >= child.minimum for child in state.groups.children(group))

    found = strength(root)
    what = "members" if root.kind == POD_GROUP else "groups that have their members"
    return "" if found >= root.minimum else f"{root.title} has {found} of {root.minimum} {what}"


# --- validity -------------------------------------------------------------------------------------------------------


def fault_of(state: ClusterState, root: Group) -> str:
    """Return what is wrong with a tree; empty: nothing."""
    level: list[tuple[Group, Group | None]] = [(root, None)]
    for _ in range(MAX_DEPTH):
        lower: list[tuple[Group, Group | None]] = []
        for group, parent in level:
            fault = group.fault or _mismatch(group, root, parent)
            if fault:
                return f"{group.title}: {fault}"
            lower.extend((child, group) for child in state.groups.children(group))
        if not lower:
            return ""
        level = lower
    return f"{root.title}: its tree has more than {MAX_DEPTH} levels"


def _mismatch(group: Group, root: Group, parent: Group | None) -> str:
    """Return in what a group contradicts the tree that it is in (kube-scheduler 1.38)."""
    if group.workload != root.workload:
        return f"it is of Workload {group.workload or '(none)'}, its root of {root.workload or '(none)'}"
    if group.priority != root.priority:
        return f"its priority is {group.priority}, its root's {root.priority}"
    if group.preemption_policy and group.preemption_policy != root.preemption_policy:
        return f"its preemptionPolicy is {group.preemption_policy}, its root's {root.preemption_policy or '(none)'}"
    if parent is not None and parent.gang and not group.gang:
        return f"its policy is basic, below the gang {parent.name}"
    if parent is not None and parent.all_together and not group.all_together:
        return f"its disruptionMode is single, below {parent.name}, whose is all"
    return ""
