"""An incremental index of the storage objects, mostly by StorageClass, so that `planning` need not scan them all.

It has the free volumes, the capacity reports, and the storage that those reports may not include yet.
"""

from collections import Counter
from collections.abc import Hashable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.model.node_selectors import NodeTerm
from berth_server.kinds.pod.model.spec import ClaimUse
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
    from berth_server.objects.assumptions import ClaimKey
    from berth_server.objects.selectors import Selector

Site = tuple[NodeTerm, ...] | None
"""The Nodes that can reach a volume or a reported capacity, as node selector terms. None means all Nodes."""
_MAX_CACHED: Final = 64


class FreeVolumes:
    """The free volumes of one class as arrays, ordered by size and then by name.

    A volume's *position* is its index in these arrays, so the lowest suitable position is the smallest suitable volume.
    `sites` lists the distinct node affinities, and `site_of` has each volume's index in that list.
    """

    def __init__(self, volumes: Mapping[str, VolumeFacts]) -> None:
        self.names = sorted(volumes, key=lambda name: (volumes[name].offer.size, name))
        self.position = {name: position for position, name in enumerate(self.names)}
        self._facts = [volumes[name] for name in self.names]
        self.sizes = np.array([volume.offer.size for volume in self._facts], np.int64)
        sites: dict[Site, int] = {}
        self.site_of = np.array([sites.setdefault(volume.nodes, len(sites)) for volume in self._facts], np.intp)
        self.sites = list(sites)
        self.is_free = np.ones(len(self.names), np.bool_)
        """False for the volumes that were taken after the arrays were built."""
        self._suitable: dict[tuple[Storage, Selector], NDArray[np.bool_]] = {}

    def suitable(self, claim: ClaimFacts) -> NDArray[np.bool_]:
        """Return a new mask, by position, of the free volumes that satisfy the claim on some Node or other."""
        # The size is compared last, so that claims which differ only in size share a cached mask.
        request = replace(claim.request, size=0)
        selector = claim.selector
        key = request, selector
        if key not in self._suitable:
            if len(self._suitable) >= _MAX_CACHED:
                self._suitable.clear()
            self._suitable[key] = np.array(
                [
                    serves(volume.offer, request)
                    and request.access_modes <= volume.offer.access_modes
                    and selector.matches(volume.labels)
                    for volume in self._facts
                ],
                np.bool_,
            )
        return self._suitable[key] & self.is_free & (self.sizes >= claim.request.size)


def serves(offer: Storage, request: Storage) -> bool:
    """Whether a volume has the size, volume mode and attributes class that a claim requests."""
    same = (offer.volume_mode, offer.attributes_class) == (request.volume_mode, request.attributes_class)
    return same and offer.size >= request.size


class StorageIndex:
    """Follows the related objects of `KINDS`. Callers may read the attributes, but only `apply` changes them."""

    KINDS: ClassVar[frozenset[str]] = frozenset({CLAIM, VOLUME, CSI_NODE, StorageClass.kind, CSIStorageCapacity.kind})

    def __init__(self) -> None:
        self.classes: dict[str, ClassFacts] = {}
        self.named_by: dict[ClaimUse, dict[str, VolumeFacts]] = {}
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

    def free(self, storage_class: str) -> FreeVolumes | None:
        """Return the free volumes of a class, or None if it has none. A new volume results in a new object."""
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
        match value := related.value:
            case VolumeFacts(claim=ClaimUse() as claim):  # a volume with a `claimRef`
                self.named_by.setdefault(claim, {})[related.name] = value
                if value.new_since:  # nonzero while capacity reports may not include the volume yet
                    self.new_volumes.setdefault(value.storage_class, {})[related.name] = value
            case VolumeFacts(is_available=True, is_deleting=False):
                self._free.setdefault(value.storage_class, {})[related.name] = value
                self._arrays.pop(value.storage_class, None)
            case ClaimFacts(volume="", selected_node=str()):  # an unbound claim with a selected Node
                self.provisioning.setdefault(value.storage_class, {})[related.namespace, related.name] = value
            case CapacityReport():
                self.reports.setdefault(value.storage_class, {})[related.namespace, related.name] = value
            case ClassFacts():
                self.classes[related.name] = value

    def _remove(self, related: Related) -> None:
        match value := related.value:
            case VolumeFacts(claim=ClaimUse() as claim):  # a volume with a `claimRef`
                _discard(self.named_by, claim, related.name)
                if value.new_since:
                    _discard(self.new_volumes, value.storage_class, related.name)
            case VolumeFacts(is_available=True, is_deleting=False):
                _discard(self._free, value.storage_class, related.name)
                if value.storage_class not in self._free:
                    self._arrays.pop(value.storage_class, None)
                elif arrays := self._arrays.get(value.storage_class):
                    # Each binding takes a volume. Marking the volume is cheaper than building the arrays again.
                    arrays.is_free[arrays.position[related.name]] = False
            case ClaimFacts(volume="", selected_node=str()):  # an unbound claim with a selected Node
                _discard(self.provisioning, value.storage_class, (related.namespace, related.name))
            case CapacityReport():
                _discard(self.reports, value.storage_class, (related.namespace, related.name))
            case ClassFacts():
                del self.classes[related.name]


def _discard(table: dict[Any, dict[Any, Any]], outer: Hashable, inner: Hashable) -> None:
    """Delete `table[outer][inner]`, and `table[outer]` if that leaves it empty."""
    del table[outer][inner]
    if not table[outer]:
        del table[outer]
