"""Decides which items belong to one workload.

The word has two meanings here:

- The controller that users know, such as `Deployment/web`: see `controller_name`.
- One revision of that controller, such as `ReplicaSet/web-5d9c`: see `revision_name` and `Workload`.

Both are identified by name, not by UID. Two types in other modules answer narrower questions:

- `GangOwner` is a revision with its UID, because a controller that is created again begins a new run of its gang.
- `OwnerKey` is the object that decides which Pods exist. That is a Deployment and not its ReplicaSet, but a Job and not
  its CronJob.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import NamedTuple

from berth_server.objects.gang_owners import GangOwner, JobProgress, job_set_of, progress_of
from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey


class Tenant(NamedTuple):
    """The items of one kind in one namespace. Kinds are kept apart, because each needs its own RBAC right."""

    kind: str
    namespace: str


class Workload(NamedTuple):
    """The items of one revision or, without a controller, the items with equal labels and the same group.

    Admission is likely to treat these items alike, so `placement.binding.brake` counts their failed binds together.
    Each revision is a workload of its own, because a rollout may be the fix.
    """

    tenant: Tenant
    revision: str
    """The `Kind/name` of the direct controller, or empty without one."""
    likeness: Hashable
    """What else the items have in common: their pool and, without a controller, also their group and labels."""


def top_owner(owners: Sequence[str]) -> str:
    """Return the `Kind/name` that users know from a chain of owners, such as a Deployment."""
    return owners[0]


def direct_owner(owners: Sequence[str]) -> str:
    """Return the `Kind/name` that creates the Pods from a chain of owners, such as a ReplicaSet."""
    return owners[-1]


def controller_name(item: Item) -> str:
    """Return the `Kind/name` of the top owner, such as a Deployment, or else of the item itself."""
    return top_owner(item.owners) if item.owners else f"{item.kind}/{item.name}"


def revision_name(item: Item) -> str:
    """Return the `Kind/name` that an item shares with its replacement: of its direct owner, or else its own."""
    return direct_owner(item.owners) if item.owners else controller_name(item)


def owner_of(item: Item) -> GangOwner:
    """Return the direct controller of a group's member."""
    return GangOwner(item.owners, item.owner_uid, job_set_of(item.labels))


def job_of(item: Item, related: Mapping[RelatedKey, Related]) -> JobProgress | None:
    """Return the Job that owns an item, or None if Berth knows no such Job."""
    return progress_of(owner_of(item).stored(related, item.namespace))


def tenant_of(item: Item) -> Tenant:
    """Return the tenant of an item."""
    return Tenant(item.kind, item.namespace)


def workload_of(item: Item) -> Workload:
    """Return the workload of an item."""
    if item.owners:
        return Workload(tenant_of(item), revision_name(item), item.pool)
    return Workload(tenant_of(item), "", (item.pool, item.group, frozenset(item.labels.items())))
