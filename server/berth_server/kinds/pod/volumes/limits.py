"""Finds the Nodes that cannot attach a Pod's CSI volumes.

Such a Node lacks the driver, or would exceed the driver's attach limit. The rules are those of kube-scheduler's
NodeVolumeLimits. Each distinct volume on a Node counts once for its driver. The argument `wanted` maps each of the
Pod's volumes to whether the volume is in-tree. A Pod's *effects* (`Item.effects`) are all that limits other Pods once
it is placed. Those that matter here are its claims and inline disks, from which `csi_volumes_of` finds its CSI volumes.

Counting the volumes of every Node for every Pod would be slow. So the limit is checked in two steps:

1. All Nodes get an upper bound: the count that `VolumeCounts` has cached, plus the Pod's volumes, plus one for each
   effect that a trial or a kept place adds. A Node whose bound is within the limit can take the Pod.
2. Any other Node is counted exactly if its bound may be too high, and else rejected. For example, a Node has 25 of 25
   volumes, so its bound is 26. But if a Pod there already uses the wanted volume, the exact count is 25.

A *kept place* is capacity on a Node that is set aside for a waiting Pod, its *recipient*. A *trial* is a what-if that
adds or removes Pods.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from typing import Final

import numpy as np

from berth_server.kinds.pod.model.node_selectors import Mask
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.volumes.affinities import cached
from berth_server.kinds.pod.volumes.csi_volumes import CsiVolume, attached_csi_volumes, csi_volumes_of
from berth_server.kinds.pod.volumes.facts import CLAIM, CSI_NODE, VOLUME, NodeDrivers, driver_named, drivers_on
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.kinds.pod.volumes.objects import CSIDriver, VolumeAttachment
from berth_server.kinds.pod.volumes.volume_counts import VOLUME_EFFECTS, VolumeCounts
from berth_server.objects.item import Item
from berth_server.state.kept_places import KeptRow
from berth_server.state.pool import Int64s
from berth_server.state.view import View

_NO_LIMIT: Final = 2**62
_EffectsByNode = Mapping[str, Sequence[Hashable]]


def rows_over_attach_limit(view: View, wanted: dict[CsiVolume, bool]) -> Mask:
    """Return the rows on which the Pod's volumes would exceed a driver's attach limit."""
    wanted_counts = Counter(csi_volume.driver for csi_volume in wanted)
    limits = {driver: by_csi_node(view, _attach_limit, driver, default=_NO_LIMIT) for driver in wanted_counts}
    if all(map(_is_unlimited_everywhere, limits.values())):
        return np.zeros(len(view.columns), np.bool_)
    return _AttachLimitCheck(view, wanted, limits).rows_over_limit(wanted_counts)


def _is_unlimited_everywhere(limit_by_row: Int64s) -> bool:
    return bool(limit_by_row.min(initial=_NO_LIMIT) == _NO_LIMIT)


class _AttachLimitCheck:
    """Compares the volumes on each Node, plus those of one Pod, with the attach limits."""

    def __init__(self, view: View, wanted: dict[CsiVolume, bool], limits_by_driver: Mapping[str, Int64s]) -> None:
        self._view = view
        self._wanted = wanted
        self._limits_by_driver = limits_by_driver
        self._cached_counts = view.index(VolumeCounts)
        self._placed_effects = view.placed_effects()
        self._kept_places = view.kept_places
        self._unused_volumes_are_detached = view.departed is not None
        """A what-if about a later time, when some Pods have departed, assumes that unused volumes are gone by then."""

    def rows_over_limit(self, wanted_counts: Mapping[str, int]) -> Mask:
        """Return the rows that cannot take the Pod. `wanted_counts` has the number of its volumes for each driver."""
        added_effects = self._count_added_effects()
        self._cached_counts.refresh(self._view)

        # 1. The upper bound.
        is_over_limit = self._rows_with_bound_over_limit(wanted_counts, added_effects)
        if not is_over_limit.any():
            return is_over_limit

        # 2. The exact count.
        removed_effects = _effects_of_removed_pods(self._view)
        kept_effects = _effects_of_recipients(self._kept_places)
        may_be_overestimated = self._rows_with_inexact_bound(added_effects, removed_effects)
        rows_to_count = np.flatnonzero(is_over_limit & may_be_overestimated).tolist()
        for row, placed_effects in self._placed_effects.on(rows_to_count).items():
            effects = (*placed_effects, *kept_effects.get(row, ()))
            is_over_limit[row] = self._is_over_limit_exactly(row, effects, removed_effects)
        return is_over_limit

    def _count_added_effects(self) -> Int64s:
        """Count for each row the effects that the cached counts lack: those of a trial and of kept places."""
        added_effects = self._placed_effects.added_by_row(VOLUME_EFFECTS)
        for row, recipient in self._kept_places:
            added_effects[row] += len(recipient.effects)
        return added_effects

    def _rows_with_bound_over_limit(self, wanted_counts: Mapping[str, int], added_effects: Int64s) -> Mask:
        """Assume the worst: each added effect is another volume of each driver, and no volume is shared or released."""
        is_over_limit = np.zeros(len(self._view.columns), np.bool_)
        for driver, wanted_count in wanted_counts.items():
            upper_bound = self._cached_counts.count_by_row(driver) + added_effects + wanted_count
            is_over_limit |= upper_bound > self._limits_by_driver[driver]
        return is_over_limit

    def _rows_with_inexact_bound(self, added_effects: Int64s, removed_effects: _EffectsByNode) -> Mask:
        """Return the rows on which the bound may be too high.

        These are the rows where a trial or a kept place adds Pods or takes some away, where a Pod already uses a wanted
        volume, or where the what-if detaches an unused volume.
        """
        left_out_effects = self._placed_effects.left_out_by_row(VOLUME_EFFECTS)
        is_inexact: Mask = (added_effects > 0) | (left_out_effects > 0)

        nodes = [*removed_effects, *self._cached_counts.nodes_using(self._wanted)]
        if self._unused_volumes_are_detached:
            nodes += self._cached_counts.nodes_with_unused_volume()
        row_of_name = self._view.columns.row_of_name
        rows = [row_of_name[node] for node in nodes if node in row_of_name]
        is_inexact[rows] = True
        return is_inexact

    def _is_over_limit_exactly(self, row: int, effects: Sequence[Hashable], removed_effects: _EffectsByNode) -> bool:
        """Count the volumes of one row. `effects` are those of its Pods, including the ones with a kept place."""
        node = self._view.columns.names[row]
        used_csi_volumes = csi_volumes_of(self._view, effects)
        volume_counts = self._csi_volumes_still_attached(node, removed_effects).union(used_csi_volumes)
        new_csi_volumes = [csi_volume for csi_volume in self._wanted if csi_volume not in used_csi_volumes]

        # As in kube-scheduler, a new volume counts even if a VolumeAttachment for it is counted already.
        count_by_driver = Counter(csi_volume.driver for csi_volume in (*volume_counts, *new_csi_volumes))
        return any(
            count_by_driver[csi_volume.driver] > self._limits_by_driver[csi_volume.driver][row]
            for csi_volume in new_csi_volumes
        )

    def _csi_volumes_still_attached(self, node: str, removed_effects: _EffectsByNode) -> set[CsiVolume]:
        """Return the Node's attached volumes that count even if no Pod in the view uses them."""
        if self._unused_volumes_are_detached:
            return set()
        attached = set(attached_csi_volumes(self._view, node))
        csi_volumes_of_removed_pods = csi_volumes_of(self._view, removed_effects.get(node, ()))
        return attached.difference(csi_volumes_of_removed_pods)


