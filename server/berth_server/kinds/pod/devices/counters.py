"""Tracks what is left of the counters that the devices of a pool share, such as the memory of a partitioned GPU."""

from collections.abc import Sequence
from typing import Final

from berth_server.kinds.pod.devices.inventory import Counters, Device, DevicePool, PoolId
from berth_server.kinds.pod.devices.uses import Uses

_SHORT: Final = "short of shared counters"


class CounterLedger:
    """The counters of some pools during one search. A pool is added up when it is first needed."""

    def __init__(self, pools: Sequence[DevicePool], uses: Uses) -> None:
        self._pools, self._uses = pools, uses
        self._left: dict[PoolId, Counters] = {}
        self._blocked: dict[PoolId, str] = {}
        """Why no further device of a pool can get counters."""
        self._picks: dict[Device, int] = {}

    def left(self, device: Device) -> Counters:
        """Return what is left of the counters of the device's pool."""
        name = device.id[:2]
        if name not in self._left:
            self._add_up(next(pool for pool in self._pools if pool.id == name))
        return self._left[name]

    def obstacle(self, device: Device) -> str:
        """Return why the counters do not suffice for the device, or ""."""
        if self._is_charged(device):
            return ""
        left = self.left(device)
        if any(left[counter] < amount for counter, amount in device.counters.items()):
            return _SHORT
        return self._blocked.get(device.id[:2], "")

    def take(self, device: Device) -> None:
        """Charge a pick."""
        if not self._is_charged(device):
            _charge(self.left(device), device.counters, 1)
        self._picks[device] = self._picks.get(device, 0) + 1

    def put_back(self, device: Device) -> None:
        """Undo `take`."""
        self._picks[device] -= 1
        if not self._is_charged(device):
            _charge(self.left(device), device.counters, -1)

    def _is_charged(self, device: Device) -> bool:
        """A shareable device consumes its counters once, however many shares it has."""
        return device.id in self._uses or bool(self._picks.get(device))

    def _add_up(self, pool: DevicePool) -> None:
        left = self._left[pool.id] = dict(pool.counters)
        for device in sorted(self._uses.in_pool(pool.id)):
            consumed = pool.consumption.get(device)
            if consumed is None or not consumed.keys() <= left.keys():
                # Not even `kept_counters` knows what this device consumes, so it may overlap with any other.
                self._blocked[pool.id] = f"in a pool that no longer has the counters of its allocated {device[2]}"
            else:
                _charge(left, consumed, 1)
        if min(left.values()) < 0:
            self._blocked[pool.id] = _SHORT  # as in kube-scheduler, also for the devices that use other counters


def _charge(left: Counters, consumed: Counters, times: int) -> None:
    for counter, amount in consumed.items():
        left[counter] -= times * amount
