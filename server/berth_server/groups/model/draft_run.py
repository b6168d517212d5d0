"""Derives the group that manifests would declare, beside the members that the cluster has under that name. Pure."""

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
    """Return the group of the run that the `new` members would be part of, or None if nothing declares one."""
    replaced = {item.name for item in new}
    kept = [item for item in stored if item.name not in replaced or seat_of(state, item) is not None]
    added = _memberships_of_manifests(new, stored)
    members = {*added, *filter(None, map(membership_of, kept))}
    if not members and pod_group is None:
        return None

    sizes = Counter(member.owner for member in added)
    jobs = _drafted_jobs(added)
    gang = next((member.declaration.name for member in members), name)
    terms = pod_group or Declaration(
        minimum=stored_minimum(state.related, namespace, gang, members),
        key=stored_key(state.related, namespace, gang, members),
    )
    ours = GangRun()
    live_pods = sizes + _count_live(stored, replaced)
    for run in runs_of(
        state, namespace, gang, members, terms.minimum, jobs, live_pods=live_pods, placed=_placed(kept), key=terms.key
    ):
        if not added or not run.owners.isdisjoint(sizes):
            ours.absorb(run)
    owners = ours.owners
    others = frozenset(revision_name(item) for item in kept if item.declaration and owner_of(item) not in owners)
    # The manifests' own templates count, and not those that are stored.
    ours.members = [_detached(member) if member.owner in sizes else member for member in ours.members]
    return replace(declared_group(state.related, namespace, name, ours, pod_group), past_runs=others)


def _count_live(stored: Sequence[Item], replaced: set[str]) -> Counter[GangOwner]:
    """Count the live Pods of each controller, except those for which a manifest stands in."""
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
    """A manifest has no UID. It updates the controller of that name, if that has members."""
    existing = {member.owner.title: member.owner for member in map(membership_of, stored) if member and member.is_live}
    return [
        member._replace(owner=existing.get(member.owner.title, member.owner))
        for member in filter(None, map(membership_of, new))
    ]


def _drafted_jobs(added: Sequence[Membership]) -> dict[GangOwner, JobProgress]:
    """Return each Job among the owners as if it had just been created, with as many Pods as the manifests give it."""
    sizes = Counter(member.owner for member in added)
    now = max((member.arrival for member in added), default=0)
    return {owner: JobProgress("", owner, size, created=now) for owner, size in sizes.items() if owner.is_job}


def _detached(member: Membership) -> Membership:
    return member._replace(owner=member.owner._replace(uid="draft"))
