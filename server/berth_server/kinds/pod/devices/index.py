"""An incremental index of the pools, classes and claims of a cluster, and of the devices that claims use."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import ClassVar, Final

import msgspec

from berth_server.kinds.pod.devices.allocator import Share, Site
from berth_server.kinds.pod.devices.amounts import amount_of, qualified
from berth_server.kinds.pod.devices.claims import Claim, ClaimKey, Class, claim_of, class_of
from berth_server.kinds.pod.devices.inventory import DeviceId, DevicePool, PoolId, build_pool
from berth_server.kinds.pod.devices.objects import (
    DeviceClass,
    DeviceTaintRule,
    Reach,
    ResourceClaim,
    ResourceSlice,
    Result,
    RuleSpec,
    SliceSpec,
)
from berth_server.kinds.pod.selection import compile_node_selector
from berth_server.objects.faults import Faults
from berth_server.objects.related import Related

_slices: Final = msgspec.json.Decoder(SliceSpec)
_rules: Final = msgspec.json.Decoder(RuleSpec)


class DeviceIndex:
    """Follows the related objects of `KINDS`. Its attributes may be read, but only `apply` changes them."""

    KINDS: ClassVar[frozenset[str]] = frozenset(
        {ResourceSlice.kind, DeviceClass.kind, DeviceTaintRule.kind, ResourceClaim.kind}
    )

    def __init__(self) -> None:
        self.classes: dict[str, Class] = {}
        self.claims: dict[ClaimKey, Claim] = {}
        self.uses: dict[DeviceId, list[Share | None]] = {}
        self._slices: dict[PoolId, dict[str, SliceSpec]] = {}
        self._rules: dict[str, RuleSpec] = {}
        self._pools: dict[PoolId, DevicePool] = {}
        """The pools that have been built since their last change."""

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Apply the addition, update or removal of one object."""
        if before is not None:
            self._remove(before)
        if after is not None:
            self._add(after)

    def site(self, node: str, labels: Mapping[str, str]) -> Site:
        """Return the devices that a Node can reach. Pools with binding conditions come last."""
        found = []
        for name, slices in self._slices.items():
            if name not in self._pools:
                self._pools[name] = build_pool(name, slices, self._rules.values())
            pool = self._pools[name]
            parts = [devices for reach, devices in pool.parts if _reaches(reach, node, labels)]
            if parts:
                found.append((pool, [device for part in parts for device in part]))
        found.sort(key=lambda each: (any(device.spec.binding_conditions for device in each[1]), each[0].id))
        return Site(tuple(pool for pool, _ in found), tuple(device for _, devices in found for device in devices))

    def _add(self, related: Related) -> None:
        match related.kind:
            case ResourceClaim.kind:
                claim = self.claims[related.namespace, related.name] = claim_of(related)
                for device, share in _uses(claim):
                    self.uses.setdefault(device, []).append(share)
            case ResourceSlice.kind:
                spec = _slices.decode(related.value.json)
                self._slices.setdefault((spec.driver, spec.pool.name), {})[related.name] = spec
                self._pools.pop((spec.driver, spec.pool.name), None)
            case DeviceClass.kind:
                self.classes[related.name] = class_of(related)
            case DeviceTaintRule.kind:
                self._rules[related.name] = _rules.decode(related.value.json)
                self._pools.clear()

    def _remove(self, related: Related) -> None:
        match related.kind:
            case ResourceClaim.kind:
                for device, share in _uses(self.claims.pop((related.namespace, related.name))):
                    self.uses[device].remove(share)
                    if not self.uses[device]:
                        del self.uses[device]
            case ResourceSlice.kind:
                spec = _slices.decode(related.value.json)
                pool = (spec.driver, spec.pool.name)
                del self._slices[pool][related.name]
                self._pools.pop(pool, None)
                if not self._slices[pool]:
                    del self._slices[pool]
            case DeviceClass.kind:
                del self.classes[related.name]
            case DeviceTaintRule.kind:
                del self._rules[related.name]
                self._pools.clear()


def _reaches(reach: Reach, node: str, labels: Mapping[str, str]) -> bool:
    if reach.node_name or reach.all_nodes:
        return bool(reach.all_nodes) or reach.node_name == node
    terms = compile_node_selector(reach.node_selector, "nodeSelector", Faults())
    return any(term.matches(node, labels) for term in terms or ())


def _uses(claim: Claim) -> Iterator[tuple[DeviceId, Share | None]]:
    for result in claim.allocation.results if claim.allocation is not None else ():
        if not result.admin_access:
            yield (result.driver, result.pool, result.device), _share(result)


def _share(result: Result) -> Share | None:
    """Return the capacity that a result consumes, or None if it is exclusive. A malformed share counts as exclusive."""
    if result.share_id is not None:
        with suppress(ValueError):
            consumed = result.consumed_capacity or {}
            return {qualified(name, result.driver): amount_of(each) for name, each in consumed.items()}
    return None
