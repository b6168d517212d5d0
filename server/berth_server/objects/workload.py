"""What a workload is. It has two meanings: the controller that users know, and one revision of that controller."""

from collections.abc import Hashable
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


def controller_name(item: Item) -> str:
    """Return the `Kind/name` of the top owner, such as a Deployment, or else of the item itself."""
    return item.owners[0] if item.owners else f"{item.kind}/{item.name}"


def revision_name(item: Item) -> str:
    """Return the `Kind/name` that an item shares with its replacement: of its direct owner, or else its own."""
    return item.owners[-1] if item.owners else controller_name(item)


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
