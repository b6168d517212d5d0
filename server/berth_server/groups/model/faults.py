"""Checks that a tree of groups is valid, by the rules of kube-scheduler 1.38.

A *fault* is a message that says why a tree is invalid, for example because a child has another priority than the root.
The empty string means that there is no fault.
"""

from typing import Final

from berth_server.objects.group import POD_GROUP, Group
from berth_server.state.cluster import ClusterState

MAX_DEPTH: Final = 5
"""The maximum number of levels in a tree, including its leaves, as in kube-scheduler 1.38."""


def fault_of(state: ClusterState, root: Group) -> str:
    """Return the first fault of a tree, going through it level by level."""
    level: list[tuple[Group, Group | None]] = [(root, None)]  # each group with its parent
    for depth in range(1, MAX_DEPTH + 1):
        next_level: list[tuple[Group, Group | None]] = []
        for group, parent in level:
            fault = _depth_fault(group, depth) or group.fault or _mismatch(group, root, parent)
            if fault:
                return f"{group.title}: {fault}"
            next_level.extend((child, group) for child in state.groups.children(group))
        level = next_level
    return ""


def _depth_fault(group: Group, depth: int) -> str:
    """A composite on the last level is a fault even before it has children, because it could never get a member."""
    if depth < MAX_DEPTH or group.kind == POD_GROUP:
        return ""
    return f"it is on level {depth}, but a tree has at most {MAX_DEPTH} levels, and the last is for PodGroups"


def _mismatch(group: Group, root: Group, parent: Group | None) -> str:
    """Return how a group conflicts with its root or its parent."""
    if group.workload != root.workload:
        return f"its Workload is {group.workload or '(none)'}, but the root group's is {root.workload or '(none)'}"
    if group.priority != root.priority:
        return f"its priority is {group.priority}, but the root group's is {root.priority}"
    if group.preemption_policy and group.preemption_policy != root.preemption_policy:
        policy_of_root = root.preemption_policy or "(none)"
        return f"its preemptionPolicy is {group.preemption_policy}, but the root group's is {policy_of_root}"

    if parent is None:
        return ""
    if parent.gang and not group.gang:
        return f"its policy is basic, but must be gang like that of its parent {parent.name}"
    if parent.all_together and not group.all_together:
        return f"its disruptionMode is single, but must be all like that of its parent {parent.name}"
    return ""
