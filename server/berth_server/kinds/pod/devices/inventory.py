"""Builds a driver's pool of devices from its ResourceSlices and the DeviceTaintRules.

A driver publishes a pool, such as the GPUs of one Node, in one or more slices. `index` calls `build_pool` after a slice
or a rule has changed. The result is parsed and validated, so the search in `allocator` need not parse anything.

Devices can overlap in two ways:

- *Counters* are shared by several devices. For example, each partition of a GPU consumes some of the GPU's memory.
- A *shareable* device (`allowMultipleAllocations`) serves several claims. Each gets a *share* of its capacities.
"""

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any, Final, NamedTuple

from berth_server.kinds.pod.devices.amounts import Amount, amount_of, qualified
from berth_server.kinds.pod.devices.objects import (
    Attribute,
    CounterSet,
    DeviceSpec,
    DeviceTaint,
    Reach,
    RequestPolicy,
    RuleSpec,
    SliceSpec,
    ValidRange,
    Value,
)
from berth_server.kinds.pod.devices.semver import Version, parse_version
from berth_server.objects.frozen import Frozen

PoolId = tuple[str, str]
"""(driver, pool)."""
DeviceId = tuple[str, str, str]
"""(driver, pool, device)."""
Counters = dict[tuple[str, str], Amount]
"""Amounts by (counter set, counter)."""
Scalar = int | bool | str | Version
AttributeValue = Scalar | tuple[Scalar, ...]
INCOMPLETE: Final = "being updated"
"""The problem of a pool whose newest generation does not have the number of slices that it announces."""
SKIPS_OPERATIONS: Final = "DRAOptionalNodeOperations"
"""The feature that a Node must declare for the devices of a slice with `skipNodeOperations`."""
_BLOCKING: Final = ("NoSchedule", "NoExecute")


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

    def share(self, requested: Amount | None) -> Amount | None:
        """Round a requested amount up to one that the policy allows. Return None if the policy has none that large.

        For example, with a minimum of 1Gi and a step of 2Gi, a request for 2Gi consumes 3Gi.
        """
        if requested is None or requested == self.default:
            return self.default
        if self.values:
            return next((value for value in self.values if value >= requested), None)
        rounded = max(requested, self.minimum)
        if self.step:
            rounded += (self.minimum - rounded) % self.step  # up to the next multiple of `step` above the minimum
        return rounded if self.maximum is None or rounded <= self.maximum else None


class Extent(NamedTuple):
    """Upper bounds on the size of a device, from which `cel_cost` estimates the work of a selector."""

    domains: int = 1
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
        return _properties(self.driver, self.shareable, attributes, capacity)

    def values(self, name: str) -> frozenset[Hashable]:
        """Return an attribute as a set of (type, value), for constraints to compare. Empty if the device lacks it."""
        for attribute, kind, value in self.attributes:
            if attribute == name:
                return frozenset((kind, item) for item in items_of(value))
        return frozenset()


@dataclass(frozen=True, slots=True, eq=False)
class Device:
    """One device of a pool."""

    id: DeviceId
    spec: DeviceSpec
    reach: Reach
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


@dataclass(frozen=True, slots=True, eq=False)
class DevicePool:
    """The newest generation of a pool."""

    id: PoolId
    parts: tuple[tuple[Reach, tuple[Device, ...]], ...]
    """The devices in search order, in groups that the same Nodes reach. In a pool with a problem the groups are empty.

    A group is a slice, or a single device if its slice has `perDeviceNodeSelection`.
    """
    counters: Counters = field(default_factory=dict)
    """The total of each shared counter."""
    problem: str = ""
    """INCOMPLETE, or why the pool is invalid, or empty."""
    unsupported: bool = False
    """Whether one of its devices is unsupported."""
    extent: Extent = field(default_factory=Extent)
    consumption: Mapping[DeviceId, Counters] = field(default_factory=dict)
    """The counters that each device consumes while it is allocated. Empty if the pool has no counters.

    Unlike `Device.counters`, this includes what `kept_counters` remembers of devices that the driver has changed.
    """

    def devices(self) -> Iterable[Device]:
        """Return all devices of the pool, on any Node."""
        return (device for _, devices in self.parts for device in devices)


