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


_SlotEntry = tuple[Slot, bool]
"""A slot, and whether its volume is in-tree."""


def slots_of(view: View, terms: Iterable[Hashable]) -> dict[Slot, bool]:
    """Return the slots of the claims and inline disks among Pods' `terms`, each with whether its volume is in-tree."""
    is_in_tree_by_slot = {}
    for position, term in enumerate(terms):
        entry = _slot_of_term(view, term, position)
        if entry is not None:
            slot, is_in_tree = entry
            is_in_tree_by_slot[slot] = is_in_tree
    return is_in_tree_by_slot


def planned_slots(item: Item, view: View) -> dict[Slot, bool]:
    """Like `slots_of`, for the claims that would be created for a Pod that does not exist yet."""
    is_in_tree_by_slot = {}
    for name, claim in planned_claims(item, view).items():
        entry = _slot_of_future_volume(view, claim, handle=f"template {name}")
        if entry is not None:
            slot, is_in_tree = entry
            is_in_tree_by_slot[slot] = is_in_tree
    return is_in_tree_by_slot


def attached_slots(view: View, node: str) -> Iterator[Slot]:
    """Yield the volumes of a Node's VolumeAttachments. As in kube-scheduler, in-tree volumes are skipped."""
    for attachment in view.referring(VolumeAttachment.kind, node):
        volume = view.related(VOLUME, "", attachment.volume)
        if volume is None or not volume.driver:
            continue
        is_in_tree = bool(volume.plugin)
        if not is_in_tree:
            yield Slot(attachment.driver, volume.handle)


def _slot_of_term(view: View, term: Hashable, position: int) -> _SlotEntry | None:
    if isinstance(term, NewClaim):
        # This claim would be created for a simulated Pod. Two copies of a Pod have equal terms but need two volumes, so
        # the made-up handle includes the term's position.
        return _slot_of_future_volume(view, new_claim(view, term), handle=f"new {position}")
    if isinstance(term, InlineDisk):
        return _slot_of_inline_disk(term)
    if isinstance(term, ClaimUse):
        return _slot_of_claim(view, term)
    return None  # the term is no volume, but for example a host port


def _slot_of_inline_disk(disk: InlineDisk) -> _SlotEntry | None:
    """An inline disk is always in-tree. It has a driver, and so a slot, only if CSI migration covers its plugin."""
    if not disk.driver:
        return None
    return Slot(disk.driver, disk.handle), True


def _slot_of_claim(view: View, use: ClaimUse) -> _SlotEntry | None:
    claim = claim_of(view, use)
    if claim is None:
        return None
    volume = volume_of(view, claim)
    if volume is None:
        return _slot_of_future_volume(view, claim, handle=f"claim {use.namespace}/{use.name}")
    if not volume.driver:
        return None
    is_in_tree = bool(volume.plugin)
    return Slot(volume.driver, volume.handle), is_in_tree


def _slot_of_future_volume(view: View, claim: ClaimFacts, handle: str) -> _SlotEntry | None:
    """Return the slot of a claim whose volume is not known. The provisioner of the claim's class decides the driver."""
    storage_class = class_of(view, claim)
    if storage_class is None:
        return None
    driver = DRIVER_OF_PLUGIN.get(storage_class.provisioner, storage_class.provisioner)
    is_in_tree = driver != storage_class.provisioner  # the provisioner is a plugin that a CSI driver replaces
    return Slot(driver, handle), is_in_tree
