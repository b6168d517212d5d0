"""An incremental index of the device pools, DeviceClasses and ResourceClaims of a cluster.

The state calls `apply` for each change of such an object. Claims and classes are parsed at once. Pools and the layout
of the Nodes cost more, so a change only marks them as outdated, and they are rebuilt when a Pod next needs them.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, ClassVar, Final

import msgspec

from berth_server.kinds.pod.devices.claims import Claim, Class, claim_of, class_of
from berth_server.kinds.pod.devices.inventory import (
    Counters,
    DeviceId,
    DevicePool,
    PoolId,
    build_pool,
    newest_slices,
    rule_taints,
)
from berth_server.kinds.pod.devices.layout import Layout
from berth_server.kinds.pod.devices.objects import DeviceTaint, RuleSpec, SliceSpec
from berth_server.kinds.pod.devices.stored import (
    KEPT_COUNTERS,
    DeviceClass,
    DeviceTaintRule,
    ResourceClaim,
    ResourceSlice,
    kept_of,
    slice_of,
)
from berth_server.kinds.pod.devices.usage import Usage, uses_of
from berth_server.objects.related import Related
from berth_server.state.view import View

if TYPE_CHECKING:
    from berth_server.objects.assumptions import ClaimKey

_IMPLICIT: Final = "deviceclass.resource.kubernetes.io/"
"""Every class backs the extended resource whose name is this prefix and the name of the class."""
_rules: Final = msgspec.json.Decoder(RuleSpec)


class DeviceIndex:
    """Follows the related objects of `KINDS`. Callers may read the attributes, but only `apply` changes the objects."""

    KINDS: ClassVar[frozenset[str]] = frozenset(
        {ResourceSlice.kind, DeviceClass.kind, DeviceTaintRule.kind, ResourceClaim.kind, KEPT_COUNTERS}
    )

    def __init__(self) -> None:
        self.classes: dict[str, Class] = {}
        self.claims: dict[ClaimKey, Claim] = {}
        self._layout = Layout()
        self.usage = Usage(self.claims, changed=self._layout.outdate)
        """Which devices are in use. Views differ in that, so a reader first selects its own with `usage.show`."""
        self._linked: dict[str, set[ClaimKey]] = {}
        """For the UID of a Pod or PodGroup, the claims that it controls or that are reserved for it."""
        self._slices: dict[PoolId, dict[str, SliceSpec]] = {}
        self._rules: dict[str, RuleSpec] = {}
        self.kept: dict[PoolId, dict[str, Counters]] = {}
        """The counters of allocated devices that their slices no longer show. See `kept_counters`."""
        self._pools: dict[PoolId, DevicePool] = {}
        """The pools that have been built since their last change."""
        self._laid_out: object = None
        """The `facets` of the Nodes at the time the layout was built, or None if a device pool has changed since.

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

    def layout(self, view: View) -> Layout:
        """Return the devices that each of the view's Nodes reaches. An outdated layout is rebuilt first."""
        if self._laid_out is not view.pool.facets:
            for _ in self.build_pools():
                pass
            self._layout.rebuild(self._pools.values(), view)
            self._laid_out = view.pool.facets
        return self._layout

    def build_pools(self) -> Iterator[None]:
        """Build the pools that have changed, and yield after each. The index may change at each yield."""
        if len(self._pools) == len(self._slices):
            return  # every pool is built
        for name in self._slices.keys() - self._pools.keys():
            # During an earlier yield, the pool may have been removed, or built by another caller.
            if name in self._slices and name not in self._pools:
                self._pools[name] = build_pool(name, self._slices[name], self._rules.values(), self.kept.get(name, {}))
                yield

    def linked(self, uid: str) -> list[Claim]:
        """Return the claims that the object with this UID controls or is a consumer of, ordered by name."""
        return [self.claims[key] for key in sorted(self._linked.get(uid, ()))]

    def slices(self, pool: PoolId) -> Mapping[str, SliceSpec]:
        """Return the slices of all generations of a pool, by name."""
        return self._slices.get(pool, {})

    def allocated(self, pool: PoolId) -> set[str]:
        """Return the names of the pool's devices that are in a stored allocation. Reservations do not count."""
        self.usage.show(assumed={}, released=frozenset())
        return {name for _, _, name in self.usage.uses.in_pool(pool)}

    def taints(self, device: DeviceId) -> list[DeviceTaint]:
        """Return the taints of a device, also if its pool is incomplete or no longer has it."""
        driver, pool, name = device
        slices = newest_slices(self.slices((driver, pool)))
        published = (spec for slice_spec in slices for spec in slice_spec.devices or ())
        specs = (spec for spec in published if spec.name == name)
        return [*(taint for spec in specs for taint in spec.taints or ()), *rule_taints(self._rules.values(), device)]

    def names_extended_resource(self) -> bool:
        """Whether a class has an `extendedResourceName`."""
        return any(device_class.extended_resource for device_class in self.classes.values())

    def backing(self, resource: str) -> Class | None:
        """Return the class that backs an extended resource. Of several, the newest wins, then the first by name."""
        if resource.startswith(_IMPLICIT):
            return self.classes.get(resource.removeprefix(_IMPLICIT))
        backers = [device_class for device_class in self.classes.values() if device_class.extended_resource == resource]
        # Of equal keys, `max` returns the first.
        return max(
            sorted(backers, key=lambda device_class: device_class.name),
            key=lambda device_class: device_class.created,
            default=None,
        )

    def conflicts(self) -> dict[DeviceId, list[Claim]]:
        """Return the devices that several stored allocations use, at least one exclusively, with their claims."""
        self.usage.show(assumed={}, released=frozenset())
        # `uses` lists a share for each shared allocation of the device, and None for an exclusive one.
        users: dict[DeviceId, list[Claim]] = {
            device: [] for device, uses in self.usage.uses.items() if len(uses) > 1 and None in uses
        }
        if not users:
            return {}
        for _, claim in sorted(self.claims.items()):
            for device in users.keys() & {device for device, _ in uses_of(claim.allocation)}:
                users[device].append(claim)
        return {device: claims for device, claims in users.items() if len(claims) > 1}

    def _add(self, related: Related) -> None:
        match related.kind:
            case ResourceClaim.kind:
                claim = self.claims[related.namespace, related.name] = claim_of(related)
                for uid in _links(claim):
                    self._linked.setdefault(uid, set()).add(claim.key)
            case ResourceSlice.kind:
                spec = slice_of(related)
                self._slices.setdefault((spec.driver, spec.pool.name), {})[related.name] = spec
                self._outdate([(spec.driver, spec.pool.name)])
            case DeviceClass.kind:
                self.classes[related.name] = class_of(related)
                self._layout.outdate_all()
            case DeviceTaintRule.kind:
                self._rules[related.name] = _rules.decode(related.value.json)
                self._outdate(self._slices)
            case _:  # KEPT_COUNTERS
                pool, counters = kept_of(related)
                self.kept[pool] = counters
                self._outdate([pool])

    def _remove(self, related: Related) -> None:
        match related.kind:
            case ResourceClaim.kind:
                claim = self.claims.pop((related.namespace, related.name))
                for uid in _links(claim):
                    self._linked[uid].remove(claim.key)
                    if not self._linked[uid]:
                        del self._linked[uid]
            case ResourceSlice.kind:
                spec = slice_of(related)
                pool = (spec.driver, spec.pool.name)
                del self._slices[pool][related.name]
                self._outdate([pool])
                if not self._slices[pool]:
                    del self._slices[pool]
            case DeviceClass.kind:
                del self.classes[related.name]
                self._layout.outdate_all()
            case DeviceTaintRule.kind:
                del self._rules[related.name]
                self._outdate(self._slices)
            case _:  # KEPT_COUNTERS
                pool, _ = kept_of(related)
                del self.kept[pool]
                self._outdate([pool])

    def _outdate(self, pools: Iterable[PoolId]) -> None:
        self._laid_out = None
        for pool in pools:
            self._pools.pop(pool, None)


def _links(claim: Claim) -> set[str]:
    """Return the UIDs of the claim's controlling owner and of its consumers."""
    return {claim.stored.controller, *(consumer.uid for consumer in claim.consumers)} - {""}