def build_pool(
    pool: PoolId, slices: Mapping[str, SliceSpec], rules: Iterable[RuleSpec], kept: Mapping[str, Counters]
) -> DevicePool:
    """Build a pool from its slices, which are given by name. There must be at least one slice.

    `kept` has, by device name, the counters that allocated devices consumed before the driver changed or removed them.
    An incomplete or invalid pool is returned with a `problem` and without devices.
    """
    current = newest_slices(slices)
    # Each part is (the object whose fields say which Nodes reach the devices, the devices, their slice).
    parts: list[tuple[Reach, list[DeviceSpec], SliceSpec]] = []
    for slice_spec in current:
        if slice_spec.per_device_node_selection:
            # Each device selects its own Nodes, so it is a part by itself, and its own reach.
            parts.extend((device, [device], slice_spec) for device in slice_spec.devices or ())
        else:
            # The slice selects the Nodes for all its devices, so it is their reach.
            parts.append((slice_spec, slice_spec.devices or [], slice_spec))
    # A pool with a problem keeps its reach, so that the search on those Nodes can report the problem.
    unusable = tuple((reach, ()) for reach, _, _ in parts)
    # Each slice announces how many slices its generation has.
    if len(current) != current[0].pool.resource_slice_count:
        return DevicePool(pool, unusable, problem=INCOMPLETE)
    counter_sets = [counters for slice_spec in current for counters in slice_spec.shared_counters or ()]
    try:
        built = DevicePool(
            pool,
            tuple(
                (reach, tuple(_device(spec, reach, slice_spec, rules, counter_sets) for spec in specs))
                for reach, specs, slice_spec in parts
            ),
            counters_of(counter_sets),
        )
        _validate(built, counter_sets)
    except ValueError as error:
        return DevicePool(pool, unusable, problem=f"invalid: {error}")
    return replace(
        built,
        unsupported=any(device.unsupported for device in built.devices()),
        extent=_extent(built),
        consumption=_consumption(built, kept) if built.counters else {},
    )


def newest_slices(slices: Mapping[str, SliceSpec]) -> list[SliceSpec]:
    """Return the slices of a pool's newest generation, ordered by name."""
    newest = max((spec.pool.generation for spec in slices.values()), default=0)
    return [spec for _, spec in sorted(slices.items()) if spec.pool.generation == newest]


def rule_taints(rules: Iterable[RuleSpec], device: DeviceId) -> list[DeviceTaint]:
    """Return the taints that DeviceTaintRules put on a device."""
    return [rule.taint for rule in rules if _selects(rule, device)]


def items_of(value: AttributeValue) -> tuple[Scalar, ...]:
    """Return the items of a list attribute. Any other value, also a Version (which is a tuple), is a list of one."""
    return value if isinstance(value, tuple) and not isinstance(value, Version) else (value,)


def larger_counters(one: Counters, other: Counters) -> Counters:
    """Return the larger amount of each counter."""
    return {name: max(one.get(name, 0), other.get(name, 0)) for name in one | other}


def entries_of(devices: Iterable[Properties]) -> set[tuple[Any, ...]]:
    """Return the distinct entries of the devices' `attributes` and `capacity`.

    In both forms of entry, the first element is the full name and the last is the value.
    """
    return {entry for device in devices for entry in (*device.attributes, *device.capacity)}


def _consumption(pool: DevicePool, kept: Mapping[str, Counters]) -> dict[DeviceId, Counters]:
    """Return `DevicePool.consumption`: for each device, the larger of its published and its remembered counters."""
    consumption = {device.id: device.counters for device in pool.devices()}
    for name, earlier in kept.items():
        device = (*pool.id, name)
        consumption[device] = larger_counters(earlier, consumption.get(device, {}))
    return consumption


def _extent(pool: DevicePool) -> Extent:
    different = {device.properties for device in pool.devices()}
    entries = entries_of(different)
    names = {name for name, *_ in entries}
    driver, _ = pool.id
    texts = (driver, *names, *(str(item) for *_, value in entries for item in items_of(value)))
    return Extent(
        domains=len({name.partition("/")[0] for name in names}),
        names=max((len(device.attributes) + len(device.capacity) for device in different), default=0),
        text=max(len(text.encode(errors="replace")) for text in texts),
        items=max(map(_list_items, different), default=0),
    )


def _list_items(device: Properties) -> int:
    """Count the values in the device's list attributes."""
    # A list is recorded with the type of its items: (1, 2) with `int`. Only a single value is of its recorded type.
    lists = (value for _, item_type, value in device.attributes if not isinstance(value, item_type))
    return sum(len(items_of(value)) for value in lists)


