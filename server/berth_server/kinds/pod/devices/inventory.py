"""The parsed form of the devices that drivers publish: a `Device`, its `DevicePool`, and the `Site` of a Node.

`pool_builder` builds these records from ResourceSlices, and the search in `allocator` reads them.

Devices can overlap in two ways:

- Several devices can consume the same counters, as the partitions of a GPU consume its memory.
- A shareable device (`allowMultipleAllocations`) divides its capacities among several claims.
"""

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final, NamedTuple

from berth_server.kinds.pod.devices.amounts import Amount
from berth_server.kinds.pod.devices.objects import DeviceSpec, DeviceTaint, Reach, SliceSpec
from berth_server.kinds.pod.devices.semver import Version
from berth_server.objects.frozen import Frozen

DevicePoolId = tuple[str, str]
"""(driver, pool)."""
DeviceId = tuple[str, str, str]
"""(driver, pool, device)."""
Counters = dict[tuple[str, str], Amount]
"""Amounts by (counter set, counter)."""
Scalar = int | bool | str | Version
AttributeValue = Scalar | tuple[Scalar, ...]
INCOMPLETE: Final = "being updated"
"""The problem of a device pool whose newest generation does not have the number of slices that it announces."""
SKIPS_OPERATIONS: Final = "DRAOptionalNodeOperations"
"""The feature that a Node must declare for the devices of a slice with `skipNodeOperations`."""


class Capacity(Frozen):
    """One capacity of a device, such as its memory. The fields from `default` on come from its `requestPolicy`."""

    name: str
    """The name as the slice spells it."""
    total: Amount
    default: Amount
    """What a request consumes if it does not name this capacity. Without a policy, that is all of it."""
    values: tuple[Amount, ...] = ()
    """`validValues`, in ascending order. The next three fields are `validRange`."""
    minimum: Amount = 0
    maximum: Amount | None = None
    step: Amount = 0

    def round_up(self, requested: Amount | None) -> Amount | None:
        """Round a requested amount up to one that the policy allows. Return None if the policy has none that large.

        For example, with a minimum of 1Gi and a step of 2Gi, a request for 2Gi consumes 3Gi.
        """
        if requested is None or requested == self.default:
            return self.default
        if self.values:
            large_enough = [value for value in self.values if value >= requested]
            return min(large_enough, default=None)

        rounded = max(requested, self.minimum)
        if self.step:
            rounded += (self.minimum - rounded) % self.step  # up to the next multiple of `step` above the minimum
        if self.maximum is not None and rounded > self.maximum:
            return None
        return rounded


class Extent(NamedTuple):
    """Upper bounds on the size of a device, from which `cel_cost` estimates the work of a selector."""

    attribute_domains: int = 1
    """The number of different domains in the names of attributes and capacities."""
    names: int = 1
    """The number of attributes and capacities."""
    text: int = 0
    """The bytes of the longest name or value."""
    items: int = 0
    """The number of values in all list attributes."""


@dataclass(frozen=True, slots=True, eq=False)
class Properties:
    """What a selector can read of a device. Devices with equal properties usually share one object."""

    driver: str
    shareable: bool
    attributes: tuple[tuple[str, type, AttributeValue], ...]
    """Each attribute's full name, type and value. A list has the type of its items. The type keeps 1 and true apart."""
    capacity: tuple[tuple[str, Amount], ...]
    verdicts: dict[str | tuple[str, ...], Any] = field(default_factory=dict)
    """The cache of the module `selectors`: the result on this device of each expression, and of each list of them."""

    def only(self, names: frozenset[str]) -> "Properties":
        """Return the properties with only the attributes and capacities whose full names are in `names`."""
        # The first element of each entry is its full name.
        attributes = tuple(attribute for attribute in self.attributes if attribute[0] in names)
        capacity = tuple(entry for entry in self.capacity if entry[0] in names)
        return shared_properties(self.driver, self.shareable, attributes, capacity)

    def values(self, name: str) -> frozenset[Hashable]:
        """Return an attribute as a set of (type, value), for constraints to compare. Empty if the device lacks it."""
        for attribute, item_type, value in self.attributes:
            if attribute == name:
                return frozenset((item_type, item) for item in items_of(value))
        return frozenset()


