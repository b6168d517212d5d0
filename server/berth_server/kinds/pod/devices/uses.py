"""The allocations of each device, as the search reads them."""

from collections.abc import Collection, Mapping

from berth_server.kinds.pod.devices.amounts import Amount
from berth_server.kinds.pod.devices.inventory import DeviceId, PoolId

Share = Mapping[str, Amount]
"""The consumed amount of each capacity of a shareable device, by full name."""


class Uses(dict[DeviceId, list[Share | None]]):
    """The allocations of each device that has any. None is an exclusive allocation. Only `begin` and `end` write."""

    def __init__(self) -> None:
        self._by_pool: dict[PoolId, set[DeviceId]] = {}

    def begin(self, device: DeviceId, share: Share | None) -> None:
        """Count an allocation."""
        self.setdefault(device, []).append(share)
        self._by_pool.setdefault(device[:2], set()).add(device)

    def end(self, device: DeviceId, share: Share | None) -> None:
        """Undo `begin`."""
        self[device].remove(share)
        if not self[device]:
            del self[device]
            self._by_pool[device[:2]].remove(device)
            if not self._by_pool[device[:2]]:
                del self._by_pool[device[:2]]

    def in_pool(self, pool: PoolId) -> Collection[DeviceId]:
        """Return the allocated devices of a pool, whether or not its driver still publishes them."""
        return self._by_pool.get(pool, ())
