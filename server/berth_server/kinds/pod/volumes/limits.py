"""Finds the Nodes that lack a Pod's CSI driver, or on which the Pod's volumes would exceed a driver's attach limit.

The rules are those of kube-scheduler's NodeVolumeLimits. A row is the index of a Node. The argument `wanted` is the
result of `slots_of`: the Pod's volumes, each with whether it is an in-tree volume.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterator
from typing import Final

import numpy as np

from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.volumes.facts import (
    CLAIM,
    CSI_NODE,
    VOLUME,
    NodeDrivers,
    driver_named,
    drivers_on,
)
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.kinds.pod.volumes.objects import CSIDriver, VolumeAttachment
from berth_server.kinds.pod.volumes.sites import cached
from berth_server.kinds.pod.volumes.slots import Slot, attached_slots, slots_of
from berth_server.kinds.pod.volumes.taken_slots import VOLUME_TERMS, TakenSlots
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import View

_PLUGIN: Final = "NodeVolumeLimits"
_NO_LIMIT: Final = 2**62


def missing_drivers(view: View, wanted: dict[Slot, bool]) -> dict[str, Mask]:
    """Return each of the Pod's drivers that sets `preventPodSchedulingIfMissing`, with the rows that lack it."""
    by_driver: dict[str, Mask] = {}
    for (driver, _), is_in_tree in wanted.items():
        if driver_named(view, driver).must_be_installed and not view.is_forbidden(CSI_NODE):
            # A Node without a CSINode has migrated nothing, so an in-tree volume needs no driver there.
            lacking = by_csi_node(view, _lacks, driver, default=not is_in_tree).astype(np.bool_)
            by_driver[driver] = by_driver.get(driver, lacking) | lacking
    return by_driver


def crowded(view: View, wanted: dict[Slot, bool]) -> Mask:
    """Return the rows on which the Pod's volumes would exceed a driver's attach limit.

    Counting every Node would be slow, so this starts from the state's cached counts in `TakenSlots`. A Node is counted
    exactly only if an upper bound exceeds its limit, and that bound may be too high there.
    """
    needed = Counter(slot.driver for slot in wanted)
    limits = {driver: by_csi_node(view, _limit, driver, default=_NO_LIMIT) for driver in needed}
    exceeds = np.zeros(len(view.columns), np.bool_)
    if all(limit.min(initial=_NO_LIMIT) == _NO_LIMIT for limit in limits.values()):
        return exceeds

    # 1. Assume the worst: each term that a trial or a hold adds is another volume, and nothing is released.
    # A term is an entry of `Item.terms`, such as a claim or an inline disk. `added` counts them for each row.
    taken = view.index(TakenSlots)
    placed = view.placed_terms()
    added = placed.added_by_row(VOLUME_TERMS)
    held: dict[int, list[Hashable]] = {}
    for row, other in view.holds:
        held.setdefault(row, []).extend(other.terms)
        added[row] += len(other.terms)
    for driver, count in needed.items():
        exceeds |= taken.by_row(view, driver) + added + count > limits[driver]
    if not exceeds.any():
        return exceeds

    # 2. Find the rows on which that bound may be too high: the view differs from the state, or a Pod there already uses
    # one of the wanted volumes.
    released = _terms_of_removed(view)
    row_of = view.columns.row_of_name
    differs = (added > 0) | (placed.left_out_by_row(VOLUME_TERMS) > 0)
    # A what-if that has `departed` assumes that every volume that no Pod uses has been detached by now.
    unused_are_detached = view.departed is not None
    detaching = taken.nodes_with_unused() if unused_are_detached else []
    nodes = (*released, *detaching, *taken.nodes_using(wanted))
    differs[[row_of[node] for node in nodes if node in row_of]] = True

    # 3. Count those exactly.
    for row, terms in placed.on(np.flatnonzero(exceeds & differs).tolist()).items():
        node = view.columns.names[row]
        used = slots_of(view, (*terms, *held.get(row, ()))).keys()
        new = [slot.driver for slot in wanted if slot not in used]
        # A removed Pod's volumes are detached, unless another Pod uses them.
        attached = set(() if unused_are_detached else attached_slots(view, node))
        attached.difference_update(slots_of(view, released.get(node, ())))
        # As in kube-scheduler, a new volume takes a slot even if a VolumeAttachment already holds one for it.
        total = Counter([*new, *(slot.driver for slot in attached.union(used))])
        exceeds[row] = any(total[driver] > limits[driver][row] for driver in new)
    return exceeds


def by_csi_node(view: View, value: Callable[[NodeDrivers, str], int], name: str, *, default: int) -> Int64s:
    """Return `value(csi_node, name)` for each row, or `default` if the Node has no CSINode.

    `name` is that of a driver or an in-tree plugin. The array is cached, so the caller must not change it.
    """

    def compute() -> Int64s:
        nodes = (drivers_on(view, node) for node in view.columns.names)
        return np.array([default if node is None else value(node, name) for node in nodes], np.int64)

    index = view.index(StorageIndex)
    # The array is computed again after a CSINode has changed, which raises the count in `changes`.
    return cached(view, (value, name, default), (index, index.changes[CSI_NODE]), compute)


def limit_blockers(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat that keeps the Pod from being bound, if it has CSI volumes and the attach limits are unknown.

    They are unknown if Berth cannot list CSINodes, or if a failure (not a missing right) hides a kind that it counts.
    """
    counted_from = CSIDriver.kind, VolumeAttachment.kind, CLAIM, VOLUME
    # `is_forbidden` means that a kind cannot be listed for any cause, and `is_unavailable` that a failure is the cause.
    unknown = CSI_NODE if view.is_forbidden(CSI_NODE) else next(filter(view.is_unavailable, counted_from), "")
    if unknown and slots_of(view, needs_of(item).terms):
        yield f"{_PLUGIN} (cannot list {unknown.lower()}s{view.why_unlisted(unknown)})"


def limit_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat if Berth lacks the right to list CSIDrivers or VolumeAttachments.

    This caveat does not stop a binding, so that a Berth with an older ClusterRole keeps scheduling.
    """
    kinds = CSIDriver.kind, VolumeAttachment.kind
    unlisted = [f"{kind.lower()}s" for kind in kinds if view.is_forbidden(kind) and not view.is_unavailable(kind)]
    if unlisted and slots_of(view, needs_of(item).terms):
        yield f"{_PLUGIN} (cannot list {' or '.join(unlisted)})"


def _terms_of_removed(view: View) -> dict[str, list[Hashable]]:
    """Return the terms of the Pods that a what-if removes, by the name of their Node."""
    terms: dict[str, list[Hashable]] = {}
    for removed in view.removed.values():
        if isinstance(removed, Item):
            terms.setdefault(removed.assigned_name, []).extend(removed.terms)
    return terms


def _lacks(drivers: NodeDrivers, driver: str) -> bool:
    return driver not in drivers.installed


def _limit(drivers: NodeDrivers, driver: str) -> int:
    return drivers.limits.get(driver, _NO_LIMIT)
