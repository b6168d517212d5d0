"""Builds a driver's pool of devices from its ResourceSlices and the DeviceTaintRules."""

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
SKIPS_OPERATIONS: Final = "DRAOptionalNodeOperations"
"""The feature that a Node must declare for the devices of a slice with `skipNodeOperations`."""
_BLOCKING: Final = ("NoSchedule", "NoExecute")


class Capacity(Frozen):
    """One capacity of a device, with the policy for shares of it."""

    name: str
    """The name as the slice spells it."""
    total: Amount
    default: Amount
    values: tuple[Amount, ...] = ()
    minimum: Amount = 0
    maximum: Amount | None = None
    step: Amount = 0

    def share(self, requested: Amount | None) -> Amount | None:
        """Return what a request consumes, or None if the policy allows no such amount."""
        if requested is None or requested == self.default:
            return self.default
        if self.values:
            return next((value for value in self.values if value >= requested), None)
        rounded = max(requested, self.minimum)
        if self.step:
            rounded += (self.minimum - rounded) % self.step
        return rounded if self.maximum is None or rounded <= self.maximum else None


class Extent(NamedTuple):
    """The size of the largest device as a selector sees it. The cost of a selector depends on it."""

    domains: int = 1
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
    """The cache of `selectors`: the result of each selector, and of each list of them."""

    def only(self, names: frozenset[str]) -> "Properties":
        """Return the properties without the attributes and capacities whose full names are not in `names`."""
        attributes = tuple(attribute for attribute in self.attributes if attribute[0] in names)
        return _properties(self.driver, self.shareable, attributes, tuple(e for e in self.capacity if e[0] in names))

    def values(self, name: str) -> frozenset[Hashable]:
        """Return the values of an attribute, each with its type. A missing attribute has none."""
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
    taints: tuple[DeviceTaint, ...]
    """The taints that prevent allocation, from the slice and from rules."""
    unsupported: bool
    """Whether the device has a field that Berth only detects. Berth does not allocate such a device."""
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
    """The devices in search order, grouped by the Nodes that they reach. A pool with a problem has no devices."""
    counters: Counters = field(default_factory=dict)
    problem: str = ""
    """INCOMPLETE, or why the pool is invalid, or empty."""
    unsupported: bool = False
    """Whether one of its devices is unsupported."""
    extent: Extent = field(default_factory=Extent)
    consumption: Mapping[DeviceId, Counters] = field(default_factory=dict)
    """The counters that each device holds while it is allocated. Empty if the pool has no counters."""

    def devices(self) -> Iterable[Device]:
        """Return all devices of the pool, on any Node."""
        return (device for _, devices in self.parts for device in devices)


def build_pool(
    pool: PoolId, slices: Mapping[str, SliceSpec], rules: Iterable[RuleSpec], kept: Mapping[str, Counters]
) -> DevicePool:
    """Build a pool from its slices, by name. There must be at least one. `kept` is described in `kept_counters`."""
    current = newest_slices(slices)
    parts: list[tuple[Reach, list[DeviceSpec], SliceSpec]] = []
    for owner in current:
        if owner.per_device_node_selection:
            parts.extend((device, [device], owner) for device in owner.devices or ())
        else:
            parts.append((owner, owner.devices or [], owner))
    unusable = tuple((reach, ()) for reach, _, _ in parts)
    if len(current) != current[0].pool.resource_slice_count:
        return DevicePool(pool, unusable, problem=INCOMPLETE)
    sets = [counters for owner in current for counters in owner.shared_counters or ()]
    try:
        built = DevicePool(
            pool,
            tuple(
                (reach, tuple(_device(spec, reach, owner, rules, sets) for spec in specs))
                for reach, specs, owner in parts
            ),
            counters_of(sets),
        )
        _validate(built, sets)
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
    """Return the items of a list attribute, or any other value as a list of one."""
    return value if isinstance(value, tuple) and not isinstance(value, Version) else (value,)


def larger_counters(one: Counters, other: Counters) -> Counters:
    """Return the larger amount of each counter."""
    return {name: max(one.get(name, 0), other.get(name, 0)) for name in one | other}


def entries_of(devices: Iterable[Properties]) -> set[tuple[Any, ...]]:
    """Return the different attributes and capacities. Each starts with its full name and ends with its value."""
    return {entry for device in devices for entry in (*device.attributes, *device.capacity)}


def _consumption(pool: DevicePool, kept: Mapping[str, Counters]) -> dict[DeviceId, Counters]:
    consumption = {device.id: device.counters for device in pool.devices()}
    for name, earlier in kept.items():
        device = (*pool.id, name)
        consumption[device] = larger_counters(earlier, consumption.get(device, {}))
    return consumption


def _extent(pool: DevicePool) -> Extent:
    different = {device.properties for device in pool.devices()}
    entries = entries_of(different)
    names = {entry[0] for entry in entries}
    texts = (pool.id[0], *names, *(str(item) for entry in entries for item in items_of(entry[-1])))
    return Extent(
        len({name.partition("/")[0] for name in names}),
        max((len(device.attributes) + len(device.capacity) for device in different), default=0),
        max(len(text.encode(errors="replace")) for text in texts),
        max(map(_list_items, different), default=0),
    )


def _list_items(device: Properties) -> int:
    return sum(len(items_of(value)) for _, kind, value in device.attributes if not isinstance(value, kind))


def _validate(pool: DevicePool, sets: list[CounterSet]) -> None:
    for what, names in (
        ("device", [device.id[2] for device in pool.devices()]),
        ("counter set", [counter_set.name for counter_set in sets]),
    ):
        if len(set(names)) < len(names):
            raise ValueError(f"two of its {what}s are named {next(name for name in names if names.count(name) > 1)}")
    for device in pool.devices():
        for counter in device.counters.keys() - pool.counters.keys():
            raise ValueError(f"device {device.id[2]} consumes the unknown counter {'/'.join(counter)}")


def _device(
    spec: DeviceSpec, reach: Reach, owner: SliceSpec, rules: Iterable[RuleSpec], sets: list[CounterSet]
) -> Device:
    driver = owner.driver
    identity = (driver, owner.pool.name, spec.name)
    values = {qualified(name, driver): _attribute(value) for name, value in (spec.attributes or {}).items()}
    attributes = tuple((name, type(items_of(value)[0]), value) for name, value in values.items() if value is not None)
    capacity = {qualified(name, driver): _capacity(name, value) for name, value in (spec.capacity or {}).items()}
    totals = tuple((name, amount.total) for name, amount in capacity.items())
    taints = (*(spec.taints or ()), *rule_taints(rules, identity))
    consumed = spec.consumes_counters or []
    unsupported = (
        len(attributes) < len(values)
        or any((spec.beta_resources, spec.alpha_mappings))
        or any(map(_is_alpha, consumed and (*consumed, *sets)))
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
        tuple(owner.skip_node_operations or ()),
    )


_properties: Final = lru_cache(maxsize=4096)(Properties)


def _attribute(raw: Attribute) -> AttributeValue | None:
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
    return {
        (counter_set.name or counter_set.counter_set, name): amount_of(counter.value)
        for counter_set in sets
        for name, counter in (counter_set.counters or {}).items()
    }


def _is_alpha(counters: CounterSet) -> bool:
    values = (counters.counters or {}).values()
    return bool(counters.alpha_groups) or any(value.alpha_policy or value.alpha_source for value in values)


def _selects(rule: RuleSpec, device: DeviceId) -> bool:
    selector = rule.device_selector
    return selector is not None and all(
        wanted in (None, actual)
        for wanted, actual in zip((selector.driver, selector.pool, selector.device), device, strict=True)
    )
