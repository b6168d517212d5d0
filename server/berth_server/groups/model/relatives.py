"""Finds all groups that their parents link together, however deep they are nested, and even if they form a cycle.

`assembly` stops at five levels, the greatest depth of a valid tree. But every group of an invalid tree must show the
error. For example, a tree has six levels. Its only Pods are on the sixth, but its controller watches the root.
"""

from collections.abc import Callable, Iterator

from berth_server.groups.model.faults import MAX_DEPTH
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState


def topmost_group_of(state: ClusterState, group: Group) -> Group:
    """Return the topmost existing ancestor of a group, or the group itself. All its relatives have the same top.

    If the parents form a cycle, the top is the group with the least UID in that cycle.
    """
    path: dict[str, Group] = {}
    current = group
    while current.uid not in path:
        path[current.uid] = current
        parent = state.groups.parent(current)
        if parent is None:
            return current
        current = parent
    uids = list(path)
    cycle = uids[uids.index(current.uid) :]
    return path[min(cycle)]


def all_below(state: ClusterState, top: Group) -> Iterator[Group]:
    """Yield a group and all its descendants, each once, parents first."""
    stack = [top]
    while stack:
        group = stack.pop()
        yield group
        # A group has one parent, so a cycle can only lead back to the group at which the descent began.
        children = [child for child in state.groups.children(group) if child.uid != top.uid]
        stack += reversed(children)


def leaf_of_member(state: ClusterState, item: Item) -> Group | None:
    """Return the PodGroup that an item names, if it exists."""
    return state.groups.named(POD_GROUP, item.namespace, item.group or "")


def outermost_gang(state: ClusterState, namespace: str, pod_group: str) -> Group | None:
    """Return the highest group of the policy gang among a PodGroup and its ancestors, or None."""
    return highest_group(state, state.groups.named(POD_GROUP, namespace, pod_group), lambda group: group.gang)


def highest_group(state: ClusterState, group: Group | None, matches: Callable[[Group], bool]) -> Group | None:
    """Return the highest group that matches, among a group and its ancestors within MAX_DEPTH, or None."""
    highest = None
    current = group
    for _ in range(MAX_DEPTH):
        if current is None:
            break
        if matches(current):
            highest = current
        current = state.groups.parent(current)
    return highest


def leaves_below(state: ClusterState, top: Group) -> list[Group]:
    """Return the PodGroups of a subtree, even of one that is too deep. For a PodGroup, that is the group itself."""
    return [group for group in all_below(state, top) if group.kind == POD_GROUP]
