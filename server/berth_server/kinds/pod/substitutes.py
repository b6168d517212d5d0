"""Builds an object to substitute for one that cannot be decoded, so that what it holds is not given to another Pod.

A substitute is built from the fields that are readable. If a lost field says how much the object holds, the substitute
holds all that it could. For example, a bound Pod whose containers are unreadable takes its whole Node, and a
ResourceClaim that does not show how much of a shared device it uses takes the whole device.
"""

from dataclasses import replace
from typing import Final

from berth_server.framework.kind import Hides, Seen
from berth_server.kinds.pod.budgets import PodDisruptionBudget
from berth_server.kinds.pod.devices.stored import DeviceTaintRule, ResourceClaim, unreadable_claim
from berth_server.kinds.pod.model.requests import PODS
from berth_server.kinds.pod.model.volume_objects import CSINode
from berth_server.kinds.pod.volumes.objects import VolumeAttachment
from berth_server.objects.item import Item
from berth_server.objects.remains import Remains

_RESTRICTIONS: Final = (CSINode, VolumeAttachment, DeviceTaintRule, PodDisruptionBudget)
"""The related objects that forbid something. If one were left out, Berth would allow too much.

If any other related object is left out, Pods only wait.
"""
_DEVICE_IDS: Final = tuple(f"status.allocation.devices.results.{field}" for field in ("driver", "pool", "device"))
"""The fields that say which devices a ResourceClaim holds."""
_REQUESTS: Final = (
    "spec.containers",
    "spec.initContainers",
    "status.containerStatuses",
    "status.initContainerStatuses",
)
"""The fields that a Pod's requests are computed from."""
_POD_COUNT_THAT_FILLS_NODE: Final = 2**20
"""More Pods than any Node allows."""
_HIGHEST_PRIORITY: Final = 2**31 - 1


def substitute_for(remains: Remains, translated: Seen) -> Seen | Hides:
    """Return the substitute, `Hides.OBJECTS` if the object could hold anything, or None if no substitute is needed.

    This implements `KindDecoding.substitute`. `translated` is the translation of the readable fields, and
    `remains` says which fields are lost. With `Hides.OBJECTS`, Berth acts as if it could not list the object's kind.
    """
    resource = remains.resource
    if isinstance(translated, Item):
        # A Pod that is pending or has ended holds nothing.
        return _substitute_for_pod(translated, remains) if translated.uses_capacity else None
    if isinstance(resource, ResourceClaim):
        if remains.lacks(*_DEVICE_IDS):
            return Hides.OBJECTS
        has_whole_allocation = not remains.lacks_part_of("status.allocation.devices")
        return unreadable_claim(resource, knows_shares=has_whole_allocation)
    if isinstance(resource, _RESTRICTIONS):
        return Hides.OBJECTS if remains.lacks_part_of("spec", "status") else translated
    return None


def _substitute_for_pod(item: Item, remains: Remains) -> Item:
    """Assume the worst for each lost field of a Pod: it fills its Node, and cannot be preempted."""
    if remains.lacks(*_REQUESTS):
        requests = dict(item.requests) | {PODS: _POD_COUNT_THAT_FILLS_NODE}
        item = replace(item, requests=tuple(sorted(requests.items())))
    if remains.lacks("spec.priority"):
        item = replace(item, priority=_HIGHEST_PRIORITY)  # no preemptor is known to outrank it
    return item
