"""How much of a group is where it is to be, by its members as they are now. Pure.

A member that has succeeded was scheduled and is not missed; one that failed, or is gone, is.
"""

from dataclasses import dataclass

from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Stage
from berth_server.state.cluster import ClusterState


@dataclass(frozen=True, slots=True)
class Headcount:
    """Of a PodGroup its members are counted, of a composite its children that have enough.

    `there`: those that are assigned. `coming`: those that will be once what is reserved is bound. `active`, `waiting`:
    members of the whole subtree that are assigned and have not ended, and that are nowhere.
    """

    minimum: int
    there: int
    coming: int
    active: int
    waiting: int

    @property
    def enough(self) -> bool:
        """Whether the minimum is assigned."""
        return self.there >= self.minimum

    @property
    def enough_soon(self) -> bool:
        """Whether it is, or will be once what is reserved is bound."""
        return self.there + self.coming >= self.minimum


def headcount(state: ClusterState, group: Group, *, with_succeeded: bool = True) -> Headcount:
    """Count a group of a valid tree as of now. A decision counts without the members that have succeeded."""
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
