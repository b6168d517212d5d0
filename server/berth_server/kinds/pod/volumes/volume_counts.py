"""Keeps the number of volumes that each CSI driver has on each Node, for the attach limits in `limits`.

Counting a Node means looking up the claims and volumes of all its Pods. So the result is cached at two levels: a
`_NodeCount` for each Node, and for each driver an array with the counts of all rows. Three things make a Node stale,
which means that its entries in the arrays may be wrong:

- A storage object changes that the Node's count has read. The state calls `apply`, which also drops that count.
- The Node's Pods change, as the pool's log of changed rows shows. The count is kept if they have the same volumes.
- The pool renumbers its rows, or its log no longer reaches back far enough. Then every Node is stale.

Nothing is counted until `refresh` or `refresh_in_steps` updates the stale Nodes.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import ClassVar, Final, NamedTuple

import numpy as np

from berth_server.kinds.pod.model.disks import InlineDisk
from berth_server.kinds.pod.model.spec import ClaimUse, NewClaim
from berth_server.kinds.pod.volumes.csi_volumes import CsiVolume, attached_csi_volumes, csi_volumes_of
from berth_server.kinds.pod.volumes.facts import CLAIM, VOLUME, claim_of
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.kinds.pod.volumes.objects import StorageClass, VolumeAttachment
from berth_server.objects.related import Related
from berth_server.state.pool import Int64s
from berth_server.state.view import View

VOLUME_EFFECTS: Final = (ClaimUse, NewClaim, InlineDisk)
"""The types of the entries of `Item.effects` that stand for a volume."""
_HAS_UNUSED_VOLUME: Final = "unused"
"""The lookup key of the Nodes that have an attached volume which none of their Pods uses."""


class _NodeCount(NamedTuple):
    """The volumes of one Node."""

    effects: list[Hashable]
    """The claims and inline disks of the Node's Pods, from which the count was made."""
    by_driver: Counter[str]
    lookup_keys: tuple[Hashable, ...]
    """What the Node can be looked up by. There are three types of key.

    - The CsiVolume of each volume that a Pod on the Node uses.
    - The (kind, namespace, name) of each claim and volume that the count depends on.
    - _HAS_UNUSED_VOLUME, if a volume is attached to the Node but no Pod uses it.
    """


class _NodeCounts:
    """The cached count of each Node. A Node can be found by a key exactly while its count lists that key."""

    def __init__(self) -> None:
        self.by_node: dict[str, _NodeCount] = {}
        self._nodes_by_key: dict[Hashable, list[str]] = {}

    def nodes_with(self, key: Hashable) -> list[str]:
        return list(self._nodes_by_key.get(key, ()))

    def add(self, node: str, count: _NodeCount) -> None:
        self.by_node[node] = count
        for key in count.lookup_keys:
            self._nodes_by_key.setdefault(key, []).append(node)

    def remove(self, node: str) -> None:
        count = self.by_node.pop(node)
        for key in count.lookup_keys:
            self._nodes_by_key[key].remove(node)
            if not self._nodes_by_key[key]:
                del self._nodes_by_key[key]


class _PoolChanges:
    """Reads the pool's log of changed rows, from where it stopped the last time."""

    def __init__(self) -> None:
        self._node_names: tuple[str, ...] = ()
        self._log_position = 0

    def read_changed_nodes(self, view: View) -> list[str] | None:
        """Return the Nodes whose Pods may have changed since the last call, or None if that is not known."""
        node_names = view.columns.names
        # The pool makes a new tuple of names whenever it renumbers its rows, for example after a Node was added.
        has_same_rows = node_names is self._node_names
        changed_rows = view.pool.changed_since(self._log_position) if has_same_rows else None

        self._node_names = node_names
        self._log_position = view.pool.position()
        if changed_rows is None:
            return None
        return [node_names[row] for row in changed_rows]


