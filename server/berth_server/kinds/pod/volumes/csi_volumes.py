"""Finds the volumes that count against a CSI driver's attach limit, as kube-scheduler's NodeVolumeLimits does.

A driver can attach only so many volumes to a Node. Each distinct volume counts once, however many Pods use it. An
unbound claim counts as the volume that it will get. An in-tree volume, such as `awsElasticBlockStore`, counts against
the CSI driver that replaces its plugin.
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


class CsiVolume(NamedTuple):
    """One volume that counts against the attach limit of a driver."""

    driver: str
    handle: str
    """The driver's ID of the volume. A volume that does not exist yet gets a made-up one, such as `claim data/db`."""


_Entry = tuple[CsiVolume, bool]
"""A CSI volume, and whether it is in-tree."""


def csi_volumes_of(view: View, effects: Iterable[Hashable]) -> dict[CsiVolume, bool]:
    """Return the CSI volumes of the claims and inline disks among Pods' `effects`, each with whether it is in-tree."""
    entries = [_csi_volume_of_effect(view, effect, position) for position, effect in enumerate(effects)]
    return dict(filter(None, entries))


def planned_csi_volumes(item: Item, view: View) -> dict[CsiVolume, bool]:
    """Like `csi_volumes_of`, for the claims that would be created for a Pod that does not exist yet."""
    claims = planned_claims(item, view)
    entries = [_csi_volume_of_future_volume(view, claim, handle=f"template {name}") for name, claim in claims.items()]
    return dict(filter(None, entries))


def attached_csi_volumes(view: View, node: str) -> Iterator[CsiVolume]:
    """Yield the volumes of a Node's VolumeAttachments. As in kube-scheduler, in-tree volumes are skipped."""
    for attachment in view.referring(VolumeAttachment.kind, node):
        volume = view.related(VOLUME, "", attachment.volume)
        if volume is None or not volume.driver:
            continue
        is_in_tree = bool(volume.plugin)
        if not is_in_tree:
            yield CsiVolume(attachment.driver, volume.handle)


def _csi_volume_of_effect(view: View, effect: Hashable, position: int) -> _Entry | None:
    if isinstance(effect, NewClaim):
        # This claim would be created for a simulated Pod. Two copies of a Pod have equal effects but need two volumes,
        # so the made-up handle includes the effect's position.
        return _csi_volume_of_future_volume(view, new_claim(view, effect), handle=f"new {position}")
    if isinstance(effect, InlineDisk):
        return _csi_volume_of_inline_disk(effect)
    if isinstance(effect, ClaimUse):
        return _csi_volume_of_claim(view, effect)
    return None  # the effect is no volume, but for example a host port


def _csi_volume_of_inline_disk(disk: InlineDisk) -> _Entry | None:
    """An inline disk is always in-tree. It has a driver, and so counts, only if CSI migration covers its plugin."""
    if not disk.driver:
        return None
    return CsiVolume(disk.driver, disk.handle), True


def _csi_volume_of_claim(view: View, use: ClaimUse) -> _Entry | None:
    claim = claim_of(view, use)
    if claim is None:
        return None
    volume = volume_of(view, claim)
    if volume is None:
        return _csi_volume_of_future_volume(view, claim, handle=f"claim {use.namespace}/{use.name}")
    if not volume.driver:
        return None
    is_in_tree = bool(volume.plugin)
    return CsiVolume(volume.driver, volume.handle), is_in_tree


def _csi_volume_of_future_volume(view: View, claim: ClaimFacts, handle: str) -> _Entry | None:
    """Return the entry for a claim whose volume is not known. The provisioner of its class decides the driver."""
    storage_class = class_of(view, claim)
    if storage_class is None:
        return None
    driver = DRIVER_OF_PLUGIN.get(storage_class.provisioner, storage_class.provisioner)
    is_in_tree = driver != storage_class.provisioner  # the provisioner is a plugin that a CSI driver replaces
    return CsiVolume(driver, handle), is_in_tree
