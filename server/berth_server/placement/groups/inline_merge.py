"""Joins the groups and members from a request's manifests with the rest of their tree from the cluster.

For example, a request has one more Pod for a gang that exists. The answer must count the gang's other Pods too. Where
an object of the request has the name of a stored one, it replaces that one, but keeps its UID and age. A member that is
already assigned or reserved is not replaced.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from berth_server.api.errors import invalid_field
from berth_server.groups.model.assembly import IncompleteReason, IncompleteTree, InvalidTree, root_of
from berth_server.groups.model.seats import seat_of
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.objects.workload import revision_name
from berth_server.placement.groups.inline_objects import KindAndName
from berth_server.state.cluster import ClusterState
from berth_server.state.groups import Groups


def merge_groups(
    stored_groups: Groups, namespace: str, new_groups: Mapping[KindAndName, Group], named: Iterable[KindAndName]
) -> Groups:
    """Collect the groups that the request has `named`, with all their ancestors and descendants."""
    merged = Groups()
    stored_priority = 0
    to_visit = list(named)
    while to_visit:
        kind, name = to_visit.pop()
        stored = stored_groups.named(kind, namespace, name)
        group = new_groups.get((kind, name), stored)
        if group is None or merged.named(kind, namespace, name) is not None:
            continue

        if stored is not None:
            group = replace(group, uid=stored.uid, arrival=stored.arrival)
            stored_priority = stored.priority
        merged.put(group)
        to_visit.append((COMPOSITE_POD_GROUP, group.parent))
        to_visit += [(child.kind, child.name) for child in stored_groups.children(group)]

    _fill_in_priority(merged, new_groups, stored_priority)
    return merged


def _fill_in_priority(merged: Groups, new_groups: Mapping[KindAndName, Group], stored_priority: int) -> None:
    """Give the priority of the stored tree to the new groups whose manifests omit it, so that all priorities match.

    On real groups, admission fills in `spec.priority`.
    """
    from_request = [group for group in merged if (group.kind, group.name) in new_groups]
    for group in from_request:
        is_derived = group.is_declared_gang  # so it has no manifest that could omit the priority
        if not group.priority and not is_derived:
            merged.put(replace(group, priority=stored_priority))


def merge_members(state: ClusterState, groups: Groups, new_members: Mapping[KindAndName, Item]) -> dict[str, Item]:
    """Return the members of `groups` by UID: those from the manifests, merged with those in the real `state`."""
    members = _add_stored_members(state, groups, new_members)

    # Members can share the claims of their PodGroup. The real state may lack that group, so each member carries it.
    if any(group.claims for group in groups):
        members = [_attach_group(groups, item) for item in members]

    # To decide whether a nominated Pod outranks a member, the state uses the priority of the member's group, or the
    # member's own priority if that group is not in the cluster. So copy the group's priority to each member.
    if state.kept_places:
        members = [replace(item, priority=groups.priority_of(item)) for item in members]
    return {item.uid: item for item in members}


def _add_stored_members(state: ClusterState, groups: Groups, new_members: Mapping[KindAndName, Item]) -> list[Item]:
    members = dict(new_members)
    for group in groups:
        for uid in state.groups.members(group):
            stored = state.items[uid]
            if revision_name(stored) in group.past_runs:
                continue  # it belongs to another run of the gang

            key = (stored.kind, stored.name)
            if key in new_members and seat_of(state, stored) is None:
                members[key] = _replace_pending_member(stored, new_members[key])
            else:
                members[key] = stored
    return list(members.values())


def _replace_pending_member(stored: Item, new: Item) -> Item:
    # The quotas count the stored member already, so the new one is charged nothing.
    admitted = None if new.admitted is None else replace(new.admitted, charges=())
    return replace(new, uid=stored.uid, arrival=stored.arrival, admitted=admitted)


def _attach_group(groups: Groups, item: Item) -> Item:
    return replace(item, draft_group=groups.named(POD_GROUP, item.namespace, item.group or ""))


def find_common_root(
    state: ClusterState, namespace: str, fields: Mapping[KindAndName, str]
) -> Group | IncompleteTree | InvalidTree:
    """Return the root above the groups of a request. Raises PlacementError if they belong to different trees.

    `fields` has, for each of those groups, the path in the request that the error names.
    """
    roots: list[Group] = []
    for (kind, name), field in fields.items():
        group = state.groups.named(kind, namespace, name)
        if group is None:
            message = f"{kind} {namespace}/{name} is neither in the request nor in the cluster"
            return IncompleteTree(IncompleteReason.GROUP_NOT_FOUND, message)

        root = root_of(state, group)
        if not isinstance(root, Group):
            return root
        if roots and root is not roots[0]:
            raise invalid_field(field, f"belongs to {root.title}, but others to {roots[0].title}: send one tree")
        roots.append(root)
    return roots[0]
