"""Extracts the fields of a member or group that can affect the placement of its tree.

Most updates from the watch change none of them, such as a new status message. `GroupEntries` compares the fields before
and after an update, and leaves the tree alone if they are equal. Only the equality of two results has a meaning.
"""

from dataclasses import replace

from berth_server.groups.model.seats import seat_of
from berth_server.groups.model.succeeded import has_succeeded, record_of
from berth_server.objects.group import Group
from berth_server.objects.item import PLACED_BY, Item, Stage
from berth_server.state.cluster import ClusterState


def relevant_fields_of_member(state: ClusterState, item: Item | None, reserved_on: str | None) -> object:
    """Return the properties of a member that affect its group. `reserved_on` is its reserved candidate's UID, if any.

    For a placed member, that is mainly its candidate. So the bind of a reserved member does not count as a change.
    """
    if item is None or not item.group:
        return None
    candidate_uid = reserved_on or seat_of(state, item)
    if candidate_uid is not None:
        is_ending = item.terminating or item.cancelled
        return item.group, item.owner_uid, candidate_uid, is_ending
    if item.stage is Stage.TERMINAL:
        return item.group, None, has_succeeded(item)
    return item.group, item.owner_uid, item.retried_by, item.spec, item.stage, item.terminating, item.cancelled


def relevant_fields_of_group(group: Group) -> object:
    """Return the properties of a group that affect its placement."""
    spec = replace(group, version=0)
    succeeded_members = record_of(group)
    left_to_caller = group.labels.get(PLACED_BY)
    return spec, succeeded_members, left_to_caller
