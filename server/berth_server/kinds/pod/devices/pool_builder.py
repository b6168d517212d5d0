"""Builds a driver's pool of devices from its ResourceSlices and the DeviceTaintRules.

A driver publishes a pool, such as the GPUs of one Node, in one or more slices. `index` calls `build_device_pool` after
a slice or a rule has changed. The result is parsed and validated, so the search in `allocator` need not parse anything.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from berth_server.kinds.pod.devices.device_parsing import counters_of, parse_device
from berth_server.kinds.pod.devices.inventory import (
    INCOMPLETE,
    Counters,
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
)
from berth_server.kinds.pod.devices.objects import CounterSet, DeviceSpec, Reach, RuleSpec, SliceSpec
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
