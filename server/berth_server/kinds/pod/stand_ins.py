"""Stands in for the objects that cannot be decoded, so that what they hold is not given to another Pod.

A stand-in is built from the fields that are readable. Where a lost field says how much the object holds, the stand-in
holds all that it could: a Pod its whole Node, and a claim the whole of each device.
"""

from dataclasses import replace
from typing import Final

from berth_server.framework.kind import Hides, Seen
from berth_server.kinds.pod.devices.stored import DeviceTaintRule, ResourceClaim, unreadable_claim
from berth_server.kinds.pod.model.objects import CSINode
from berth_server.kinds.pod.model.requests import PODS
from berth_server.kinds.pod.preemption import PodDisruptionBudget
from berth_server.kinds.pod.volumes.objects import VolumeAttachment
from berth_server.objects.decode import Remains
from berth_server.objects.item import Item

_RESTRICTIONS: Final = (CSINode, VolumeAttachment, DeviceTaintRule, PodDisruptionBudget)
"""Without one of these, more would seem allowed than is. Without any other related object, Pods only wait."""
_DEVICE_IDS: Final = tuple(f"status.allocation.devices.results.{field}" for field in ("driver", "pool", "device"))
_REQUESTS: Final = (
    "spec.containers",
    "spec.initContainers",
    "status.containerStatuses",
    "status.initContainerStatuses",
)
_ALL_SLOTS: Final = 2**20
"""More Pods than any Node allows."""
_HIGHEST_PRIORITY: Final = 2**31 - 1


def stand_in_for(remains: Remains, translated: Seen) -> Seen | Hides:
    """Implement `KindDecoding.stand_in`. `translated` is the translation of the readable fields."""
    resource = remains.resource
    if isinstance(translated, Item):
        return _of_pod(translated, remains) if translated.holds_capacity else None
    if isinstance(resource, ResourceClaim):
        if remains.lacks(*_DEVICE_IDS):
            return Hides.OBJECTS
        return unreadable_claim(resource, knows_shares=not remains.lacks_part_of("status.allocation.devices"))
    if isinstance(resource, _RESTRICTIONS):
        return Hides.OBJECTS if remains.lacks_part_of("spec", "status") else translated
    return None


def _of_pod(item: Item, remains: Remains) -> Item:
    if remains.lacks(*_REQUESTS):
        requests = dict(item.requests) | {PODS: _ALL_SLOTS}
        item = replace(item, requests=tuple(sorted(requests.items())))
    if remains.lacks("spec.priority"):
        item = replace(item, priority=_HIGHEST_PRIORITY)  # no preemptor is known to outrank it
    return item