shared_properties: Final = lru_cache(maxsize=4096)(Properties)
"""Creates Properties. Equal devices get the same object, and so share the cached results of selectors."""


@dataclass(frozen=True, slots=True, eq=False)
class Device:
    """One device of a pool."""

    id: DeviceId
    spec: DeviceSpec
    reach: Reach
    """The slice or the device whose fields select the Nodes that can use the device."""
    properties: Properties
    capacity: Mapping[str, Capacity]
    """By full name."""
    counters: Counters
    """What the device consumes of its pool's counters while it is allocated."""
    taints: tuple[DeviceTaint, ...]
    """The taints that prevent allocation, from the slice and from rules."""
    unsupported: bool
    """Whether the device uses a feature that Berth does not implement. Berth does not allocate such a device."""
    skipped_operations: tuple[str, ...]
    """`skipNodeOperations` of its slice."""

    @property
    def title(self) -> str:
        """The name for messages: `driver/pool/device`."""
        return "/".join(self.id)

    @property
    def pool_id(self) -> DevicePoolId:
        """The ID of the device's pool."""
        driver, device_pool, _ = self.id
        return driver, device_pool


class DevicePoolPart(NamedTuple):
    """Devices that the same Nodes reach: a whole slice, or one device of a slice with `perDeviceNodeSelection`."""

    reach: Reach
    devices: tuple[Device, ...]


@dataclass(frozen=True, slots=True, eq=False)
class DevicePool:
    """The newest generation of a device pool."""

    id: DevicePoolId
    parts: tuple[DevicePoolPart, ...]
    """The devices in search order. In a pool with a problem, the parts have no devices."""
    counters: Counters = field(default_factory=dict)
    """The total of each shared counter."""
    problem: str = ""
    """INCOMPLETE, or why the device pool is invalid, or empty."""
    unsupported: bool = False
    """Whether one of its devices is unsupported."""
    extent: Extent = field(default_factory=Extent)
    consumption: Mapping[DeviceId, Counters] = field(default_factory=dict)
    """The counters that each device consumes while it is allocated. Empty if the pool has no counters.

    Unlike `Device.counters`, this includes what `kept_counters` remembers of devices that the driver has changed.
    """

    @property
    def title(self) -> str:
        """The name for messages: `driver/pool`."""
        return "/".join(self.id)

    def devices(self) -> Iterable[Device]:
        """Yield all devices of the pool, on any Node."""
        for part in self.parts:
            yield from part.devices


@dataclass(frozen=True, slots=True, eq=False)
class Site:
    """The devices that a Node can reach, in search order. Nodes that reach the same devices share a Site."""

    device_pools: tuple[DevicePool, ...]
    devices: tuple[Device, ...]
    skips_operations: bool = False
    """Whether the kubelet supports devices with `skipNodeOperations`. False if the Site has no such device."""


def newest_slices(slices: Mapping[str, SliceSpec]) -> list[SliceSpec]:
    """Return the slices of a device pool's newest generation, ordered by name."""
    generations = [spec.pool.generation for spec in slices.values()]
    newest = max(generations, default=0)
    return [spec for _, spec in sorted(slices.items()) if spec.pool.generation == newest]


def items_of(value: AttributeValue) -> tuple[Scalar, ...]:
    """Return the items of a list attribute. Any other value, also a Version (which is a tuple), is a list of one."""
    if isinstance(value, tuple) and not isinstance(value, Version):
        return value
    return (value,)


def larger_counters(one: Counters, other: Counters) -> Counters:
    """Return the larger amount of each counter."""
    return {name: max(one.get(name, 0), other.get(name, 0)) for name in one | other}


def entries_of(devices: Iterable[Properties]) -> set[tuple[Any, ...]]:
    """Return the distinct entries of the devices' `attributes` and `capacity`.

    In both forms of entry, the first element is the full name and the last is the value.
    """
    entries: set[tuple[Any, ...]] = set()
    for device in devices:
        entries.update(device.attributes, device.capacity)
    return entries
