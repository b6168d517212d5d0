"""Tracks what is left, during one search for devices, of the counters that the devices of a pool share.

For example, each partition of a GPU consumes some of a counter for the GPU's memory. Once the whole GPU is allocated,
that counter is used up, and no partition of the GPU can be allocated.

In two cases the ledger blocks a whole pool from giving counters to any further device: a counter is overcommitted
already, or Berth does not know what an allocated device consumes.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from berth_server.kinds.pod.devices.inventory import Counters, Device, DevicePool, DevicePoolId
from berth_server.kinds.pod.devices.uses import Uses

_SHORT_OF_COUNTERS: Final = "short of shared counters"


class _PoolAccount(NamedTuple):
    """The counters of one device pool during a search."""

    balance: Counters
    """What is left of each counter. `take` and `put_back` change it in place."""
    why_blocked: str
    """Why none of the pool's devices can get counters, or empty. The search's own picks do not change this."""


class CounterLedger:
    """The counters of each pool, minus what allocated devices and the search's own picks consume.

    A device is charged once, even if it is shared by several claims. A pool's balance is computed on first use.
    """

    def __init__(self, device_pools: Sequence[DevicePool], uses: Uses) -> None:
        """`uses` has the devices that were allocated before the search."""
        self._device_pools = device_pools
        self._uses = uses
        self._accounts: dict[DevicePoolId, _PoolAccount] = {}
        self._times_picked: dict[Device, int] = {}

    def balance(self, device: Device) -> Counters:
        """Return what is left of the counters of the device's pool."""
        return self._account_of(device.pool_id).balance

    def obstacle(self, device: Device) -> str:
        """Return why the counters do not suffice for the device, or "" if they do."""
        if self._is_charged(device):
            return ""
        account = self._account_of(device.pool_id)
        for counter, amount in device.counters.items():
            if account.balance[counter] < amount:
                return _SHORT_OF_COUNTERS
        return account.why_blocked

    def take(self, device: Device) -> None:
        """Subtract the counters of a device that the search has picked."""
        if not self._is_charged(device):
            _subtract(self.balance(device), device.counters)
        self._times_picked[device] = self._times_picked.get(device, 0) + 1

    def put_back(self, device: Device) -> None:
        """Undo `take`."""
        self._times_picked[device] -= 1
        if not self._is_charged(device):
            _add(self.balance(device), device.counters)

    def _is_charged(self, device: Device) -> bool:
        return device.id in self._uses or self._times_picked.get(device, 0) > 0

    def _account_of(self, pool_id: DevicePoolId) -> _PoolAccount:
        if pool_id not in self._accounts:
            device_pool = next(device_pool for device_pool in self._device_pools if device_pool.id == pool_id)
            self._accounts[pool_id] = _open_account(device_pool, self._uses)
        return self._accounts[pool_id]


def _open_account(device_pool: DevicePool, uses: Uses) -> _PoolAccount:
    """Subtract the pool's allocated devices from its counters, and find out whether the pool is blocked."""
    balance = dict(device_pool.counters)
    why_blocked = ""
    for device_id in sorted(uses.in_pool(device_pool.id)):
        consumed = device_pool.consumption.get(device_id)
        if consumed is not None and consumed.keys() <= balance.keys():
            _subtract(balance, consumed)
        else:
            # The driver has removed this device or its counters, and Berth does not remember what the device
            # consumes. So the device may overlap with any other.
            _, _, name = device_id
            why_blocked = f"in a pool that no longer has the counters of its allocated {name}"

    # As in kube-scheduler, an overcommitted counter also blocks the devices that use other counters.
    if min(balance.values()) < 0:
        why_blocked = _SHORT_OF_COUNTERS
    return _PoolAccount(balance, why_blocked)


def _subtract(balance: Counters, consumed: Counters) -> None:
    for counter, amount in consumed.items():
        balance[counter] -= amount


def _add(balance: Counters, consumed: Counters) -> None:
    for counter, amount in consumed.items():
        balance[counter] += amount