class VolumeCounts:
    """Counts the volumes on each Node that a Pod uses or that are attached. A volume that is both counts once.

    The counts are those of the state. They do not include the changes of a trial.
    """

    KINDS: ClassVar[frozenset[str]] = frozenset({CLAIM, VOLUME, StorageClass.kind, VolumeAttachment.kind})
    """The state passes each change of an object of these kinds to `apply`."""

    def __init__(self) -> None:
        self._counts = _NodeCounts()
        self._pool_changes = _PoolChanges()
        self._array_by_driver: dict[str, Int64s] = {}
        """The counts as arrays: for each driver, the number of its volumes on each row."""
        self._stale_nodes: set[str] = set()
        """The Nodes whose entries in those arrays may be wrong."""

    def refresh(self, view: View) -> None:
        """Bring all counts up to date. The three queries below answer as of the last refresh."""
        for _ in self.refresh_in_steps(lambda: view):
            pass  # run all steps without a pause

    def count_by_row(self, driver: str) -> Int64s | int:
        """Return the number of a driver's volumes on each row, or just 0 if it has none anywhere.

        The caller must neither change nor keep the array.
        """
        return self._array_by_driver.get(driver, 0)

    def nodes_using(self, csi_volumes: Iterable[CsiVolume]) -> list[str]:
        """Return the Nodes on which a Pod uses one of these volumes."""
        nodes = []
        for csi_volume in csi_volumes:
            nodes += self._counts.nodes_with(csi_volume)
        return nodes

    def nodes_with_unused_volume(self) -> list[str]:
        """Return the Nodes with an attached volume that none of their Pods uses."""
        return self._counts.nodes_with(_HAS_UNUSED_VOLUME)

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Forget the counts that depend on a storage object that was added, updated or removed."""
        if not self._counts.by_node:
            return  # nothing is counted yet
        if before is not None and after is not None and before.value == after.value:
            return  # no field that placement reads has changed
        if before is not None:
            self._forget_counts(self._nodes_affected_by(before))
        if after is not None:
            self._forget_counts(self._nodes_affected_by(after))

    def _nodes_affected_by(self, changed: Related) -> list[str]:
        if changed.kind == StorageClass.kind:
            return list(self._counts.by_node)  # a class decides the driver of unbound claims on any Node
        if changed.kind == VolumeAttachment.kind:
            return [changed.value.referred_name]  # the attachment's Node
        return self._counts.nodes_with((changed.kind, changed.namespace, changed.name))

    def _forget_counts(self, nodes: Iterable[str]) -> None:
        for node in nodes:
            if node in self._counts.by_node:
                self._counts.remove(node)
                self._stale_nodes.add(node)

    def refresh_in_steps(self, current_view: Callable[[], View]) -> Iterator[None]:
        """Count the Nodes that have changed, and yield after each. The cluster may change at each yield."""
        self._mark_changed_nodes_as_stale(current_view())
        for node in list(self._stale_nodes):
            view = current_view()
            self._mark_changed_nodes_as_stale(view)
            if node in self._stale_nodes:  # during a pause, it may have been deleted or refreshed by another caller
                self._refresh_node(view, node)
                yield

    def _mark_changed_nodes_as_stale(self, view: View) -> None:
        changed_nodes = self._pool_changes.read_changed_nodes(view)
        if changed_nodes is not None:
            self._stale_nodes.update(changed_nodes)
            return

        # Any Node may have changed, and the rows may have new numbers. So all arrays must be filled again.
        deleted_nodes = self._counts.by_node.keys() - view.columns.names
        self._forget_counts(deleted_nodes)
        self._array_by_driver = {}
        self._stale_nodes = set(view.columns.names)

    def _refresh_node(self, view: View, node: str) -> None:
        """Update the Node's entry in the array of each driver."""
        row = view.columns.row_of_name[node]
        count_by_driver = self._current_count(view, node, row).by_driver

        new_drivers = count_by_driver.keys() - self._array_by_driver.keys()
        for driver in new_drivers:
            self._array_by_driver[driver] = np.zeros(len(view.columns), np.int64)
        for driver, array in self._array_by_driver.items():
            array[row] = count_by_driver[driver]
        self._stale_nodes.discard(node)

    def _current_count(self, view: View, node: str, row: int) -> _NodeCount:
        """Return the Node's cached count if its Pods still have the same volumes. Otherwise count them again."""
        all_effects = view.placed_effects().in_state(row)
        volume_effects: list[Hashable] = [effect for effect in all_effects if isinstance(effect, VOLUME_EFFECTS)]
        cached_count = self._counts.by_node.get(node)
        if cached_count is not None and cached_count.effects == volume_effects:
            return cached_count

        self._forget_counts([node])
        count = _count_volumes(view, node, volume_effects)
        self._counts.add(node, count)
        return count


def _count_volumes(view: View, node: str, effects: list[Hashable]) -> _NodeCount:
    used_csi_volumes = csi_volumes_of(view, effects).keys()
    taken_csi_volumes = used_csi_volumes | set(attached_csi_volumes(view, node))
    by_driver = Counter(csi_volume.driver for csi_volume in taken_csi_volumes)

    lookup_keys: list[Hashable] = [*used_csi_volumes, *set(_dependencies(view, node, effects))]
    if len(taken_csi_volumes) > len(used_csi_volumes):
        lookup_keys.append(_HAS_UNUSED_VOLUME)
    return _NodeCount(effects, by_driver, tuple(lookup_keys))


def _dependencies(view: View, node: str, effects: Iterable[Hashable]) -> Iterator[tuple[str, str, str]]:
    """Yield the kind, namespace and name of each claim and volume that a Node's count depends on, existing or not."""
    for effect in effects:
        # The new claim of a simulated Pod may be modelled on an existing claim, `like`.
        use = effect.like if isinstance(effect, NewClaim) else effect
        if not isinstance(use, ClaimUse):
            continue
        yield CLAIM, use.namespace, use.name
        claim = claim_of(view, use)
        if claim is not None and claim.volume:
            yield VOLUME, "", claim.volume

    for attachment in view.referring(VolumeAttachment.kind, node):
        yield VOLUME, "", attachment.volume


def index_volumes(current_view: Callable[[], View]) -> Iterator[None]:
    """Index the storage objects, and count the volumes of each Node. The cluster may change at each yield."""
    view = current_view()
    yield from view.build_index(StorageIndex)
    yield from view.build_index(VolumeCounts)
    yield from view.index(VolumeCounts).refresh_in_steps(current_view)
