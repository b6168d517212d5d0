"""The table of allocated devices. `usage` fills the table, and the search in `allocator` reads it."""

from collections.abc import Collection, Mapping

from berth_server.kinds.pod.devices.amounts import Amount
from berth_server.kinds.pod.devices.inventory import DeviceId, DevicePoolId

Share = Mapping[str, Amount]
"""What one allocation consumes of a shareable device (`allowMultipleAllocations`), by the capacity's full name."""


def pool_of_device(device: DeviceId) -> DevicePoolId:
    """Return the ID of the pool that a device belongs to."""
    driver, pool_name, _device_name = device
    return driver, pool_name


class Uses(dict[DeviceId, list[Share | None]]):
    """Maps each allocated device to its allocations: a Share for each shared one, and None for an exclusive one.

    A free device has no entry. Change the table only with `begin` and `end`, which also maintain the index by pool.
    """

    def __init__(self) -> None:
        self._by_pool: dict[DevicePoolId, set[DeviceId]] = {}

    def begin(self, device: DeviceId, share: Share | None) -> None:
        """Record one allocation of a device."""
        self.setdefault(device, []).append(share)
        device_pool = pool_of_device(device)
        self._by_pool.setdefault(device_pool, set()).add(device)

    def end(self, device: DeviceId, share: Share | None) -> None:
        """Remove one allocation that `begin` has recorded."""
        self[device].remove(share)
        if self[device]:
            return  # the device has other allocations

        del self[device]
        device_pool = pool_of_device(device)
        self._by_pool[device_pool].remove(device)
        if not self._by_pool[device_pool]:
            del self._by_pool[device_pool]

    def in_pool(self, device_pool: DevicePoolId) -> Collection[DeviceId]:
        """Return the allocated devices of a pool, whether or not its driver still publishes them."""
        return self._by_pool.get(device_pool, ())
