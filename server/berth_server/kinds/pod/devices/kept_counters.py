"""Remembers the counters of an allocated device when its driver stops publishing them.

Counters are resources that devices share, such as the memory that the partitions of one GPU consume. An allocation
names its devices, but not what they consume. If a driver removes an allocated partition from its slices, or publishes
it with fewer counters, the partitions that overlap it would look free. The earlier consumption is then stored as a
related object for the pool, until the device is deallocated or is published as before.

This memory does not survive a restart. `allocator` then does not guess what a removed device consumes: it allocates no
further device with counters from that pool until the removed one is deallocated.
"""

from collections.abc import Container, Mapping
from contextlib import suppress

from berth_server.kinds.pod.devices.claims import claim_of
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import Counters, PoolId, counters_of, larger_counters, newest_slices
from berth_server.kinds.pod.devices.objects import SliceSpec
from berth_server.kinds.pod.devices.stored import ResourceClaim, ResourceSlice, kept_object, slice_of
from berth_server.kinds.pod.devices.usage import uses_of
from berth_server.objects.related import Related
from berth_server.state.cluster import ClusterState


def remember_counters(state: ClusterState, before: Related | None, after: Related | None) -> None:
    """Update the remembered counters after a related object was added, changed or removed.

    The state must already show the change. Only slices and claims matter.
    """
    changed = before or after
    if changed is not None and changed.kind == ResourceSlice.kind:
        # Adding a slice can remove devices too: it may start a new generation of the pool.
        spec = slice_of(changed)
        pool = spec.driver, spec.pool.name
        # Reconstruct the pool's slices as they were before the change.
        earlier = {name: other for name, other in _index(state).slices(pool).items() if name != changed.name}
        if before is not None:
            earlier[changed.name] = spec
        _update(state, pool, earlier)
    elif before is not None and before.kind == ResourceClaim.kind and _index(state).kept:
        # The claim may have been deallocated, and then its devices need not be remembered any longer.
        devices = (device for device, _ in uses_of(claim_of(before).allocation))
        for pool in sorted({(driver, pool_name) for driver, pool_name, _ in devices}):
            _update(state, pool, earlier_slices={})


def _update(state: ClusterState, pool: PoolId, earlier_slices: Mapping[str, SliceSpec]) -> None:
    """Store what the pool's allocated devices consumed, if that is more than the driver publishes now."""
    index = _index(state)
    stored = index.kept.get(pool, {})  # what is remembered so far, by device name
    had_counters = any(device.consumes_counters for spec in earlier_slices.values() for device in spec.devices or ())
    if not stored and not had_counters:
        return
    allocated = index.allocated(pool)
    earlier = _consumption(earlier_slices, allocated)
    published = _consumption(index.slices(pool), allocated)
    kept = {}
    for name in sorted(allocated & {*stored, *earlier}):
        counters = larger_counters(stored.get(name, {}), earlier.get(name, {}))
        # Remember a device that is no longer published, or that is published with less of some counter.
        if name not in published or larger_counters(counters, published[name]) != published[name]:
            kept[name] = counters
    related = kept_object(pool, kept)
    if not kept:
        state.remove_related(related.key)
    elif kept != stored:
        state.put_related(related)


def _index(state: ClusterState) -> DeviceIndex:
    return state.indexes.get(DeviceIndex)


def _consumption(slices: Mapping[str, SliceSpec], names: Container[str]) -> dict[str, Counters]:
    """Return the counters of the named devices in the newest generation of a pool, even if that is incomplete."""
    consumption = {}
    for spec in newest_slices(slices):
        for device in spec.devices or ():
            if device.name in names:
                # A device with a malformed amount counts as not published.
                with suppress(ValueError):
                    consumption[device.name] = counters_of(device.consumes_counters or ())
    return consumption