def _validate(pool: DevicePool, sets: list[CounterSet]) -> None:
    """Raise ValueError for a duplicate name, or for a device that consumes a counter that the pool lacks."""
    for what, names in (
        ("device", [device.spec.name for device in pool.devices()]),
        ("counter set", [counter_set.name for counter_set in sets]),
    ):
        if len(set(names)) < len(names):
            raise ValueError(f"two of its {what}s are named {next(name for name in names if names.count(name) > 1)}")
    for device in pool.devices():
        if unknown := device.counters.keys() - pool.counters.keys():
            counter = next(iter(unknown))  # (the name of its set, its own name)
            raise ValueError(f"device {device.spec.name} consumes the unknown counter {'/'.join(counter)}")


def _device(
    spec: DeviceSpec, reach: Reach, slice_spec: SliceSpec, rules: Iterable[RuleSpec], counter_sets: list[CounterSet]
) -> Device:
    """Parse one device of a slice. `counter_sets` are those of the whole pool. Raises ValueError."""
    driver = slice_spec.driver
    identity = (driver, slice_spec.pool.name, spec.name)
    values = {qualified(name, driver): _attribute(value) for name, value in (spec.attributes or {}).items()}
    # Each attribute is (full name, type, value), and a list has the type of its first item. A value of None has a type
    # that Berth does not know.
    attributes = tuple((name, type(items_of(value)[0]), value) for name, value in values.items() if value is not None)
    capacity = {qualified(name, driver): _capacity(name, value) for name, value in (spec.capacity or {}).items()}
    totals = tuple((name, amount.total) for name, amount in capacity.items())
    taints = (*(spec.taints or ()), *rule_taints(rules, identity))
    consumed = spec.consumes_counters or []
    unsupported = (
        len(attributes) < len(values)  # an attribute has a type that Berth does not know
        or any((spec.beta_resources, spec.alpha_mappings))  # fields that are not GA
        # The pool's counter sets matter only to a device that consumes counters.
        or (bool(consumed) and any(map(_is_alpha, (*consumed, *counter_sets))))
    )
    return Device(
        identity,
        spec,
        reach,
        _properties(driver, bool(spec.allow_multiple_allocations), attributes, totals),
        capacity,
        counters_of(consumed),
        tuple(taint for taint in taints if taint.effect in _BLOCKING),
        unsupported,
        tuple(slice_spec.skip_node_operations or ()),
    )


_properties: Final = lru_cache(maxsize=4096)(Properties)
"""Creates Properties. Equal devices get the same object, and so share the cached results of selectors."""


def _attribute(raw: Attribute) -> AttributeValue | None:
    """Return the value of an attribute, or None if its type is unknown. Raises ValueError for a malformed version."""
    if raw.version is not None:
        return parse_version(raw.version)
    if raw.versions:
        return tuple(map(parse_version, raw.versions))
    if items := raw.strings or raw.ints or raw.bools:
        return tuple(items)
    return next((value for value in (raw.string, raw.integer, raw.boolean) if value is not None), None)


def _capacity(name: str, raw: Value) -> Capacity:
    total = amount_of(raw.value)
    policy = raw.request_policy or RequestPolicy()
    bounds = policy.valid_range or ValidRange()
    default = total if policy.default is None else amount_of(policy.default)
    valid_values = tuple(sorted(map(amount_of, policy.valid_values or ())))
    least = amount_of(bounds.min or 0)
    most = None if bounds.max is None else amount_of(bounds.max)
    step = amount_of(bounds.step or 0)
    return Capacity(name, total, default, valid_values, least, most, step)


def counters_of(sets: Iterable[CounterSet]) -> Counters:
    """Parse counter sets, or a device's use of them. Raises ValueError."""
    # A set has its own name in `name`. A device's use of a set names the set in `counter_set`.
    return {
        (counter_set.name or counter_set.counter_set, name): amount_of(counter.value)
        for counter_set in sets
        for name, counter in (counter_set.counters or {}).items()
    }


def _is_alpha(counters: CounterSet) -> bool:
    """Whether a counter set, or a device's use of one, has a field that is not GA."""
    values = (counters.counters or {}).values()
    return bool(counters.alpha_groups) or any(value.alpha_policy or value.alpha_source for value in values)


def _selects(rule: RuleSpec, device: DeviceId) -> bool:
    """Whether a rule taints the device. A field that its selector omits matches all, but no selector matches none."""
    selector = rule.device_selector
    return selector is not None and all(
        wanted in (None, actual)
        for wanted, actual in zip((selector.driver, selector.pool, selector.device), device, strict=True)
    )
