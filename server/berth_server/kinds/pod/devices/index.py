"""An incremental index of the device pools, DeviceClasses and ResourceClaims of a cluster.

The state calls `apply` for each change of such an object. Claims and classes are parsed at once. Pools and the site map
of the Nodes cost more, so a change only marks them as outdated, and they are rebuilt when a Pod next needs them:

    slices, taint rules, kept counters  ->  pools (`build_device_pools`)  ->  each Node's devices (`site_map`)

The index also owns `usage`, the one table of the devices that are in use. Views differ in that, so each reader switches
the table to its own view first. A change of the table makes the site map forget the cached searches of the device's
pool.

A *pool* here is a driver's set of devices, such as the GPUs of one Node, and not a pool of candidates.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, ClassVar, Final

import msgspec

from berth_server.kinds.pod.devices.claims import Claim, Class, claim_of, class_of
from berth_server.kinds.pod.devices.inventory import Counters, DeviceId, DevicePool, DevicePoolId, newest_slices
from berth_server.kinds.pod.devices.objects import DeviceTaint, RuleSpec, SliceSpec
from berth_server.kinds.pod.devices.pool_builder import build_device_pool, rule_taints
from berth_server.kinds.pod.devices.site_map import SiteMap
from berth_server.kinds.pod.devices.stored import (
    KEPT_COUNTERS,
    DeviceClass,
    DeviceTaintRule,
    ResourceClaim,
    ResourceSlice,
    kept_of,
    slice_of,
)
from berth_server.kinds.pod.devices.usage import Usage, pools_of, uses_of
from berth_server.objects.related import Related
from berth_server.state.cluster import ClusterState
from berth_server.state.view import View

if TYPE_CHECKING:
    from berth_server.objects.assumptions import ClaimKey


_IMPLICIT_RESOURCE_PREFIX: Final = "deviceclass.resource.kubernetes.io/"
"""Every class backs the extended resource whose name is this prefix and the name of the class."""
_rule_decoder: Final = msgspec.json.Decoder(RuleSpec)


class DeviceIndex:
    """Follows the related objects of `KINDS`. Callers may read the attributes, but only `apply` changes the objects."""

    KINDS: ClassVar[frozenset[str]] = frozenset(
        {ResourceSlice.kind, DeviceClass.kind, DeviceTaintRule.kind, ResourceClaim.kind, KEPT_COUNTERS}
    )

    def __init__(self) -> None:
        self.classes: dict[str, Class] = {}
        self.claims: dict[ClaimKey, Claim] = {}
        self._site_map = SiteMap()
        self.usage = Usage(self.claims, changed=self._site_map.outdate)
        """Which devices are in use. Views differ in that, so a reader first selects its own with `usage.switch_to`."""
        self._claim_keys_by_uid: dict[str, set[ClaimKey]] = {}
        """For the UID of a Pod or PodGroup, the claims that it controls or that are reserved for it."""
        self.allocation_changes = Counter[DevicePoolId]()
        """For each pool, how often a claim with one of its devices has changed."""
        self.kept_choices: dict[tuple[str, str], Any] = {}
        """The memory of the module `kept_choices`."""

        # What the pools of devices are built from.
        self._slices: dict[DevicePoolId, dict[str, SliceSpec]] = {}
        self._rules: dict[str, RuleSpec] = {}
        self.kept_counters: dict[DevicePoolId, dict[str, Counters]] = {}
        """The counters of allocated devices that their slices no longer show, by pool and device name.

        Without them, the devices that overlap with such a device would look free. The module `kept_counters` stores
        them as related objects of the kind KEPT_COUNTERS.
        """

        self._built_pools: dict[DevicePoolId, DevicePool] = {}
        """The device pools that have been built since their last change."""
        self._facets_of_site_map: object = None
        """The `facets` of the Nodes at the time the site map was built, or None if a device pool has changed since.

        The state replaces that object when the labels or status of a Node change, so its identity serves as a version.
        """

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Apply the addition, update or removal of one object."""
        if before is not None:
            self._remove(before)
        if after is not None:
            self._add(after)
        changed = after or before
        if changed is not None and changed.kind == ResourceClaim.kind:
            self.usage.recount((changed.namespace, changed.name))

    def site_map(self, view: View) -> SiteMap:
        """Return the devices that each of the view's Nodes reaches. An outdated site map is rebuilt first."""
        if self._facets_of_site_map is not view.pool.facets:
            for _ in self.build_device_pools():
                pass  # build them all now, without a pause
            self._site_map.rebuild(self._built_pools.values(), view)
            self._facets_of_site_map = view.pool.facets
        return self._site_map

    def build_device_pools(self) -> Iterator[None]:
        """Build the device pools that have changed, and yield after each. The index may change at each yield."""
        if len(self._built_pools) == len(self._slices):
            return  # every device pool is built
        for pool_id in self._slices.keys() - self._built_pools.keys():
            # During an earlier yield, the device pool may have been removed, or built by another caller.
            if pool_id not in self._slices or pool_id in self._built_pools:
                continue
            kept_counters = self.kept_counters.get(pool_id, {})
            self._built_pools[pool_id] = build_device_pool(
                pool_id, self._slices[pool_id], self._rules.values(), kept_counters
            )
            yield

    def claims_owned_or_used_by(self, uid: str) -> list[Claim]:
        """Return the claims that the object with this UID controls or is a consumer of, ordered by name."""
        return [self.claims[key] for key in sorted(self._claim_keys_by_uid.get(uid, ()))]

    def slices(self, device_pool: DevicePoolId) -> Mapping[str, SliceSpec]:
        """Return the slices of all generations of a device pool, by name."""
        return self._slices.get(device_pool, {})

    def switch_usage_to_stored_allocations(self) -> None:
        """Make the shared `usage` count what the API server has stored, without reservations or what-ifs."""
        self.usage.switch_to(assumed={}, released=frozenset())

    def taints(self, device: DeviceId) -> list[DeviceTaint]:
        """Return the taints of a device, also if its pool is incomplete or no longer has it."""
        driver, device_pool, name = device
        taints: list[DeviceTaint] = []
        for slice_spec in newest_slices(self.slices((driver, device_pool))):
            for spec in slice_spec.devices or ():
                if spec.name == name:
                    taints += spec.taints or ()
        return taints + rule_taints(self._rules.values(), device)

    def has_extended_resource_name(self) -> bool:
        """Whether any class has an `extendedResourceName`."""
        return any(device_class.extended_resource for device_class in self.classes.values())

    def backing_class(self, resource: str) -> Class | None:
        """Return the class that backs an extended resource. Of several, the newest wins, then the first by name."""
        if resource.startswith(_IMPLICIT_RESOURCE_PREFIX):
            return self.classes.get(resource.removeprefix(_IMPLICIT_RESOURCE_PREFIX))
        backers = [device_class for device_class in self.classes.values() if device_class.extended_resource == resource]
        backers.sort(key=lambda device_class: device_class.name)  # of equally new classes, `max` returns the first
        return max(backers, key=lambda device_class: device_class.created, default=None)

    def conflicts(self) -> dict[DeviceId, list[Claim]]:
        """Return the devices that several stored allocations use, at least one exclusively, with their claims.

        This switches the shared `usage` to a view without assumptions.
        """
        self.switch_usage_to_stored_allocations()
        claims_by_device: dict[DeviceId, list[Claim]] = {}
        for device, shares in self.usage.uses.items():
            if len(shares) > 1 and None in shares:  # an exclusive allocation is listed as None, in place of a share
                claims_by_device[device] = []
        if not claims_by_device:
            return {}

        for _, claim in sorted(self.claims.items()):
            devices_of_claim = {device for device, _ in uses_of(claim.allocation)}
            for device in devices_of_claim:
                if device in claims_by_device:
                    claims_by_device[device].append(claim)
        return {device: claims for device, claims in claims_by_device.items() if len(claims) > 1}

    # --- applying changes -----------------------------------------------------------------------------------------

    def _add(self, related: Related) -> None:
        match related.kind:
            case ResourceClaim.kind:
                self._add_claim(claim_of(related))
            case ResourceSlice.kind:
                self._add_slice(related.name, slice_of(related))
            case DeviceClass.kind:
                self.classes[related.name] = class_of(related)
                self._site_map.outdate_all()
            case DeviceTaintRule.kind:
                self._rules[related.name] = _rule_decoder.decode(related.value.json)
                self._outdate_pools(self._slices.keys())  # a rule may taint devices of any pool
            case _:  # KEPT_COUNTERS
                pool_id, counters = kept_of(related)
                self.kept_counters[pool_id] = counters
                self._outdate_pools([pool_id])

    def _remove(self, related: Related) -> None:
        match related.kind:
            case ResourceClaim.kind:
                self._remove_claim(self.claims[related.namespace, related.name])
            case ResourceSlice.kind:
                self._remove_slice(related.name, slice_of(related))
            case DeviceClass.kind:
                del self.classes[related.name]
                self._site_map.outdate_all()
            case DeviceTaintRule.kind:
                del self._rules[related.name]
                self._outdate_pools(self._slices.keys())
            case _:  # KEPT_COUNTERS
                pool_id, _ = kept_of(related)
                del self.kept_counters[pool_id]
                self._outdate_pools([pool_id])

    def _add_claim(self, claim: Claim) -> None:
        self.claims[claim.key] = claim
        self._count_change(claim)
        for uid in _owner_and_consumer_uids(claim):
            self._claim_keys_by_uid.setdefault(uid, set()).add(claim.key)

    def _remove_claim(self, claim: Claim) -> None:
        del self.claims[claim.key]
        self._count_change(claim)
        for uid in _owner_and_consumer_uids(claim):
            keys = self._claim_keys_by_uid[uid]
            keys.remove(claim.key)
            if not keys:
                del self._claim_keys_by_uid[uid]

    def _count_change(self, claim: Claim) -> None:
        self.allocation_changes.update(each for each in pools_of(claim.allocation) if each in self._slices)

    def _add_slice(self, name: str, spec: SliceSpec) -> None:
        pool_id = (spec.driver, spec.pool.name)
        self._slices.setdefault(pool_id, {})[name] = spec
        self._outdate_pools([pool_id])

    def _remove_slice(self, name: str, spec: SliceSpec) -> None:
        pool_id = (spec.driver, spec.pool.name)
        del self._slices[pool_id][name]
        if not self._slices[pool_id]:
            del self._slices[pool_id]
            del self.allocation_changes[pool_id]
        self._outdate_pools([pool_id])

    def _outdate_pools(self, pool_ids: Iterable[DevicePoolId]) -> None:
        """Have these device pools, and the site map, rebuilt when they are next needed."""
        self._facets_of_site_map = None
        for pool_id in pool_ids:
            self._built_pools.pop(pool_id, None)


def _owner_and_consumer_uids(claim: Claim) -> set[str]:
    uids = {consumer.uid for consumer in claim.consumers}
    uids.add(claim.stored.controller)
    uids.discard("")  # the claim may have no controlling owner
    return uids


def conflicts(state: ClusterState) -> list[str]:
    """Describe each exclusive device that is allocated to more than one claim.

    That can happen when two schedulers allocate from one pool.
    """
    claims_by_device = state.indexes.get(DeviceIndex).conflicts()
    descriptions = []
    for device_id, claims in sorted(claims_by_device.items()):
        claim_titles = " and ".join(claim.title for claim in claims)
        descriptions.append(f"device {'/'.join(device_id)} is in {claim_titles}")
    return descriptions
