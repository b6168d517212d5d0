"""Counts how much of a group is currently scheduled, for its conditions, its rank in the queue and its binding.

For example, a PodGroup with the minimum 4 has two running Pods, one reserved and one waiting. Then `scheduled` is 2,
`reserved` is 1 and `waiting` is 1.

A member that has succeeded counts as scheduled, unless it would stand in for a Pod that a Job will still run while
some member is unassigned. A member that has failed does not count, and neither does one that is dropping out:
terminating, cancelled, or on a candidate that is gone.

Only the next *wave* is counted: the members that must start together, such as the Pods of tonight's Job of a CronJob.
Of its members that have succeeded (`done`), the *excused* ones are those that stand in for no Pod that is yet to run.
A member is *seated* if it is assigned or reserved.
"""

from berth_server.groups.model.seats import is_dropping_out
from berth_server.groups.model.waves import Wave, lacking_members_by_task, waves_of
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Stage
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
    """Return the wave of a PodGroup. If executions overlap in it, return that of the one that is tried first."""
    return current_waves(state, group)[0]


def current_waves(state: ClusterState, group: Group) -> list[Wave]:
    """Return the wave of each gang execution in a PodGroup."""
    members = [state.items[uid] for uid in state.groups.linked(group)]
    live = [item for item in members if item.stage is not Stage.TERMINAL and not is_dropping_out(state, item)]
    ended = [item for item in members if item.stage is Stage.TERMINAL]
    return waves_of(state, group, live, ended)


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
