"""Sorts the Pods and the stored controllers of a cluster into one `Census` for each workload.

For example, the Pods of the ReplicaSets web-1 and web-2, and those two ReplicaSets, all go into the census of the
Deployment web.
"""

from collections.abc import Iterator

import msgspec

from berth_server.kinds.pod.controllers.census import Census, OwnerKey
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.objects.workload import direct_owner
from berth_server.state.cluster import ClusterState


class _Owners(msgspec.Struct):
    """The one field of a `StoredController` that `take_census` decodes."""

    owners: tuple[str, ...]


def take_census(state: ClusterState, censuses: dict[OwnerKey, Census], namespace: str = "") -> Iterator[None]:
    """Fill `censuses` with the workloads of one namespace, or of all namespaces if none is given.

    It yields after each object, so that the caller can let the event loop run.
    """
    sorter = _WorkloadSorter(censuses)
    # The loops go over copies, because the state may change while the event loop runs.
    items = [item for item in state.items.values() if not namespace or item.namespace == namespace]
    for item in items:
        sorter.add_item(item)
        yield

    objects = [related for related in state.related.values() if not namespace or related.namespace == namespace]
    for related in objects:
        sorter.add_if_controller(related)
        yield


class _WorkloadSorter:
    """Puts Pods and controllers into the census of their workload. Add all Pods before the first controller."""

    def __init__(self, censuses: dict[OwnerKey, Census]) -> None:
        self._censuses = censuses
        self._by_direct_owner: dict[tuple[str, str], Census] = {}
        """The census of each controller's Pods, by the controller's namespace and `Kind/name`."""

    def add_item(self, item: Item) -> None:
        census = self._get_or_create(OwnerKey.of_item(item))
        census.items.append(item)
        if item.owners and item.kind == POD:
            self._by_direct_owner[item.namespace, direct_owner(item.owners)] = census

    def add_if_controller(self, related: Related) -> None:
        owners = _owners_of_stored_controller(related)
        if owners:
            self._census_of_controller(related.namespace, owners).controllers.append(related)
        elif related.parent is not None and related.parent.kind == "Deployment":
            # A ReplicaSet with 0 replicas is stored without its template. Its value is its selector.
            key = OwnerKey(related.namespace, "Deployment", related.parent.name)
            self._get_or_create(key).idle_selector = related.value

    def _census_of_controller(self, namespace: str, owners: tuple[str, ...]) -> Census:
        # A ReplicaSet from a file may lack the label that names its Deployment, so it joins the census of its Pods.
        census_of_pods = self._by_direct_owner.get((namespace, direct_owner(owners)))
        return census_of_pods or self._get_or_create(OwnerKey.of(namespace, owners))

    def _get_or_create(self, key: OwnerKey) -> Census:
        if key not in self._censuses:
            self._censuses[key] = Census(key)
        return self._censuses[key]


def _owners_of_stored_controller(related: Related) -> tuple[str, ...]:
    """Return the `owners` that the Pods of a stored controller have. Any other related object has none."""
    if not related.controller:
        return ()
    return msgspec.json.decode(related.controller, type=_Owners).owners
