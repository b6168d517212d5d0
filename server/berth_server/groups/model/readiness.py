"""Checks whether a tree of groups has enough members to be evaluated, and words what it waits for.

For example, a PodGroup with the minimum 4 has 3 Pods so far. Its message says "has 3 of 4 members", and adds a fix if
the fourth Pod may never come. A gang that has started does without its forgone members.
"""

from collections.abc import Callable
from typing import Final, NamedTuple, Protocol

from berth_server.groups.model.declared import field_of_minimum
from berth_server.groups.model.forgone import has_non_job_controller
from berth_server.groups.model.wave import Wave, lacking_members_by_task
from berth_server.objects.declarations import TASK
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import is_waiting
from berth_server.objects.workload import owner_of
from berth_server.state.cluster import ClusterState

_MAX_LABEL_VALUE_LENGTH: Final = 63


class Count(Protocol):
    """How much of a PodGroup's minimum is accounted for. A Wave and a Headcount both have these properties."""

    @property
    def size(self) -> int:
        """The number of members that count, including the forgone ones."""

    @property
    def forgone(self) -> int:
        """The number of members that nobody will create, and that a run that has started does without."""


class UpperBound(NamedTuple):
    """A Count that is only a number, and that may be too high if it was made without a pass over the members.

    The count of a composite's ready children is one too: it is as exact as the counts of those children.
    """

    size: int
    forgone: int = 0


def describe_missing_members(state: ClusterState, root: Group, count_members: Callable[[Group], Count]) -> str:
    """Describe what a valid tree is waiting for, or return "" if it is ready. `count_members` counts a PodGroup."""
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
