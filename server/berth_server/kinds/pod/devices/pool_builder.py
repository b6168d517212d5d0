"""Builds a driver's pool of devices from its ResourceSlices and the DeviceTaintRules.

A driver publishes a pool, such as the GPUs of one Node, in one or more slices. `index` calls `build_device_pool` after
a slice or a rule has changed. The result is parsed and validated, so the search in `allocator` need not parse anything.

A *counter* is an amount that several devices draw on, as the partitions of a GPU do on its memory.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from berth_server.kinds.pod.devices.amounts import amount_of, qualify_with_driver
from berth_server.kinds.pod.devices.inventory import (
    INCOMPLETE,
    AttributeValue,
    Capacity,
    Counters,
    Device,
    DeviceId,
    DevicePool,
    DevicePoolId,
    DevicePoolPart,
    Extent,
    Properties,
    entries_of,
    items_of,
    larger_counters,
    newest_slices,
    shared_properties,
)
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
from berth_server.kinds.pod.devices.semver import parse_version
from berth_server.objects.frozen import Frozen


class _UnparsedPart(Frozen):
    """Devices of one slice that the same Nodes can reach."""

    reach: Reach
    """The slice or the device whose fields select those Nodes."""
    devices: list[DeviceSpec]
    slice_spec: SliceSpec


def build_device_pool(
    pool_id: DevicePoolId, slices: Mapping[str, SliceSpec], rules: Iterable[RuleSpec], kept: Mapping[str, Counters]
) -> DevicePool:
    """Build a pool from its slices, which are given by name. There must be at least one slice.

    `kept` has, by device name, the counters that allocated devices consumed before the driver changed or removed them.
    An incomplete or invalid pool is returned with a `problem` and without devices.
    """
    current_slices = newest_slices(slices)
    parts = _split_by_reach(current_slices)
    announced_slice_count = current_slices[0].pool.resource_slice_count
    if len(current_slices) != announced_slice_count:
        return _unusable_pool(pool_id, parts, INCOMPLETE)

    counter_sets: list[CounterSet] = []
    for slice_spec in current_slices:
        counter_sets += slice_spec.shared_counters or ()
    try:
        parsed_parts = tuple(_parse_part(part, rules, counter_sets) for part in parts)
        device_pool = DevicePool(pool_id, parsed_parts, counters_of(counter_sets))
        _validate(device_pool, counter_sets)
    except ValueError as error:
        return _unusable_pool(pool_id, parts, f"invalid: {error}")

    return replace(
        device_pool,
        unsupported=any(device.unsupported for device in device_pool.devices()),
        extent=_measure_extent(device_pool),
        consumption=_consumption_by_device(device_pool, kept),
    )


def _split_by_reach(slices: Sequence[SliceSpec]) -> list[_UnparsedPart]:
    parts = []
    for slice_spec in slices:
        devices = slice_spec.devices or []
        if slice_spec.per_device_node_selection:
            parts += [_UnparsedPart(reach=device, devices=[device], slice_spec=slice_spec) for device in devices]
        else:
            parts.append(_UnparsedPart(reach=slice_spec, devices=devices, slice_spec=slice_spec))
    return parts


def _unusable_pool(pool_id: DevicePoolId, parts: Sequence[_UnparsedPart], problem: str) -> DevicePool:
    """Return a pool without devices. It still reaches its Nodes, so that the search there can report the problem."""
    empty_parts = tuple(DevicePoolPart(part.reach, devices=()) for part in parts)
    return DevicePool(pool_id, empty_parts, problem=problem)


def _parse_part(part: _UnparsedPart, rules: Iterable[RuleSpec], counter_sets: list[CounterSet]) -> DevicePoolPart:
    devices = tuple(parse_device(spec, part.reach, part.slice_spec, rules, counter_sets) for spec in part.devices)
    return DevicePoolPart(part.reach, devices)


def _validate(device_pool: DevicePool, counter_sets: list[CounterSet]) -> None:
    """Raise ValueError for a duplicate name, or for a device that consumes a counter that the pool lacks."""
    _require_unique("device", [device.spec.name for device in device_pool.devices()])
    _require_unique("counter set", [counter_set.name for counter_set in counter_sets])
    for device in device_pool.devices():
        unknown_counters = device.counters.keys() - device_pool.counters.keys()
        if unknown_counters:
            counter_set, counter = next(iter(unknown_counters))
            raise ValueError(f"device {device.spec.name} consumes the unknown counter {counter_set}/{counter}")


def _require_unique(noun: str, names: list[str]) -> None:
    if len(set(names)) == len(names):
        return
    duplicate = next(name for name in names if names.count(name) > 1)
    raise ValueError(f"two of its {noun}s are named {duplicate}")


def _consumption_by_device(device_pool: DevicePool, kept: Mapping[str, Counters]) -> dict[DeviceId, Counters]:
    """Return, for each device, the larger of its published and its remembered counters."""
    if not device_pool.counters:
        return {}
    consumption = {device.id: device.counters for device in device_pool.devices()}
    for name, remembered in kept.items():
        device_id = (*device_pool.id, name)
        published = consumption.get(device_id, {})
        consumption[device_id] = larger_counters(remembered, published)
    return consumption


def _measure_extent(device_pool: DevicePool) -> Extent:
    """Return upper bounds on the size of the pool's devices, from which the work of a selector is estimated."""
    devices = {device.properties for device in device_pool.devices()}
    driver, _ = device_pool.id
    attribute_domains = set()
    texts = [driver]
    for full_name, *_, value in entries_of(devices):
        attribute_domain, _, _ = full_name.partition("/")
        attribute_domains.add(attribute_domain)
        texts.append(full_name)
        texts += [str(item) for item in items_of(value)]

    name_counts = [len(device.attributes) + len(device.capacity) for device in devices]
    list_item_counts = [_count_list_items(device) for device in devices]
    return Extent(
        attribute_domains=len(attribute_domains),
        names=max(name_counts, default=0),
        text=max(len(text.encode(errors="replace")) for text in texts),
        items=max(list_item_counts, default=0),
    )


