"""Keeps the storage objects sorted by StorageClass, so that choosing a volume for a claim needs no scan of them all.

The index has the free volumes, the capacity reports, and the storage that those reports may not include yet. It is
updated with each event of the watches.
"""

from collections import Counter
from collections.abc import Hashable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.model.node_selectors import NodeTerm
from berth_server.kinds.pod.volumes.facts import (
    CLAIM,
    CSI_NODE,
    VOLUME,
    CapacityReport,
    ClaimFacts,
    ClassFacts,
    Storage,
    VolumeFacts,
)
from berth_server.kinds.pod.volumes.objects import CSIStorageCapacity, StorageClass
from berth_server.objects.related import Related

if TYPE_CHECKING:
    from berth_server.kinds.pod.model.spec import ClaimUse
    from berth_server.objects.assumptions import ClaimKey
    from berth_server.objects.selectors import Selector


VolumeAffinity = tuple[NodeTerm, ...] | None
"""The Nodes that can reach a volume or a reported capacity, as node selector terms. None means all Nodes."""
_MAX_CACHED_MASKS: Final = 64


class StorageIndex:
    """The state passes each change of an object of `KINDS` to `apply`. Other code only reads the attributes."""

    KINDS: ClassVar[frozenset[str]] = frozenset({CLAIM, VOLUME, CSI_NODE, StorageClass.kind, CSIStorageCapacity.kind})

    def __init__(self) -> None:
        self.classes: dict[str, ClassFacts] = {}
        self.volumes_by_claim_ref: dict[ClaimUse, dict[str, VolumeFacts]] = {}
        """The volumes whose `claimRef` names a claim, by claim and volume name."""
        self.provisioning: dict[str, dict[ClaimKey, ClaimFacts]] = {}
        """The unbound claims that have a selected Node, by class."""
        self.new_volumes: dict[str, dict[str, VolumeFacts]] = {}
        """The volumes that a capacity report may not include yet, by class and name."""
        self.reports: dict[str, dict[tuple[str, str], CapacityReport]] = {}
        """By class, then by the report's namespace and name."""
        self.changes = Counter[str]()
        """How often the objects of each kind have changed. Caches use the count as a version."""
        self._free: dict[str, dict[str, VolumeFacts]] = {}
        """The available volumes without a claim, by class and name."""
        self._arrays: dict[str, FreeVolumes] = {}
        """`_free` as arrays, by class. They are built on first use, and again after a volume was added."""

    def free_volumes(self, storage_class: str) -> "FreeVolumes | None":
        """Return the free volumes of a class, or None if it has none. An added volume results in a new object."""
        if storage_class not in self._arrays and storage_class in self._free:
            self._arrays[storage_class] = FreeVolumes(self._free[storage_class])
        return self._arrays.get(storage_class)

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Apply the addition, update or removal of one object."""
        if before is not None and after is not None and before.value == after.value:
            return
        if before is not None:
            self.changes[before.kind] += 1
            self._remove(before)
        if after is not None:
            self.changes[after.kind] += 1
            self._add(after)

    def _add(self, related: Related) -> None:
        name = related.name
        match related.value:
            case VolumeFacts() as volume:
                self._add_volume(name, volume)
            case ClaimFacts() as claim if _is_being_provisioned(claim):
                self.provisioning.setdefault(claim.storage_class, {})[related.namespace, name] = claim
            case CapacityReport() as report:
                self.reports.setdefault(report.storage_class, {})[related.namespace, name] = report
            case ClassFacts() as storage_class:
                self.classes[name] = storage_class

    def _remove(self, related: Related) -> None:
        name = related.name
        match related.value:
            case VolumeFacts() as volume:
                self._remove_volume(name, volume)
            case ClaimFacts() as claim if _is_being_provisioned(claim):
                _discard(self.provisioning, claim.storage_class, (related.namespace, name))
            case CapacityReport() as report:
                _discard(self.reports, report.storage_class, (related.namespace, name))
            case ClassFacts():
                del self.classes[name]

    def _add_volume(self, name: str, volume: VolumeFacts) -> None:
        class_name = volume.storage_class
        if volume.claim is not None:
            self.volumes_by_claim_ref.setdefault(volume.claim, {})[name] = volume
            if volume.new_since:  # nonzero while capacity reports may not include the volume yet
                self.new_volumes.setdefault(class_name, {})[name] = volume
        elif volume.is_available and not volume.is_deleting:
            self._free.setdefault(class_name, {})[name] = volume
            self._arrays.pop(class_name, None)

    def _remove_volume(self, name: str, volume: VolumeFacts) -> None:
        class_name = volume.storage_class
        if volume.claim is not None:
            _discard(self.volumes_by_claim_ref, volume.claim, name)
            if volume.new_since:
                _discard(self.new_volumes, class_name, name)
        elif volume.is_available and not volume.is_deleting:
            self._remove_free_volume(name, class_name)

    def _remove_free_volume(self, name: str, class_name: str) -> None:
        _discard(self._free, class_name, name)
        was_last_of_class = class_name not in self._free
        if was_last_of_class:
            self._arrays.pop(class_name, None)
        elif class_name in self._arrays:
            self._arrays[class_name].mark_as_taken(name)


def _is_being_provisioned(claim: ClaimFacts) -> bool:
    """Whether the claim is unbound, and a scheduler has asked the provisioner for a volume on a Node."""
    return not claim.volume and claim.selected_node is not None


def _discard(table: dict[Any, dict[Any, Any]], outer: Hashable, inner: Hashable) -> None:
    """Delete `table[outer][inner]`, and `table[outer]` if that leaves it empty."""
    del table[outer][inner]
    if not table[outer]:
        del table[outer]


class FreeVolumes:
    """The free volumes of one class as arrays, ordered by size and then by name.

    A volume's *position* is its index in these arrays, so the lowest suitable position is the smallest suitable volume.
    """

    def __init__(self, volumes: Mapping[str, VolumeFacts]) -> None:
        self.names = sorted(volumes, key=lambda name: (volumes[name].offer.size, name))
        self.position = {name: position for position, name in enumerate(self.names)}
        self._volumes = [volumes[name] for name in self.names]
        self.sizes = np.array([volume.offer.size for volume in self._volumes], np.int64)

        affinity_numbers: dict[VolumeAffinity, int] = {}
        affinity_of_each_volume = []
        for volume in self._volumes:
            affinity_number = affinity_numbers.setdefault(volume.nodes, len(affinity_numbers))
            affinity_of_each_volume.append(affinity_number)
        self.affinities = list(affinity_numbers)
        """The distinct node affinities of the volumes."""
        self.affinity_of = np.array(affinity_of_each_volume, np.intp)
        """For each volume, the index of its node affinity in `affinities`."""

        self._is_free = np.ones(len(self.names), np.bool_)
        self._cached_masks: dict[tuple[Storage, Selector], NDArray[np.bool_]] = {}

    def mark_as_taken(self, name: str) -> None:
        """Stop offering a volume. Each binding takes one, and this is cheaper than building the arrays again."""
        self._is_free[self.position[name]] = False

    def suitable(self, claim: ClaimFacts) -> NDArray[np.bool_]:
        """Return a new mask, by position, of the free volumes that satisfy the claim on some Node or other."""
        is_large_enough = self.sizes >= claim.request.size
        return self._matching_apart_from_size(claim) & self._is_free & is_large_enough

    def _matching_apart_from_size(self, claim: ClaimFacts) -> NDArray[np.bool_]:
        """Return a cached mask. The size is left out, so that claims which differ only in size share the mask."""
        request = replace(claim.request, size=0)
        key = request, claim.selector
        if key not in self._cached_masks:
            if len(self._cached_masks) >= _MAX_CACHED_MASKS:
                self._cached_masks.clear()
            is_match = [
                meets_request(volume.offer, request)
                and request.access_modes <= volume.offer.access_modes
                and claim.selector.matches(volume.labels)
                for volume in self._volumes
            ]
            self._cached_masks[key] = np.array(is_match, np.bool_)
        return self._cached_masks[key]


def meets_request(offer: Storage, request: Storage) -> bool:
    """Whether a volume has the size, volume mode and attributes class that a claim requests.

    Access modes and the claim's selector are checked apart, because they do not apply to a volume whose `claimRef`
    already names the claim.
    """
    return (
        offer.volume_mode == request.volume_mode
        and offer.attributes_class == request.attributes_class
        and offer.size >= request.size
    )
