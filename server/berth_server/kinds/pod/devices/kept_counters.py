"""Remembers the counters of an allocated device when its driver stops publishing them.

Counters are resources that devices share, such as the memory that the partitions of one GPU consume. An allocation
names its devices, but not what they consume. If a driver removes an allocated partition from its slices, or publishes
it with fewer counters, the partitions that overlap it would look free. The earlier consumption is then kept, as a
related object for the pool, until the device is deallocated or is published as before.

This memory does not survive a restart. The search then does not guess what a removed device consumes: it allows
no further device with counters from that pool until the removed one is deallocated.
"""

from collections.abc import Container, Mapping
from contextlib import suppress

from berth_server.kinds.pod.devices.claims import claim_of
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import Counters, DevicePoolId, larger_counters, newest_slices
from berth_server.kinds.pod.devices.objects import SliceSpec
from berth_server.kinds.pod.devices.pool_builder import counters_of
from berth_server.kinds.pod.devices.stored import ResourceClaim, ResourceSlice, kept_object, slice_of
from berth_server.kinds.pod.devices.usage import uses_of
from berth_server.objects.related import Related
from berth_server.state.cluster import ClusterState


def remember_counters(state: ClusterState, before: Related | None, after: Related | None) -> None:
    """Update the kept counters after a related object was added, changed or removed.

    The state must already show the change. Only slices and claims matter.
    """
    changed = before or after
    if changed is not None and changed.kind == ResourceSlice.kind:
        # Adding a slice can remove devices too: it may start a new generation of the pool.
        _update_after_slice_change(state, changed, existed_before=before is not None)
    elif before is not None and before.kind == ResourceClaim.kind:
        _update_after_claim_change(state, before)


def _update_after_slice_change(state: ClusterState, changed_slice: Related, *, existed_before: bool) -> None:
    """`changed_slice` is the slice as it was before the change, or the new slice if it did not exist before."""
    spec = slice_of(changed_slice)
    device_pool = (spec.driver, spec.pool.name)
    # The index shows the change already. Undo it in a copy, to get the device pool's slices as they were.
    earlier_slices = dict(_index(state).slices(device_pool))
    earlier_slices.pop(changed_slice.name, None)
    if existed_before:
        earlier_slices[changed_slice.name] = spec
    _update_pool(state, device_pool, earlier_slices)


def _update_after_claim_change(state: ClusterState, earlier_claim: Related) -> None:
    """Forget the devices of a claim that has been deallocated."""
    if not _index(state).kept_counters:
        return
    device_pools = set()
    for device_id, _ in uses_of(claim_of(earlier_claim).allocation):
        driver, pool_name, _ = device_id
        device_pools.add((driver, pool_name))
    for device_pool in sorted(device_pools):
        _update_pool(state, device_pool, earlier_slices={})


def _update_pool(state: ClusterState, device_pool: DevicePoolId, earlier_slices: Mapping[str, SliceSpec]) -> None:
    """Store what the pool's allocated devices consumed, if that is more than the driver publishes now."""
    index = _index(state)
    kept = index.kept_counters.get(device_pool, {})
    had_counters = any(device.consumes_counters for spec in earlier_slices.values() for device in spec.devices or ())
    if not kept and not had_counters:
        return

    index.switch_usage_to_stored_allocations()  # reservations do not count
    allocated_names = {name for _driver, _device_pool, name in index.usage.uses.in_pool(device_pool)}
    to_keep = _counters_to_keep(index, device_pool, allocated_names, earlier_slices)
    related = kept_object(device_pool, to_keep)
    if not to_keep:
        state.remove_related(related.key)
    elif to_keep != kept:
        state.put_related(related)


def _counters_to_keep(
    index: DeviceIndex, device_pool: DevicePoolId, allocated_names: set[str], earlier_slices: Mapping[str, SliceSpec]
) -> dict[str, Counters]:
    """Return, by name, the allocated devices that are no longer published, or are published with fewer counters."""
    kept = index.kept_counters.get(device_pool, {})
    published_before = _published_counters(earlier_slices, allocated_names)
    published_now = _published_counters(index.slices(device_pool), allocated_names)

    to_keep = {}
    for name in sorted(allocated_names):
        if name not in kept and name not in published_before:
            continue  # nothing is known about what the device consumed earlier
        consumed = larger_counters(kept.get(name, {}), published_before.get(name, {}))
        if name not in published_now or not _covers(published_now[name], consumed):
            to_keep[name] = consumed
    return to_keep


def _covers(published: Counters, consumed: Counters) -> bool:
    """Whether `published` has every counter of `consumed`, with at least the same amount."""
    return larger_counters(consumed, published) == published


def _index(state: ClusterState) -> DeviceIndex:
    return state.indexes.get(DeviceIndex)


def _published_counters(slices: Mapping[str, SliceSpec], names: Container[str]) -> dict[str, Counters]:
    """Return the counters of the named devices in the newest generation of a pool, even if that is incomplete."""
    consumption = {}
    for spec in newest_slices(slices):
        for device in spec.devices or ():
            if device.name in names:
                # A device with a malformed amount counts as not published.
                with suppress(ValueError):
                    consumption[device.name] = counters_of(device.consumes_counters or ())
    return consumption