def _count_list_items(device: Properties) -> int:
    """Count the values in the device's list attributes."""
    count = 0
    for _, item_type, value in device.attributes:
        # A list is recorded with the type of its items, so (1, 2) is recorded with `int`.
        is_list = not isinstance(value, item_type)
        if is_list:
            count += len(items_of(value))
    return count


# --- parsing one device -------------------------------------------------------------------------------------------

_BLOCKING_EFFECTS: Final = ("NoSchedule", "NoExecute")


def parse_device(
    spec: DeviceSpec, reach: Reach, slice_spec: SliceSpec, rules: Iterable[RuleSpec], counter_sets: list[CounterSet]
) -> Device:
    """Parse one device. `reach` selects the Nodes that can use it, and `counter_sets` are those of its whole pool.

    A malformed quantity or version raises ValueError, and `build_device_pool` then marks the whole pool as invalid. A
    feature that Berth does not implement only marks the one device as unsupported.
    """
    driver = slice_spec.driver
    device_id = (driver, slice_spec.pool.name, spec.name)

    attributes = {}
    for name, raw_attribute in (spec.attributes or {}).items():
        attributes[qualify_with_driver(name, driver)] = _parse_attribute(raw_attribute)
    capacity = {}
    for name, raw_capacity in (spec.capacity or {}).items():
        capacity[qualify_with_driver(name, driver)] = _parse_capacity(name, raw_capacity)

    has_unknown_attribute = any(value is None for value in attributes.values())
    taints = [*(spec.taints or ()), *rule_taints(rules, device_id)]
    blocking_taints = tuple(taint for taint in taints if taint.effect in _BLOCKING_EFFECTS)
    return Device(
        id=device_id,
        spec=spec,
        reach=reach,
        properties=_properties_of(driver, spec, attributes, capacity),
        capacity=capacity,
        counters=counters_of(spec.consumes_counters or ()),
        taints=blocking_taints,
        unsupported=has_unknown_attribute or _uses_non_ga_field(spec, counter_sets),
        skipped_operations=tuple(slice_spec.skip_node_operations or ()),
    )


