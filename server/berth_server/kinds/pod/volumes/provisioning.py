"""Charges a Pod's claims to the free capacity that a CSI driver has reported for their StorageClass.

A driver's report, a CSIStorageCapacity, lags behind. If another Pod got 60 GiB a second ago, the report still shows
that storage as free. This module collects such unreported storage, so that it is not given away twice.
"""

from collections.abc import Collection, Iterator

import numpy as np

from berth_server.kinds.pod.kept_places import Assumed
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.volumes.capacity import ClassCapacity, Unreported
from berth_server.kinds.pod.volumes.choices import VolumeChoice
from berth_server.kinds.pod.volumes.facts import CLAIM
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.objects.assumptions import ClaimKey
from berth_server.state.view import View

_ClaimStorage = tuple[ClaimKey, Unreported]


class ClassProvisioning:
    """What one Pod would have provisioned from one StorageClass, on each row.

    `charged_bytes` is always the sum of the claims that `charge` has subtracted from `capacity` on the row.
    """

    def __init__(self, view: View, class_name: str, assumed: Assumed, own_claims: Collection[ClaimKey]) -> None:
        """`assumed` has the choices that were made for other Pods' claims. `own_claims` are this Pod's claims."""
        self.capacity = ClassCapacity(view, class_name, _unreported_storage(view, class_name, assumed, own_claims))
        self.charged_bytes = np.zeros(len(view.columns), np.int64)

    def charge(self, size: int, rows: Mask) -> Mask:
        """Charge a claim of `size` bytes on `rows`, and return those of them on which it does not fit."""
        lacks_capacity = self.capacity.charge(size, rows)
        self.charged_bytes += np.where(rows & ~lacks_capacity, size, 0)
        return lacks_capacity


def _unreported_storage(
    view: View, class_name: str, assumed: Assumed, own_claims: Collection[ClaimKey]
) -> list[Unreported]:
    """Return the unreported storage of other Pods' claims, ordered by claim.

    A claim is first chosen for provisioning, then being provisioned, and then bound to a new volume. If a claim shows
    up in several of these stages, only the latest counts.
    """
    index = view.index(StorageIndex)
    by_claim = dict(_chosen_for_provisioning(view, class_name, assumed))
    by_claim.update(_being_provisioned(index, class_name))
    by_claim.update(_newly_provisioned(view, index, class_name))

    other_claims = by_claim.keys() - own_claims
    return [by_claim[key] for key in sorted(other_claims)]


def _chosen_for_provisioning(view: View, class_name: str, assumed: Assumed) -> Iterator[_ClaimStorage]:
    """Yield the unbound claims for which Berth has decided to ask for a new volume."""
    for key, assumption in assumed.items():
        choice = assumption.value
        assert isinstance(choice, VolumeChoice)
        if choice.storage_class != class_name:
            continue
        claim = view.related(CLAIM, *key)
        if claim is None or not claim.volume:
            yield key, Unreported(choice.node, choice.size)


def _being_provisioned(index: StorageIndex, class_name: str) -> Iterator[_ClaimStorage]:
    """Yield the unbound claims whose annotation asks the provisioner for a volume on a Node."""
    for key, claim in index.provisioning.get(class_name, {}).items():
        yield key, Unreported(claim.selected_node or "", claim.request.size)


def _newly_provisioned(view: View, index: StorageIndex, class_name: str) -> Iterator[_ClaimStorage]:
    """Yield the claims that are bound to a volume which was created for them a short time ago."""
    for volume_name, volume in index.new_volumes.get(class_name, {}).items():
        assert volume.claim is not None
        key = volume.claim.namespace, volume.claim.name
        claim = view.related(CLAIM, *key)
        if claim is not None and claim.volume == volume_name and claim.selected_node:
            yield key, Unreported(claim.selected_node, volume.offer.size, created=volume.new_since)
