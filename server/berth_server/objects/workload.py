"""What a workload is. It has two meanings: the controller that users know, and one revision of that controller.

Both go by name. Two other types answer narrower questions:

- `GangOwner` is a revision with its UID, because a controller that is created again begins a new run of its gang.
- `OwnerKey` is the object that decides which Pods exist. That is a Deployment and not its ReplicaSet, but a Job and not
  its CronJob.
"""

from collections.abc import Hashable, Sequence
from typing import NamedTuple

from berth_server.objects.gang_owners import GangOwner, job_set_of
from berth_server.objects.item import Item


class Tenant(NamedTuple):
    """The items of one kind in one namespace. Each kind is written with its own right."""

    kind: str
    namespace: str


class Workload(NamedTuple):
    """The items of one revision or, without a controller, those with equal labels and one group.

    Admission is likely to treat them alike. Each revision is its own, because a rollout may be the fix.
    """

    tenant: Tenant
    revision: str
    """Empty without a controller."""
    likeness: Hashable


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


def tenant_of(item: Item) -> Tenant:
    """Return the tenant of an item."""
    return Tenant(item.kind, item.namespace)


def workload_of(item: Item) -> Workload:
    """Return the workload of an item."""
    if item.owners:
        return Workload(tenant_of(item), revision_name(item), item.pool)
    return Workload(tenant_of(item), "", (item.pool, item.group, frozenset(item.labels.items())))
