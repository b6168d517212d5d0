"""Counts how much of a group is currently scheduled.

A member that has succeeded still counts as scheduled. A failed or deleted member does not.
"""

from dataclasses import dataclass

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
    """The members of the whole subtree that are assigned and not finished."""
    waiting: int
    """The members of the whole subtree that are neither assigned, reserved nor finished."""

    @property
    def enough(self) -> bool:
        """Whether the group has reached its minimum."""
        return self.there >= self.minimum

    @property
    def enough_soon(self) -> bool:
        """Whether the group has reached its minimum, or will reach it once all reservations are bound."""
        return self.there + self.coming >= self.minimum


def headcount(state: ClusterState, group: Group, *, with_succeeded: bool = True) -> Headcount:
    """Return the Headcount of a group in a valid tree.

    Placement decisions pass `with_succeeded=False`, so that succeeded members do not count as scheduled.
    """
    if group.kind != POD_GROUP:
        children = state.groups.children(group)
        return _of_children(group, [headcount(state, each, with_succeeded=with_succeeded) for each in children])
    there = coming = active = waiting = 0
    for uid in state.groups.linked(group):
        item = state.items[uid]
        if item.stage is Stage.TERMINAL:
            there += with_succeeded and item.succeeded
        elif item.holds_capacity:
            there += 1
            active += 1
        elif uid in state.holds:
            coming += 1
        else:
            waiting += 1
    return Headcount(group.minimum, there, coming, active, waiting)


def _of_children(group: Group, children: list[Headcount]) -> Headcount:
    there = sum(each.enough for each in children)
    return Headcount(
        group.minimum,
        there,
        sum(each.enough_soon for each in children) - there,
        sum(each.active for each in children),
        sum(each.waiting for each in children),
    )
