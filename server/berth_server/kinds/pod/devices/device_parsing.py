"""Parses one device of a ResourceSlice into a `Device`, and finds the taints that DeviceTaintRules put on it.

A malformed quantity or version raises ValueError, and `pool_builder` then marks the whole pool as invalid. A feature
that Berth does not implement only marks the one device as unsupported.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from berth_server.kinds.pod.devices.amounts import amount_of, qualify_with_driver
from berth_server.kinds.pod.devices.inventory import (
    AttributeValue,
    Capacity,
    Counters,
    Device,
    DeviceId,
    Properties,
    items_of,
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

_BLOCKING_EFFECTS: Final = ("NoSchedule", "NoExecute")


def parse_device(
    spec: DeviceSpec, reach: Reach, slice_spec: SliceSpec, rules: Iterable[RuleSpec], counter_sets: list[CounterSet]
) -> Device:
    """Parse one device. `reach` selects the Nodes that can use it, and `counter_sets` are those of its whole pool."""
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
