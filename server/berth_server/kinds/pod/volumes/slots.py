"""Finds the volumes that count against a CSI driver's attach limit, as kube-scheduler's NodeVolumeLimits does.

A driver can attach only so many volumes to a Node. Each distinct volume takes one *slot*, however many Pods use it. An
unbound claim takes a slot for the volume that it will get. An *in-tree* volume, such as `awsElasticBlockStore`, counts
against the CSI driver that replaces its plugin.
"""

from collections.abc import Hashable, Iterable, Iterator
from typing import NamedTuple

from berth_server.kinds.pod.model.disks import DRIVER_OF_PLUGIN, InlineDisk
from berth_server.kinds.pod.model.spec import ClaimUse, NewClaim
from berth_server.kinds.pod.volumes.facts import (
    VOLUME,
    ClaimFacts,
    claim_of,
    class_of,
    volume_of,
)
from berth_server.kinds.pod.volumes.objects import VolumeAttachment
from berth_server.kinds.pod.volumes.templates import new_claim, planned_claims
from berth_server.objects.item import Item
from berth_server.state.view import View


class Slot(NamedTuple):
    """One volume that counts against the attach limit of a driver."""

    driver: str
    handle: str
    """The driver's ID of the volume. A volume that does not exist yet gets a made-up one, such as `claim data/db`."""


def slots_of(view: View, terms: Iterable[Hashable]) -> dict[Slot, bool]:
    """Return the slots of the claims and inline disks among Pods' `terms`. A value is True for an in-tree volume."""
    return dict(filter(None, (_slot(view, term, index) for index, term in enumerate(terms))))


def planned_slots(item: Item, view: View) -> dict[Slot, bool]:
    """Like `slots_of`, for the claims that would be created for a Pod."""
    planned = planned_claims(item, view).items()
    return dict(filter(None, (_future_slot(view, f"template {name}", claim) for name, claim in planned)))


def attached_slots(view: View, node: str) -> Iterator[Slot]:
    """Yield the volumes of a Node's VolumeAttachments. kube-scheduler skips those of in-tree volumes."""
    for attachment in view.referring(VolumeAttachment.kind, node):
        volume = view.related(VOLUME, "", attachment.volume)
        if volume is not None and volume.driver and not volume.plugin:  # only an in-tree volume has a plugin
            yield Slot(attachment.driver, volume.handle)


def _slot(view: View, term: Hashable, index: int) -> tuple[Slot, bool] | None:
    """Return a term's slot and whether its volume is in-tree, or None. `index` keeps equal new claims apart."""
    if isinstance(term, NewClaim):  # a claim that would be created for a Pod that does not exist yet
        return _future_slot(view, f"new {index}", new_claim(view, term))
    if isinstance(term, InlineDisk):
        # An inline disk is always in-tree. It has a driver only if CSI migration covers its plugin.
        return (Slot(term.driver, term.handle), True) if term.driver else None
    if not isinstance(term, ClaimUse) or (claim := claim_of(view, term)) is None:
        return None
    if (volume := volume_of(view, claim)) is not None:
        is_in_tree = bool(volume.plugin)
        return (Slot(volume.driver, volume.handle), is_in_tree) if volume.driver else None
    return _future_slot(view, f"claim {term.namespace}/{term.name}", claim)


def _future_slot(view: View, handle: str, claim: ClaimFacts) -> tuple[Slot, bool] | None:
    """Like `_slot`, for a claim whose volume is not known. The provisioner of the claim's class decides the driver."""
    if (storage_class := class_of(view, claim)) is None:
        return None
    driver = DRIVER_OF_PLUGIN.get(storage_class.provisioner, storage_class.provisioner)
    is_in_tree = driver != storage_class.provisioner  # the provisioner is a plugin that a CSI driver replaces
    return Slot(driver, handle), is_in_tree
