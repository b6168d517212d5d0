"""What PersistentVolumeClaims and ResourceClaims count against ResourceQuotas.

A claim's *usage* is a Counter whose keys are those of a quota's `spec.hard`. For example, a claim of 100Gi counts 1
against `persistentvolumeclaims`, and 100Gi against `requests.storage`.
"""

from collections import Counter
from collections.abc import Sequence
from typing import ClassVar, Final

import msgspec

from berth_server.kinds.pod.devices.objects import DeviceClaim, ExactRequest
from berth_server.kinds.pod.devices.stored import ResourceClaim, StoredClaim
from berth_server.kinds.pod.volumes.facts import CLAIM, ClaimFacts
from berth_server.objects.admission import APPLIED
from berth_server.objects.related import Related

CLAIM_KINDS: Final = (CLAIM, ResourceClaim.kind)
STORAGE_KEY: Final = "requests.storage"
_ALL_DEVICES: Final = 32
"""What a quota counts for the allocation mode All: the most devices that a claim can get."""


def usage_of_stored_claim(claim: Related) -> Counter[str]:
    """Return the usage of a claim of either kind that the state has."""
    if claim.kind == ResourceClaim.kind:
        stored = msgspec.json.decode(claim.value.json, type=StoredClaim)
        return usage_of_device_claim(stored.devices)
    if isinstance(claim.value, ClaimFacts):
        return usage_of_volume_claim(claim.value)
    return Counter()  # a dump of format 1 has only the name of the claim's volume


def usage_of_volume_claim(claim: ClaimFacts) -> Counter[str]:
    """Return the usage of a PersistentVolumeClaim. It counts in the namespace's total, and in that of its class."""
    size = claim.request.size
    class_prefix = f"{claim.storage_class}.storageclass.storage.k8s.io/"
    return Counter(
        {
            "count/persistentvolumeclaims": 1,
            "persistentvolumeclaims": 1,
            STORAGE_KEY: size,
            f"{class_prefix}persistentvolumeclaims": 1,
            f"{class_prefix}{STORAGE_KEY}": size,
        }
    )


def usage_of_device_claim(claim: DeviceClaim) -> Counter[str]:
    """Return the usage of a ResourceClaim."""
    usage = Counter({"count/resourceclaims.resource.k8s.io": 1})
    for request in claim.requests or ():
        alternatives = [request.exactly] if request.exactly else request.first_available
        usage += _usage_of_alternatives(alternatives or ())
    return usage


def _usage_of_alternatives(alternatives: Sequence[ExactRequest]) -> Counter[str]:
    """Return the usage of one request. Of its alternatives, the largest of each DeviceClass counts."""
    largest = Counter[str]()
    for alternative in alternatives:
        key = f"{alternative.device_class_name}.deviceclass.resource.k8s.io/devices"
        largest[key] = max(largest[key], _device_count(alternative))
    return largest


def _device_count(request: ExactRequest) -> int:
    if request.allocation_mode == "All":
        return _ALL_DEVICES
    return request.count or 1


class ClusterClaimUsage:
    """The total usage of the cluster's claims. It is a `RelatedIndex`: the state calls `apply` for each change."""

    KINDS: ClassVar[frozenset[str]] = frozenset(CLAIM_KINDS)

    def __init__(self) -> None:
        self.totals: dict[str, dict[str, Counter[str]]] = {}
        """The usage by namespace, and then by VolumeAttributesClass."""

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Apply the addition, update or removal of one claim."""
        if before is not None:
            self._update_total(before, is_added=False)
        if after is not None:
            self._update_total(after, is_added=True)

    def _update_total(self, claim: Related, *, is_added: bool) -> None:
        if claim.uid.startswith(APPLIED):
            return  # a claim that a simulation has added is not the cluster's

        by_class = self.totals.setdefault(claim.namespace, {})
        total = by_class.setdefault(_attributes_class(claim), Counter())
        # On a Counter, these operators work in place, and drop the keys that reach 0.
        if is_added:
            total += usage_of_stored_claim(claim)
        else:
            total -= usage_of_stored_claim(claim)
        if not any(by_class.values()):
            del self.totals[claim.namespace]


def _attributes_class(claim: Related) -> str:
    """Return the claim's VolumeAttributesClass, or "" if it has none."""
    return claim.value.request.attributes_class if isinstance(claim.value, ClaimFacts) else ""
