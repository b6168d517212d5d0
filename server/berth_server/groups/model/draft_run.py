"""Builds the Group of a declared gang for manifests that have not been applied, as in `berth why -f job.yaml`. Pure.

The cluster may already have Pods under the gang's name. The manifests' Pods may join their gang run, as a launcher
joins its workers, or begin a new run, as a second complete Job does. So this module divides the new and the existing
members into runs by the usual rules (`runs`), and builds the group (`declared`) of the run that has the new members.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace

from berth_server.groups.model.assembly import seat_of
from berth_server.groups.model.declared import declared_group, membership_of, stored_key, stored_minimum
from berth_server.groups.model.runs import GangRun, Membership, runs_of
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
    """Return the group of the run that the `new` members would be part of, or None if nothing declares a gang.

    `new` are the Pods of the manifests, and `stored` are the gang's members in the cluster. `pod_group` is another
    project's PodGroup from the manifests, if they have one.
    """
    replaced = {item.name for item in new}
    # A manifest replaces the stored member of the same name, unless that member is assigned or reserved.
    kept = [item for item in stored if item.name not in replaced or seat_of(state, item) is not None]
    added = _memberships_of_manifests(new, stored)
    members = {*added, *filter(None, map(membership_of, kept))}
    if not members and pod_group is None:
        return None

    new_pods_by_owner = Counter(member.owner for member in added)
    jobs = _drafted_jobs(added)
    gang = next((member.declaration.name for member in members), name)
    # The terms of the gang's PodGroup: from the manifests, or else from the PodGroup in the cluster.
    terms = pod_group or Declaration(
        minimum=stored_minimum(state.related, namespace, gang, members),
        key=stored_key(state.related, namespace, gang, members),
    )
    live_pods = new_pods_by_owner + _count_live(stored, replaced)
    runs = runs_of(
        state, namespace, gang, members, terms.minimum, jobs, live_pods=live_pods, placed=_placed(kept), key=terms.key
    )
    # Merge the runs that have a controller of the manifests. If the manifests have no Pod, merge all runs.
    drafted_run = GangRun()
    for run in runs:
        if not added or not run.owners.isdisjoint(new_pods_by_owner):
            drafted_run.absorb(run)
    owners = drafted_run.owners
    # The `Kind/name` of the controllers of the other runs. Their ended Pods must not count for this run.
    other_controllers = frozenset(
        revision_name(item) for item in kept if item.declaration and owner_of(item) not in owners
    )
    # The manifests' templates give the terms, even if a controller of the same name is stored with other terms.
    drafted_run.members = [
        _detached(member) if member.owner in new_pods_by_owner else member for member in drafted_run.members
    ]
    return replace(declared_group(state.related, namespace, name, drafted_run, pod_group), past_runs=other_controllers)


def _count_live(stored: Sequence[Item], replaced: set[str]) -> Counter[GangOwner]:
    """Count the live Pods of each controller, except the Pods whose names are `replaced` by manifests."""
    members = (membership_of(item) for item in stored if item.name not in replaced)
    return Counter(member.owner for member in members if member and member.is_live)


def _placed(stored: Sequence[Item]) -> dict[GangOwner, list[str]]:
    """Return the UIDs of the live Pods that have a Node, by controller."""
    placed = defaultdict(list)
    for item in stored:
        member = membership_of(item)
        if member and member.is_placed:
            placed[member.owner].append(item.uid)
    return placed


def _memberships_of_manifests(new: Sequence[Item], stored: Sequence[Item]) -> list[Membership]:
    """Return the facts about the new members that affect their gang.

    The controller in a manifest has no UID, so it is matched by its name. If a controller of that name has live
    members, the manifest counts as an update of that controller.
    """
    existing = {member.owner.title: member.owner for member in map(membership_of, stored) if member and member.is_live}
    return [
        member._replace(owner=existing.get(member.owner.title, member.owner))
        for member in filter(None, map(membership_of, new))
    ]


def _drafted_jobs(added: Sequence[Membership]) -> dict[GangOwner, JobProgress]:
    """Return each Job among the owners as if it had just been created, with as many Pods as the manifests give it."""
    sizes = Counter(member.owner for member in added)
    now = max((member.arrival for member in added), default=0)
    return {
        owner: JobProgress(target="", owner=owner, size=size, created=now)  # no lookup needs the name of its group
        for owner, size in sizes.items()
        if owner.is_job
    }


def _detached(member: Membership) -> Membership:
    """Give a member's controller a UID that no object has, so that `declared` finds no stored template for it."""
    return member._replace(owner=member.owner._replace(uid="draft"))
