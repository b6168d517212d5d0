"""Counts how much of a group is currently scheduled.

A member that has succeeded still counts as scheduled. A member that has failed or is leaving does not.
"""

from dataclasses import dataclass

from berth_server.groups.model.assembly import is_leaving
from berth_server.groups.model.succeeded import count_succeeded, has_succeeded, is_of_this_run
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Stage
from berth_server.state.cluster import ClusterState


@dataclass(frozen=True, slots=True)
class Headcount:
    """A group's progress toward its minimum.

    A PodGroup counts its members. A CompositePodGroup counts the children that have reached their own minimum.
    """

    minimum: int
    there: int
    """The number of members that are assigned, or of children that have reached their minimum."""
    coming: int
    """The amount by which `there` will grow once all reservations are bound."""
    active: int
    """The members of the whole subtree that are assigned, and neither finished nor leaving."""
    waiting: int
    """The members of the whole subtree that are not assigned, reserved, finished or leaving."""

    @property
    def succeeded(self) -> int:
        """For a PodGroup, the number of members that have succeeded."""
        return self.there - self.active

    @property
    def size(self) -> int:
        """For a PodGroup, the number of members that count toward its minimum or may do so later."""
        return self.there + self.coming + self.waiting

    @property
    def enough(self) -> bool:
        """Whether the group has reached its minimum."""
        return self.there >= self.minimum

    @property
    def enough_soon(self) -> bool:
        """Whether the group has reached its minimum, or will reach it once all reservations are bound."""
        return self.there + self.coming >= self.minimum


def headcount(state: ClusterState, group: Group) -> Headcount:
    """Return the Headcount of a group in a valid tree."""
    if group.kind != POD_GROUP:
        children = state.groups.children(group)
        return _of_children(group, [headcount(state, child) for child in children])
    coming = active = waiting = 0
    succeeded: set[str] = set()
    unfinished: set[str] = set()
    for uid in state.groups.linked(group):
        item = state.items[uid]
        if has_succeeded(item) and is_of_this_run(group, item):
            succeeded.add(item.name)
        if item.stage is Stage.TERMINAL or is_leaving(state, item):
            continue
        unfinished.add(item.name)
        if item.holds_capacity:
            active += 1
        elif uid in state.reserved:
            coming += 1
        else:
            waiting += 1
    return Headcount(group.minimum, active + count_succeeded(group, succeeded, unfinished), coming, active, waiting)


def _of_children(group: Group, children: list[Headcount]) -> Headcount:
    there = sum(child.enough for child in children)
    return Headcount(
        group.minimum,
        there,
        sum(child.enough_soon for child in children) - there,
        sum(child.active for child in children),
        sum(child.waiting for child in children),
    )