def counters_of(counter_sets: Iterable[CounterSet]) -> Counters:
    """Parse counter sets, or a device's use of them. Raises ValueError."""
    counters: Counters = {}
    for counter_set in counter_sets:
        # A set has its own name in `name`. A device's use of a set names the set in `counter_set`.
        set_name = counter_set.name or counter_set.counter_set
        for name, counter in (counter_set.counters or {}).items():
            counters[set_name, name] = amount_of(counter.value)
    return counters


def rule_taints(rules: Iterable[RuleSpec], device_id: DeviceId) -> list[DeviceTaint]:
    """Return the taints that DeviceTaintRules put on a device."""
    return [rule.taint for rule in rules if _rule_selects(rule, device_id)]


def _rule_selects(rule: RuleSpec, device_id: DeviceId) -> bool:
    """Whether a rule taints the device. Without a selector it does not, but an omitted field matches any device."""
    selector = rule.device_selector
    if selector is None:
        return False
    driver, device_pool, name = device_id
    return (
        selector.driver in (None, driver) and selector.pool in (None, device_pool) and selector.device in (None, name)
    )


def _parse_attribute(raw: Attribute) -> AttributeValue | None:
    """Return the value of an attribute, or None if Berth does not know its type."""
    if raw.version is not None:
        return parse_version(raw.version)
    if raw.versions:
        return tuple(parse_version(version) for version in raw.versions)
    items = raw.strings or raw.ints or raw.bools
    if items:
        return tuple(items)
    for value in (raw.string, raw.integer, raw.boolean):
        if value is not None:
            return value
    return None


def _parse_capacity(name: str, raw: Value) -> Capacity:
    total = amount_of(raw.value)
    policy = raw.request_policy or RequestPolicy()
    default = total if policy.default is None else amount_of(policy.default)
    valid_values = sorted(amount_of(value) for value in policy.valid_values or ())

    valid_range = policy.valid_range or ValidRange()
    minimum = amount_of(valid_range.min or 0)
    maximum = None if valid_range.max is None else amount_of(valid_range.max)
    step = amount_of(valid_range.step or 0)
    return Capacity(name, total, default, tuple(valid_values), minimum, maximum, step)


def _properties_of(
    driver: str, spec: DeviceSpec, attributes: Mapping[str, AttributeValue | None], capacity: Mapping[str, Capacity]
) -> Properties:
    """Return what selectors can read of the device. Attributes of an unknown type are left out."""
    typed_attributes = []
    for name, value in attributes.items():
        if value is not None:
            first_item = items_of(value)[0]  # the value itself, unless it is a list
            typed_attributes.append((name, type(first_item), value))

    totals = tuple((name, amounts.total) for name, amounts in capacity.items())
    is_shareable = bool(spec.allow_multiple_allocations)
    return shared_properties(driver, is_shareable, tuple(typed_attributes), totals)


def _uses_non_ga_field(spec: DeviceSpec, pool_counter_sets: list[CounterSet]) -> bool:
    if spec.beta_resources or spec.alpha_mappings:
        return True
    if not spec.consumes_counters:
        return False  # the pool's counter sets do not matter to this device
    return any(_has_alpha_field(counter_set) for counter_set in (*spec.consumes_counters, *pool_counter_sets))


def _has_alpha_field(counter_set: CounterSet) -> bool:
    if counter_set.alpha_groups:
        return True
    counters = counter_set.counters or {}
    return any(counter.alpha_policy or counter.alpha_source for counter in counters.values())
