"""Counts the CSI volumes on each Node as kube-scheduler's NodeVolumeLimits does. A row is the index of a Node."""

from collections.abc import Hashable, Iterable, Iterator
from typing import Final, NamedTuple

import numpy as np

from berth_server.kinds.pod.disks import DRIVER_OF_PLUGIN, InlineDisk
from berth_server.kinds.pod.spec import ClaimUse, needs_of
from berth_server.kinds.pod.volumes.facts import CSI_NODE, VOLUME, claim_of, class_of, drivers_on, volume_of
from berth_server.kinds.pod.volumes.objects import CSIDriver, VolumeAttachment
from berth_server.objects.item import Item
from berth_server.state.view import View

_PLUGIN: Final = "NodeVolumeLimits"


class Slot(NamedTuple):
    """One volume that counts against the attach limit of a driver."""

    driver: str
    handle: str


def slots_of(view: View, terms: Iterable[Hashable]) -> dict[Slot, bool]:
    """Return the volumes of the claims and inline disks among `terms`, each with whether it is an in-tree volume."""
    return dict(filter(None, (_slot(view, term) for term in terms)))


def missing_drivers(view: View, wanted: dict[Slot, bool]) -> dict[int, str]:
    """Return the rows that lack a driver which demands to be installed, each with that driver."""
    found: dict[int, str] = {}
    for (driver, _), is_in_tree in wanted.items():
        if view.related(CSIDriver.kind, "", driver) and not view.is_forbidden(CSI_NODE):
            for row, name in enumerate(view.columns.names):
                drivers = drivers_on(view, name)
                # A Node without a CSINode has migrated nothing, so an in-tree volume needs no driver there.
                if (not is_in_tree) if drivers is None else driver not in drivers.installed:
                    found.setdefault(row, driver)
    return found


def crowded(view: View, wanted: dict[Slot, bool]) -> Iterator[int]:
    """Yield the rows on which the volumes would exceed a driver's attach limit."""
    if not wanted:
        return
    in_use = _in_use(view)
    for row, name in enumerate(view.columns.names):
        drivers = drivers_on(view, name)
        if drivers is None:
            continue
        used = in_use.get(row, set())
        new = [each.driver for each in wanted if each not in used and each.driver in drivers.limits]
        if new:
            # As in kube-scheduler, a new volume takes a slot even if a VolumeAttachment already holds one for it.
            taken = [*new, *(each.driver for each in used.union(_attached(view, name)))]
            if any(taken.count(driver) > drivers.limits[driver] for driver in new):
                yield row


def limit_blockers(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat if the Pod has CSI volumes and the attach limits are unknown."""
    if view.is_forbidden(CSI_NODE) and slots_of(view, needs_of(item).terms):
        yield f"{_PLUGIN} (cannot list csinodes)"


def limit_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield the caveats that do not stop a binding, so that a Berth with an older ClusterRole keeps scheduling."""
    unseen = [f"{each.kind.lower()}s" for each in (CSIDriver, VolumeAttachment) if view.is_forbidden(each.kind)]
    if unseen and slots_of(view, needs_of(item).terms):
        yield f"{_PLUGIN} (cannot list {' or '.join(unseen)})"


def _slot(view: View, term: Hashable) -> tuple[Slot, bool] | None:
    if isinstance(term, InlineDisk):
        return (Slot(term.driver, term.handle), True) if term.driver else None
    if not isinstance(term, ClaimUse) or (claim := claim_of(view, term)) is None:
        return None
    if (volume := volume_of(view, claim)) is not None:
        return (Slot(volume.driver, volume.handle), bool(volume.plugin)) if volume.driver else None
    if (found := class_of(view, claim)) is None:
        return None
    driver = DRIVER_OF_PLUGIN.get(found.provisioner, found.provisioner)
    return Slot(driver, f"claim {term.namespace}/{term.name}"), driver != found.provisioner


def _in_use(view: View) -> dict[int, set[Slot]]:
    """Return the volumes of the assigned, reserved and nominated Pods, by row."""
    found: dict[int, set[Slot]] = {}
    for term, counts in view.terms(lambda term: isinstance(term, ClaimUse | InlineDisk), Slot):
        if (slot := _slot(view, term)) is not None:
            for row in np.flatnonzero(counts > 0).tolist():
                found.setdefault(row, set()).add(slot[0])
    for row, other in view.nominees:
        found.setdefault(row, set()).update(slots_of(view, other.terms))
    return found


def _attached(view: View, node: str) -> Iterator[Slot]:
    """Yield the volumes of a Node's VolumeAttachments. kube-scheduler skips those of in-tree volumes."""
    for each in view.referring(VolumeAttachment.kind, node):
        volume = view.related(VOLUME, "", each.volume)
        if volume is not None and volume.driver and not volume.plugin:
            yield Slot(each.driver, volume.handle)