def _effects_of_removed_pods(view: View) -> _EffectsByNode:
    """Return the effects of the Pods that a what-if removes, by the name of their Node."""
    effects_by_node: dict[str, list[Hashable]] = {}
    for removed in view.removed.values():
        if isinstance(removed, Item):
            effects_by_node.setdefault(removed.assigned_name, []).extend(removed.effects)
    return effects_by_node


def _effects_of_recipients(kept_places: Sequence[KeptRow]) -> dict[int, list[Hashable]]:
    """Return the effects of the waiting Pods for which a place is kept, by row."""
    effects_by_row: dict[int, list[Hashable]] = {}
    for row, recipient in kept_places:
        effects_by_row.setdefault(row, []).extend(recipient.effects)
    return effects_by_row


def missing_drivers(view: View, wanted: dict[CsiVolume, bool]) -> dict[str, Mask]:
    """Return each of the Pod's drivers that sets `preventPodSchedulingIfMissing`, with the rows that lack it."""
    rows_by_driver: dict[str, Mask] = {}
    for csi_volume, is_in_tree in wanted.items():
        driver = csi_volume.driver
        if not driver_named(view, driver).must_be_installed or view.is_forbidden(CSI_NODE):
            continue
        # A Node without a CSINode has no drivers. It has migrated nothing either, so an in-tree volume needs none.
        lacks_driver = by_csi_node(view, _lacks_driver, driver, default=not is_in_tree).astype(np.bool_)
        if driver in rows_by_driver:
            rows_by_driver[driver] |= lacks_driver
        else:
            rows_by_driver[driver] = lacks_driver
    return rows_by_driver


