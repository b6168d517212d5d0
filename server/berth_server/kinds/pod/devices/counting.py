"""Counts devices like an ordinary resource, so that a gang can be ruled out without any search for an allocation.

For example, 16 members each claim 8 GPUs, and only 5 Nodes have 8 that are free. The counts ignore constraints,
counters and capacities. So a Pod may need more than `devices_needed`, and may get fewer than `count_devices`.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping
from functools import lru_cache
from typing import Final, NamedTuple

import numpy as np
from typing_extensions import override

from berth_server.framework.fast_paths import CountsDevices
from berth_server.kinds.pod.devices.caveats import find_unevaluable_claims
from berth_server.kinds.pod.devices.claim_writes import has_unneeded_allocation
from berth_server.kinds.pod.devices.claims import Claim, Option, allocation_of
from berth_server.kinds.pod.devices.extended import delegated_resources, find_extended_claim
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import Device, DeviceId, Site
from berth_server.kinds.pod.devices.objects import DeviceToleration
from berth_server.kinds.pod.devices.pod_claims import is_private, pod_claims, released_claims
from berth_server.kinds.pod.devices.pre_filter import allocations_of_others
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.devices.resources import unlisted_resource
from berth_server.kinds.pod.devices.selectors import first_objection
from berth_server.kinds.pod.devices.site_map import UNKNOWN
from berth_server.kinds.pod.devices.usage import devices_of, uses_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES, needs_of
from berth_server.objects.assumptions import ClaimKey
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import View

_ANY_NUMBER: Final = 2**32
"""What a device counts for if several claims can share it."""
_EVALUATIONS_A_COUNT: Final = 64
"""A count cannot pause. So it evaluates selectors on only this many new devices, and takes the others for a match."""


class DeviceType(NamedTuple):
    """The devices that a request accepts."""

    device_class: str
    selectors: tuple[str, ...] = ()
    tolerations: tuple[DeviceToleration, ...] = ()


class DeviceCounter(CountsDevices):
    """A part of the plugin DynamicResources."""

    @override
    def devices_needed(self, item: Item, view: View) -> Mapping[Hashable, int]:
        needed = _claimed_devices(item, view)
        if has_leftovers(item, view):
            needed.update({request.resource: 0 for request in needs_of(item).extended})
        return needed

    @override
    def provided_resources(self, item: Item, view: View) -> Mapping[str, Hashable]:
        return {resource: DeviceType(backer.name) for resource, backer in delegated_resources(item, view).items()}

    @override
    def count_devices(
        self, device_type: DeviceType, item: Item, view: View, stays: Callable[[str], bool] | None
    ) -> Int64s:
        if stays is None:
            return _free_devices(device_type, item, view)
        return _devices_after_evictions(device_type, item, view, stays)

    @override
    def count_installed(self, device_type: DeviceType, view: View) -> Int64s:
        counter = _SiteCounter(device_type, view)
        site_map = counter.site_map
        return counter.complete(site_map.installed_counts(device_type), lambda site: site.devices)[site_map.site_of]


def _claimed_devices(item: Item, view: View) -> Counter[Hashable]:
    """Return the fewest free devices of each type that the Pod takes for itself."""
    needed = Counter[Hashable]()
    claims = [claim for claim in claims_of(item, view) if is_private(claim, item, view)]
    if not claims:
        return needed
    index = view.index(DeviceIndex)
    if find_unevaluable_claims(index, claims) or index.site_map(view).cost_limit.excess(claims, index.classes):
        return needed
    for claim in claims:
        for option, *alternatives in claim.requests.options:
            if not alternatives and not option.admin:
                needed[_type_of(option)] += max(option.count, 1)
    return needed


def _type_of(option: Option) -> DeviceType:
    return DeviceType(option.device_class, option.selectors, option.tolerations)


def claims_of(item: Item, view: View) -> list[Claim]:
    """Return the claims in the Pod's spec, or none if one of them is unusable."""
    if not needs_of(item).resource_claims or unlisted_resource(view):
        return []
    found = pod_claims(item, view)
    return [] if isinstance(found, DeviceRefusal) else [each.claim for each in found]


def has_leftovers(item: Item, view: View) -> bool:
    """Whether an earlier attempt has left the Pod a claim or an allocation, which a failed attempt may free."""
    if needs_of(item).extended and find_extended_claim(view.index(DeviceIndex), item):
        return True
    return any(has_unneeded_allocation(item, claim, view) for claim in claims_of(item, view))


