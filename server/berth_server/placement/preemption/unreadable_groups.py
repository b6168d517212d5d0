"""Finds the items that must not be victims because Berth cannot read a group above them.

Such a group may have the disruption mode `all`, and evicting one member would then split it.
"""

from berth_server.groups.model.faults import MAX_DEPTH
from berth_server.groups.model.foreign_groups import is_unreadable
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.item import Item
from berth_server.placement.context.ingest import Ingest
from berth_server.state.cluster import ClusterState


def has_unreadable_group(state: ClusterState, ingest: Ingest, item: Item) -> bool:
    """Whether Berth cannot read the item's PodGroup, or one of that group's ancestors."""
    kind = POD_GROUP
    name = item.group
    for _ in range(MAX_DEPTH):
        if not name:
            return False

        group = state.groups.named(kind, item.namespace, name)
        if group is None:
            # If Berth watches this kind, the group really does not exist.
            return not _is_watched(ingest, kind)
        # The group was derived from its members, and Berth may not list the other project's PodGroup behind it.
        if is_unreadable(state.related, group.source) and not group.all_together:
            return True

        kind = COMPOSITE_POD_GROUP
        name = group.parent
    return False


def _is_watched(ingest: Ingest, kind: str) -> bool:
    return kind in ingest.views and ingest.views[kind].absent is None
