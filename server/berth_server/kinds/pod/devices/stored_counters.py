"""The form in which the state stores the counters that `kept_counters` remembers: a related object for each pool."""

from collections.abc import Mapping
from fractions import Fraction
from typing import Final

import msgspec

from berth_server.kinds.pod.devices.inventory import Counters, DevicePoolId
from berth_server.kinds.pod.devices.objects import Fields
from berth_server.kinds.pod.devices.stored import related_without_resource
from berth_server.objects.related import Related

KEPT_COUNTERS: Final = "KeptDeviceCounters"
"""The kind under which the state stores a StoredCounters. It is Berth's own: the API server has no such kind."""


class StoredCounters(Fields, frozen=True):
    """What the allocated devices of one pool consume, if its slices no longer say so.

    For example, a driver removes an allocated partition of a GPU from its slices. Berth keeps the partition's counters,
    such as its memory, because the partitions that overlap it would otherwise look free.
    """

    pool: DevicePoolId
    devices: dict[str, list[tuple[str, str, str]]]
    """What each device consumes, by its name: (counter set, counter, exact amount as text)."""


def kept_object(device_pool: DevicePoolId, kept: Mapping[str, Counters]) -> Related:
    """Return the related object that stores what the allocated devices of a pool consume. `kept` is by device name."""
    devices: dict[str, list[tuple[str, str, str]]] = {}
    for device_name, counters in kept.items():
        devices[device_name] = []
        for (counter_set, counter), amount in sorted(counters.items()):
            devices[device_name].append((counter_set, counter, str(amount)))
    return related_without_resource(KEPT_COUNTERS, "/".join(device_pool), StoredCounters(device_pool, devices))


def kept_of(related: Related) -> tuple[DevicePoolId, dict[str, Counters]]:
    """Reverse `kept_object`."""
    stored = msgspec.json.decode(related.value.json, type=StoredCounters)
    kept: dict[str, Counters] = {}
    for device_name, entries in stored.devices.items():
        kept[device_name] = {(counter_set, counter): Fraction(amount) for counter_set, counter, amount in entries}
    return stored.pool, kept