def _free_devices(device_type: DeviceType, item: Item, view: View) -> Int64s:
    """Count, for each Node, the devices that are neither allocated nor kept from the Pod."""
    # The cached counts leave out the kept places, which differ from Pod to Pod.
    counter = _SiteCounter(device_type, view)
    site_map = counter.site_map
    counter.index.usage.switch_to(view.assumed(DYNAMIC_RESOURCES), released_claims(view))
    counts = counter.complete(site_map.free_counts(device_type), counter.free_among)

    # In a full cluster, most kept places have no free device.
    kept_sites = {site_map.site_of.item(row) for row, _recipient in view.kept_places}
    free_by_site = {number: counter.free_among(site_map.sites[number]) for number in kept_sites if counts[number]}
    kept = frozenset().union(*_kept_from(item, view).values()) if free_by_site else frozenset()
    for number, free in free_by_site.items():
        counts[number] = counter.count(device for device in free if device.id not in kept)
    return counts[site_map.site_of]


def _kept_from(item: Item, view: View) -> dict[ClaimKey, frozenset[DeviceId]]:
    taken = allocations_of_others(item, view, {claim.key for claim in claims_of(item, view)})
    kept_keys = taken.keys() - view.assumed(DYNAMIC_RESOURCES)
    return {key: _exclusive_devices(devices_of(taken[key]).allocation) for key in kept_keys}


def _devices_after_evictions(device_type: DeviceType, item: Item, view: View, stays: Callable[[str], bool]) -> Int64s:
    """Count, for each Node, the devices that no Pod uses for whose UID `stays` is true, less those that are kept."""
    claims = view.index(DeviceIndex).claims
    allocated = (claim for claim in claims.values() if claim.allocation)
    staying = (claim for claim in allocated if any(stays(consumer.uid) for consumer in claim.consumers))
    uses = (use for claim in staying for use in uses_of(claim.allocation))
    taken = {device for device, share in uses if share is None}
    # After evictions, a kept place may get other devices. If any of this type will do, it takes as many free ones.
    kept_by_claim = _kept_from(item, view)
    kept = frozenset().union(*(kept_by_claim[key] for key in kept_by_claim if _takes_any(claims.get(key), device_type)))

    counter = _SiteCounter(device_type, view)
    site_map = counter.site_map
    counts = np.zeros(len(site_map.sites), np.int64)
    for number, site in enumerate(site_map.sites):
        counts[number] = counter.count(device for device in site.devices if device.id not in taken)
        if counts[number] and kept and all(device.reach.node_name and not device.counters for device in site.devices):
            counts[number] -= sum(device.id in kept for device in site.devices)
    return counts[site_map.site_of]


def _takes_any(claim: Claim | None, device_type: DeviceType) -> bool:
    """Whether the claim asks for nothing but a number of devices of this type."""
    if claim is None or claim.allocation or claim.requests.spec.constraints:
        return False
    options = list(claim.requests.every_option())
    return len(options) == 1 and _type_of(options[0]) == device_type and not options[0].capacity


class _SiteCounter:
    """Counts the devices of one type."""

    def __init__(self, device_type: DeviceType, view: View) -> None:
        self.index = view.index(DeviceIndex)
        self.site_map = self.index.site_map(view)
        device_class = self.index.classes.get(device_type.device_class)
        self._selectors = device_class.selectors + device_type.selectors if device_class else ()
        self._tolerations = device_type.tolerations
        self._evaluations = 0

    @property
    def is_exact(self) -> bool:
        return self._evaluations <= _EVALUATIONS_A_COUNT

    def complete(self, cached: Int64s, devices_of_site: Callable[[Site], Iterable[Device]]) -> Int64s:
        """Return the count of each Site, and fill in those of `cached` that are UNKNOWN, if they are exact."""
        counts = cached.copy()
        for number in np.flatnonzero(cached == UNKNOWN).tolist():
            counts[number] = self.count(devices_of_site(self.site_map.sites[number]))
            if self.is_exact:
                cached[number] = counts[number]
        return counts

    def free_among(self, site: Site) -> list[Device]:
        uses = self.index.usage.uses
        return [device for device in site.devices if None not in uses.get(device.id, ())]

    def count(self, devices: Iterable[Device]) -> int:
        return sum(_ANY_NUMBER if device.properties.shareable else 1 for device in devices if self._accepts(device))

    def _accepts(self, device: Device) -> bool:
        for taint in device.taints:
            if not any(toleration.matches(taint) for toleration in self._tolerations):
                return False
        if self._selectors not in device.properties.verdicts:
            self._evaluations += 1
            if not self.is_exact:
                return True
        return first_objection(self._selectors, device.properties) is not False  # an attempt reports an error


@lru_cache(maxsize=2048)
def _exclusive_devices(allocation: str) -> frozenset[DeviceId]:
    uses = uses_of(allocation_of(allocation) if allocation else None)
    return frozenset(device for device, share in uses if share is None)