def by_csi_node(view: View, read_value: Callable[[NodeDrivers, str], int], name: str, *, default: int) -> Int64s:
    """Return `read_value(csi_node, name)` for each row, or `default` if the Node has no CSINode.

    `name` is that of a driver or an in-tree plugin. The array is cached, so the caller must not change it.
    """

    def compute() -> Int64s:
        values = []
        for node in view.columns.names:
            csi_node = drivers_on(view, node)
            values.append(default if csi_node is None else read_value(csi_node, name))
        return np.array(values, np.int64)

    index = view.index(StorageIndex)
    version_of_csi_nodes = index, index.changes[CSI_NODE]
    return cached(view, (read_value, name, default), version_of_csi_nodes, compute)


def _lacks_driver(csi_node: NodeDrivers, driver: str) -> bool:
    return driver not in csi_node.installed


def _attach_limit(csi_node: NodeDrivers, driver: str) -> int:
    return csi_node.limits.get(driver, _NO_LIMIT)


# --- when Berth cannot list what the limits depend on -------------------------------------------------------------

_PLUGIN: Final = "NodeVolumeLimits"


def blocking_limit_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat that keeps the Pod from being bound, if it has CSI volumes and the attach limits are unknown."""
    kind = _kind_that_hides_limits(view)
    if kind is not None and _has_csi_volumes(item, view):
        yield f"{_PLUGIN} (cannot list {kind.lower()}s{view.why_unlisted(kind)})"


def _kind_that_hides_limits(view: View) -> str | None:
    """Return a kind that Berth cannot list, and without which it must not bind a Pod that has CSI volumes."""
    if view.is_forbidden(CSI_NODE):  # because of a missing right, or because of a failure
        return CSI_NODE
    for kind in (CSIDriver.kind, VolumeAttachment.kind, CLAIM, VOLUME):
        if view.is_unavailable(kind):  # only because of a failure
            return kind
    return None


def limit_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat if Berth lacks the right to list CSIDrivers or VolumeAttachments.

    This caveat does not stop a binding, so that a Berth without this optional right keeps scheduling.
    """
    resources = []
    for kind in (CSIDriver.kind, VolumeAttachment.kind):
        lacks_right = view.is_forbidden(kind) and not view.is_unavailable(kind)
        if lacks_right:
            resources.append(f"{kind.lower()}s")
    if resources and _has_csi_volumes(item, view):
        yield f"{_PLUGIN} (cannot list {' or '.join(resources)})"


def _has_csi_volumes(item: Item, view: View) -> bool:
    return bool(csi_volumes_of(view, needs_of(item).effects))
