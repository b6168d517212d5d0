"""Counts how much of a group is currently scheduled, for its conditions, its rank in the queue and its binding.

For example, a PodGroup with the minimum 4 has two running Pods, one reserved and one waiting. Then `scheduled` is 2,
`reserved` is 1 and `waiting` is 1.

A member that has succeeded counts as scheduled, unless it would stand in for a Pod that a Job will still run while
some member is unassigned. A member that has failed does not count, and neither does one that is dropping out:
terminating, cancelled, or on a candidate that is gone.
"""

from berth_server.framework.kinds import Kinds
from berth_server.groups.model.assembly import members_below
from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.seats import counted_seat, is_dropping_out
from berth_server.groups.model.waves import Wave, lacking_members_by_task, waves_of
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Stage
from berth_server.queue.entry import Rank
from berth_server.state.cluster import ClusterState


class Headcount(Frozen):
    """A group's progress toward its minimum.

    A PodGroup counts its members. A CompositePodGroup counts the children that have reached their own minimum.
    """

    minimum: int
    scheduled: int
    """The number of members that are assigned or have succeeded, or of children that have reached their minimum."""
    reserved: int
    """The amount by which `scheduled` will grow once all reservations are bound."""
    active: int
    """The members of the whole subtree that are assigned, and neither finished nor dropping out."""
    waiting: int
    """The members of the whole subtree that are not assigned, reserved, finished or dropping out."""
    forgone: int = 0
    """The part of the minimum that nobody will create, as after a scale-down. A gang that has started does without."""

    @property
    def succeeded(self) -> int:
        """For a PodGroup, the number of members that have succeeded."""
        return self.scheduled - self.active

    @property
    def size(self) -> int:
        """For a PodGroup, the number of members that count toward its minimum or may do so later."""
        return self.scheduled + self.reserved + self.waiting + self.forgone

    @property
    def has_minimum(self) -> bool:
        """Whether the group has reached its minimum."""
        return self.scheduled >= self.minimum

    @property
    def has_minimum_soon(self) -> bool:
        """Whether the group has reached its minimum, or will reach it once all reservations are bound."""
        return self.scheduled + self.reserved >= self.minimum

    @property
    def may_bind(self) -> bool:
        """Like `has_minimum_soon`, but a gang that was scaled below its minimum needs only its remaining members."""
        return self.scheduled + self.reserved + self.forgone >= self.minimum


def headcount(state: ClusterState, group: Group) -> Headcount:
    """Return the Headcount of a group in a valid tree."""
    if group.kind == POD_GROUP:
        return _count_members(state, group)
    children = [headcount(state, child) for child in state.groups.children(group)]
    return _count_children(group, children)


def _count_members(state: ClusterState, group: Group) -> Headcount:
    wave = next_wave(state, group)  # `wave.live` has the members that are neither finished nor dropping out
    seated = [item for item in wave.live if item.uses_capacity or item.uid in state.reserved]
    assigned = sum(1 for item in seated if item.uses_capacity)
    succeeded = _count_succeeded(wave, assigned)

    # With Volcano's minTaskMember, spare workers do not make up for a missing master. So raise the minimum by what the
    # tasks lack.
    minimum = group.minimum
    lacking_by_task = lacking_members_by_task(group, seated) - wave.excused_by_task
    if lacking_by_task:
        minimum = max(minimum, len(seated) + succeeded + lacking_by_task.total())

    return Headcount(
        minimum=minimum,
        scheduled=assigned + succeeded,
        reserved=len(seated) - assigned,
        active=assigned,
        waiting=len(wave.live) - len(seated),
        forgone=wave.forgone,
    )


def _count_succeeded(wave: Wave, assigned: int) -> int:
    """Return how many succeeded members count as scheduled."""
    if assigned == len(wave.live):
        # A Job takes a moment to replace a Pod that has succeeded, and the group must not look degraded meanwhile.
        return wave.done
    return wave.excused  # only the successes that do not stand in for a Pod that a Job will still run


def next_wave(state: ClusterState, group: Group) -> Wave:
    """Return the wave of a PodGroup. If several gang runs overlap in it, return that of the run that is tried first."""
    members = [state.items[uid] for uid in state.groups.linked(group)]
    live = [item for item in members if item.stage is not Stage.TERMINAL and not is_dropping_out(state, item)]
    ended = [item for item in members if item.stage is Stage.TERMINAL]
    first_wave, *_later = waves_of(state, group, live, ended)
    return first_wave


def _count_children(group: Group, children: list[Headcount]) -> Headcount:
    """Return the Headcount of a composite from those of its children."""
    complete = [child for child in children if child.has_minimum]
    complete_soon = [child for child in children if child.has_minimum_soon]
    # A child that reaches its minimum only with its forgone members counts as forgone itself.
    shrunk = [child for child in children if child.may_bind and not child.has_minimum_soon]
    return Headcount(
        minimum=group.minimum,
        scheduled=len(complete),
        reserved=len(complete_soon) - len(complete),
        active=sum(child.active for child in children),
        waiting=sum(child.waiting for child in children),
        forgone=len(shrunk),
    )


def rank_of(state: ClusterState, kinds: Kinds, root: Group) -> Rank:
    """Return the boost in the queue that a tree's headcount earns it.

    For example, a crash has left 3 of 4 Pods bound. Their capacity is useless until the fourth has a Node, so the gang
    goes before other work. No plugin runs for this.

    A *scheduled* member is assigned or reserved. Only a tree that has some, but fewer than its minimum, gets a boost:

    - PARTLY_BOUND goes before all other work. One of the scheduled members has not started yet.
    - DEGRADED goes before new work of the same priority. All scheduled members have started.

    Every other tree is FRESH, which means no boost.
    """
    if root.parent:
        return Rank.FRESH  # the topmost group names a parent that does not exist, so the tree cannot be placed
    if fault_of(state, root):
        return Rank.FRESH  # the tree is invalid, and cannot be placed either
    members = (state.items[uid] for uid in members_below(state, root))
    # `counted_seat` is the member's candidate. It is None if the member waits, has ended or is being deleted.
    scheduled = [item for item in members if counted_seat(state, item) is not None]
    if not scheduled:
        return Rank.FRESH
    has_minimum_once_reservations_are_bound = headcount(state, root).has_minimum_soon
    if has_minimum_once_reservations_are_bound:
        return Rank.FRESH
    has_unstarted_member = any(
        item.uid in state.reserved or kinds.of(item).eligibility.is_unstarted(item) for item in scheduled
    )
    return Rank.PARTLY_BOUND if has_unstarted_member else Rank.DEGRADED
