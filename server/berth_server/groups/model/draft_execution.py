"""Builds the Group of a declared gang for manifests that have not been applied, as in `berth why -f job.yaml`. Pure.

The cluster may already have Pods under the gang's name. The manifests' Pods may join their gang execution, as a
launcher joins its workers, or begin a new execution, as a second complete Job does. So this module divides the new and
the existing members into executions by the usual rules (`executions`), and builds the group (`declared`) of the
execution that has the new members.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace

from berth_server.groups.model.declared import declared_group, membership_of
from berth_server.groups.model.executions import executions_of
from berth_server.groups.model.foreign_groups import stored_key, stored_minimum
from berth_server.groups.model.gang_execution import GangExecution, Membership
from berth_server.groups.model.seats import seat_of
from berth_server.objects.declarations import Declaration
from berth_server.objects.gang_owners import GangOwner, JobProgress
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.workload import owner_of, revision_name
from berth_server.state.cluster import ClusterState


def drafted_group(
    state: ClusterState,
    namespace: str,
    name: str,
    new: Sequence[Item],
    stored: Sequence[Item],
    pod_group: Declaration | None,
) -> Group | None:
    """Return the group of the execution that the `new` members would be part of, or None if nothing declares a gang.

    `new` are the Pods of the manifests, and `stored` are the gang's members in the cluster. `pod_group` is another
    project's PodGroup from the manifests, if they have one. `name` is the group's name. It is also the name of the
    gang, as the members declare it, unless the group is that of an earlier execution.
    """
    new_names = {item.name for item in new}
    # A manifest replaces the stored member of the same name, unless that member is assigned or reserved.
    kept = [item for item in stored if item.name not in new_names or seat_of(state, item) is not None]
    added = _memberships_of_manifests(new, stored)
    members = {*added, *_memberships_of(kept)}
    if not members and pod_group is None:
        return None

    gang = next(iter(members)).declaration.name if members else name
    settings = pod_group or _stored_settings(state, namespace, gang, members)
    new_pods_by_owner = Counter(member.owner for member in added)
    executions = executions_of(
        state,
        namespace,
        gang,
        members,
        settings.minimum,
        drafted_jobs=_drafted_jobs(added),
        live_pods=new_pods_by_owner + _count_live_pods(stored, except_names=new_names),
        placed=_placed_uids_by_owner(kept),
        key=settings.key,
    )

    execution = _merge_executions_of(new_pods_by_owner.keys(), executions)
    other_controllers = _controllers_outside(execution, kept)
    # The manifests' templates give the settings, even if a controller of the same name is stored with other settings.
    execution.members = [
        _hide_stored_template(each) if each.owner in new_pods_by_owner else each for each in execution.members
    ]
    group = declared_group(state.related, namespace, name, execution, pod_group)
    return replace(group, past_executions=other_controllers)


def _memberships_of(items: Sequence[Item]) -> list[Membership]:
    """Describe those of the items that have joined a declared gang."""
    memberships = [membership_of(item) for item in items]
    return [member for member in memberships if member is not None]


def _memberships_of_manifests(new: Sequence[Item], stored: Sequence[Item]) -> list[Membership]:
    """Describe the new members.

    The controller in a manifest has no UID, so it is matched by its name. If a controller of that name has live
    members, the manifest counts as an update of that controller.
    """
    stored_owner_by_title = {member.owner.title: member.owner for member in _memberships_of(stored) if member.is_live}
    memberships = []
    for member in _memberships_of(new):
        owner = stored_owner_by_title.get(member.owner.title, member.owner)
        memberships.append(member._replace(owner=owner))
    return memberships


def _stored_settings(state: ClusterState, namespace: str, gang: str, members: Collection[Membership]) -> Declaration:
    """Return the minimum and the topology key of the gang's PodGroup in the cluster."""
    return Declaration(
        minimum=stored_minimum(state.related, namespace, gang, members),
        key=stored_key(state.related, namespace, gang, members),
    )


def _drafted_jobs(added: Sequence[Membership]) -> dict[GangOwner, JobProgress]:
    """Return each Job among the owners as if it had just been created, with as many Pods as the manifests give it."""
    sizes = Counter(member.owner for member in added)
    now = max((member.arrival for member in added), default=0)
    return {
        owner: JobProgress(referred_name="", owner=owner, size=size, created=now)  # no lookup needs its group
        for owner, size in sizes.items()
        if owner.is_job
    }


def _count_live_pods(stored: Sequence[Item], except_names: set[str]) -> Counter[GangOwner]:
    counted = [item for item in stored if item.name not in except_names]
    return Counter(member.owner for member in _memberships_of(counted) if member.is_live)


def _placed_uids_by_owner(stored: Sequence[Item]) -> dict[GangOwner, list[str]]:
    """Return the UIDs of the live Pods that have a Node, by controller."""
    placed = defaultdict(list)
    for item in stored:
        member = membership_of(item)
        if member and member.is_placed:
            placed[member.owner].append(item.uid)
    return placed


def _merge_executions_of(new_owners: Collection[GangOwner], executions: Sequence[GangExecution]) -> GangExecution:
    """Merge the executions that have a controller of the manifests, or all of them if the manifests have no Pod."""
    merged = GangExecution()
    for execution in executions:
        if not new_owners or not execution.owners.isdisjoint(new_owners):
            merged.absorb(execution)
    return merged


def _controllers_outside(execution: GangExecution, stored: Sequence[Item]) -> frozenset[str]:
    """Return the `Kind/name` of the controllers of the other executions, whose ended Pods must not count."""
    own_controllers = execution.owners
    others = [item for item in stored if item.declaration and owner_of(item) not in own_controllers]
    return frozenset(revision_name(item) for item in others)


def _hide_stored_template(member: Membership) -> Membership:
    """Give a member's controller a UID that no object has, so that no stored template is found for it."""
    return member._replace(owner=member.owner._replace(uid="draft"))
