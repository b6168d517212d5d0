"""Finds the PodGroups of a tree that may be incomplete or invalid, because its objects arrive in any order."""

from berth_server.groups.model.relatives import all_below
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState


def leaf_of_member(state: ClusterState, item: Item) -> Group | None:
    """Return the PodGroup that an item names, if it exists."""
    return state.groups.named(POD_GROUP, item.namespace, item.group or "")


def leaves_below(state: ClusterState, top: Group) -> list[Group]:
    """Return the PodGroups of a subtree, even of one that is too deep. For a PodGroup, that is the group itself."""
    return [group for group in all_below(state, top) if group.kind == POD_GROUP]
