"""Counts the CSI volumes on each Node as kube-scheduler's NodeVolumeLimits does. A row is the index of a Node."""

from collections.abc import Callable, Hashable, Iterable, Iterator
from itertools import repeat
from typing import Final, NamedTuple

import numpy as np

from berth_server.kinds.pod.model.disks import DRIVER_OF_PLUGIN, InlineDisk
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.spec import ClaimUse, NewClaim, needs_of
from berth_server.kinds.pod.volumes.facts import (
    CSI_NODE,
    VOLUME,
    ClaimFacts,
    NodeDrivers,
    claim_of,
    class_of,
    driver_named,
    drivers_on,
    volume_of,
)
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.kinds.pod.volumes.objects import CSIDriver, VolumeAttachment
from berth_server.kinds.pod.volumes.sites import cached
from berth_server.kinds.pod.volumes.templates import new_claim, planned_claims
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import View

_PLUGIN: Final = "NodeVolumeLimits"
_NO_LIMIT: Final = 2**62


class Slot(NamedTuple):
    """One volume that counts against the attach limit of a driver."""

    driver: str
    handle: str


def slots_of(view: View, terms: Iterable[Hashable]) -> dict[Slot, bool]:
    """Return the volumes of the claims and inline disks among `terms`, each with whether it is an in-tree volume."""
    return dict(filter(None, (_slot(view, term, index) for index, term in enumerate(terms))))


def planned_slots(item: Item, view: View) -> dict[Slot, bool]:
    """Like `slots_of`, for the claims that would be created for a Pod."""
    planned = planned_claims(item, view).items()
    return dict(filter(None, (_future_slot(view, f"template {name}", claim) for name, claim in planned)))


def missing_drivers(view: View, wanted: dict[Slot, bool]) -> dict[str, Mask]:
    """Return the drivers that demand to be installed, each with the rows that lack it."""
    by_driver: dict[str, Mask] = {}
    for (driver, _), is_in_tree in wanted.items():
        if driver_named(view, driver).must_be_installed and not view.is_forbidden(CSI_NODE):
            # A Node without a CSINode has migrated nothing, so an in-tree volume needs no driver there.
            lacking = by_csi_node(view, _lacks, driver, default=not is_in_tree).astype(np.bool_)
            by_driver[driver] = by_driver.get(driver, lacking) | lacking
    return by_driver


def crowded(view: View, wanted: dict[Slot, bool]) -> Iterator[int]:
    """Yield the rows on which the volumes would exceed a driver's attach limit.

    An upper bound on each row's volumes rules out most rows. Only the others are counted exactly.
    """
    limits = {slot.driver: by_csi_node(view, _limit, slot.driver, default=_NO_LIMIT) for slot in wanted}
    if not limits or (lowest := np.minimum.reduce(list(limits.values()))).min(initial=_NO_LIMIT) == _NO_LIMIT:
        return
    placed, names = view.placed_terms(), view.columns.names
    held: dict[int, list[Hashable]] = {}
    most = placed.at_most((ClaimUse, NewClaim, InlineDisk)) + _attachments(view) + len(wanted)
    for row, other in view.holds:
        held.setdefault(row, []).extend(other.terms)
        most[row] += len(other.terms)
    near_limit = np.flatnonzero(most > lowest).tolist()
    released = _terms_of_removed(view) if near_limit else {}
    for row in near_limit:
        used = slots_of(view, (*placed.on(row), *held.get(row, ()))).keys()
        if new := [slot.driver for slot in wanted if slot not in used]:
            # A removed Pod's volumes are detached, unless another Pod uses them.
            attached = set(_attached(view, names[row]) if view.departed is None else ())
            attached.difference_update(slots_of(view, released.get(names[row], ())))
            # As in kube-scheduler, a new volume takes a slot even if a VolumeAttachment already holds one for it.
            taken = [*new, *(slot.driver for slot in attached.union(used))]
            if any(taken.count(driver) > limits[driver][row] for driver in new):
                yield row


def by_csi_node(view: View, value: Callable[[NodeDrivers, str], int], name: str, *, default: int) -> Int64s:
    """Return `value(csi_node, name)` for each row, or `default` if the Node has no CSINode. Do not change the array."""

    def compute() -> Int64s:
        nodes = (drivers_on(view, node) for node in view.columns.names)
        return np.array([default if node is None else value(node, name) for node in nodes], np.int64)

    index = view.index(StorageIndex)
    return cached(view, (value, name, default), (index, index.changes[CSI_NODE]), compute)


def limit_blockers(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat if the Pod has CSI volumes and the attach limits are unknown."""
    if view.is_forbidden(CSI_NODE) and slots_of(view, needs_of(item).terms):
        yield f"{_PLUGIN} (cannot list csinodes)"


def limit_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield the caveats that do not stop a binding, so that a Berth with an older ClusterRole keeps scheduling."""
    unseen = [f"{struct.kind.lower()}s" for struct in (CSIDriver, VolumeAttachment) if view.is_forbidden(struct.kind)]
    if unseen and slots_of(view, needs_of(item).terms):
        yield f"{_PLUGIN} (cannot list {' or '.join(unseen)})"


def _terms_of_removed(view: View) -> dict[str, list[Hashable]]:
    """Return the terms of the Pods that a what-if removes, by the name of their Node."""
    terms: dict[str, list[Hashable]] = {}
    for removed in view.removed.values():
        if isinstance(removed, Item):
            terms.setdefault(removed.assigned_name, []).extend(removed.terms)
    return terms


def _slot(view: View, term: Hashable, index: int) -> tuple[Slot, bool] | None:
    if isinstance(term, NewClaim):
        return _future_slot(view, f"new {index}", new_claim(view, term))
    if isinstance(term, InlineDisk):
        return (Slot(term.driver, term.handle), True) if term.driver else None
    if not isinstance(term, ClaimUse) or (claim := claim_of(view, term)) is None:
        return None
    if (volume := volume_of(view, claim)) is not None:
        return (Slot(volume.driver, volume.handle), bool(volume.plugin)) if volume.driver else None
    return _future_slot(view, f"claim {term.namespace}/{term.name}", claim)


def _future_slot(view: View, handle: str, claim: ClaimFacts) -> tuple[Slot, bool] | None:
    if (storage_class := class_of(view, claim)) is None:
        return None
    driver = DRIVER_OF_PLUGIN.get(storage_class.provisioner, storage_class.provisioner)
    return Slot(driver, handle), driver != storage_class.provisioner


def _lacks(drivers: NodeDrivers, driver: str) -> bool:
    return driver not in drivers.installed


def _limit(drivers: NodeDrivers, driver: str) -> int:
    return drivers.limits.get(driver, _NO_LIMIT)


def _attachments(view: View) -> Int64s:
    """Return the number of VolumeAttachments on each row."""
    index, names = view.index(StorageIndex), view.columns.names
    stamp = index, index.changes[VolumeAttachment.kind]
    return cached(
        view, "attachments", stamp, lambda: np.fromiter(map(index.attachments.get, names, repeat(0)), np.int64)
    )


def _attached(view: View, node: str) -> Iterator[Slot]:
    """Yield the volumes of a Node's VolumeAttachments. kube-scheduler skips those of in-tree volumes."""
    for attachment in view.referring(VolumeAttachment.kind, node):
        volume = view.related(VOLUME, "", attachment.volume)
        if volume is not None and volume.driver and not volume.plugin:
            yield Slot(attachment.driver, volume.handle)
