"""Tells which items admission is likely to treat alike. The API server does not say what a policy selects."""

from collections.abc import Hashable
from typing import NamedTuple

from berth_server.objects.item import Item


class Tenant(NamedTuple):
    """The items of one kind in one namespace. Each kind is written with its own right."""

    kind: str
    namespace: str


class Workload(NamedTuple):
    """The items of a tenant that have one controller or, without a controller, equal labels and one group."""

    tenant: Tenant
    owner: str
    """The controller's `Kind/name`, or empty."""
    likeness: Hashable


def tenant_of(item: Item) -> Tenant:
    """Return the tenant of an item."""
    return Tenant(item.kind, item.namespace)


def workload_of(item: Item) -> Workload:
    """Return the workload of an item. Each revision of a Deployment is its own, because a rollout may be the fix."""
    if item.owners:
        return Workload(tenant_of(item), item.owners[-1], item.pool)
    return Workload(tenant_of(item), "", (item.pool, item.group, frozenset(item.labels.items())))
