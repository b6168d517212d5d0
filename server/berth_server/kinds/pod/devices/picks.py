"""Tracks what the picks of a search for devices leave for its next pick.

The search in `allocator` picks devices one by one, and puts the last one back at a dead end. Each pick limits the later
ones: it occupies its device, uses up shared counters, and counts for the constraints of its claim.

Throughout, `claim` is the index of a claim among the claims of the search.

An *option* is one way to satisfy a request: the request itself, or an entry of its `firstAvailable`. A *share* is what
one allocation consumes of a device that several claims may use.
"""

from collections.abc import Hashable, Iterator, Sequence
from typing import Final, NamedTuple

from berth_server.kinds.pod.devices.claims import Option, Requests
from berth_server.kinds.pod.devices.inventory import SKIPS_OPERATIONS, Counters, Device, DevicePool, DevicePoolId, Site
from berth_server.kinds.pod.devices.objects import DeviceConstraint
from berth_server.kinds.pod.devices.selectors import share_of
from berth_server.kinds.pod.devices.usage import Share, Uses
from berth_server.objects.frozen import Frozen


class Pick(Frozen):
    """One device that the search chose."""

    claim: int
    """The claim's index among the claims of the search."""
    option: Option
    device: Device
    share: Share | None
    """What the pick consumes of a shareable device. None for an exclusive device, and for admin access."""


class PickStack:
    """The picks of one search. `push` and `pop` keep the picks by device and the counters in step with `picks`."""

    def __init__(self, claims: Sequence[Requests], site: Site, uses: Uses) -> None:
        """`site` has the devices of the Node. `uses` has the allocations from before the search, and is only read."""
        self._claims = claims
        self._site = site
        self._uses = uses
        self.picks: list[Pick] = []
        self._picks_by_device: dict[Device, list[Pick]] = {}
        self.counters = CounterLedger(site.device_pools, uses)

    def push(self, claim: int, option: Option, device: Device) -> None:
        """Pick a device for an option."""
        is_shared = device.properties.shareable and not option.admin
        share = share_of(option, device) if is_shared else None
        pick = Pick(claim, option, device, share)
        self.picks.append(pick)
        self._picks_by_device.setdefault(device, []).append(pick)
        if device.counters and not option.admin:
            self.counters.take(device)

    def pop(self) -> None:
        """Undo the last pick."""
        pick = self.picks.pop()
        self._picks_by_device[pick.device].pop()
        if pick.device.counters and not pick.option.admin:
            self.counters.put_back(pick.device)

    # --- what has been picked -------------------------------------------------------------------------------------

    def count_picks(self, claim: int) -> int:
        """Return how many picks the claim has."""
        return sum(1 for pick in self.picks if pick.claim == claim)

    def is_picked(self, device: Device) -> bool:
        """Whether this search has picked the device."""
        return bool(self._picks_by_device.get(device))

    def is_taken(self, device: Device) -> bool:
        """Whether a device is allocated exclusively, before or during this search.

        As in kube-scheduler, a pick with admin access also takes the device for the rest of this search.
        """
        if None in self._uses.get(device.id, ()):  # an exclusive allocation is listed as None, in place of a share
            return True
        return not device.properties.shareable and bool(self._picks_by_device.get(device))

    def is_in_claim(self, claim: int, device: Device) -> bool:
        """Whether the claim has this exclusive device already. Not even admin access gets it a second time."""
        picks = self._picks_by_device.get(device)
        if not picks or device.properties.shareable:
            return False
        return any(pick.claim == claim for pick in picks)

    def capacity_left(self, device: Device) -> Share:
        """Return what is left of each capacity of a shareable device."""
        shares = self._shares_in_use(device)
        left = {}
        for name, capacity in device.capacity.items():
            used = sum(share.get(name, 0) for share in shares)
            left[name] = capacity.total - used
        return left

    def _shares_in_use(self, device: Device) -> list[Share]:
        allocated = self._uses.get(device.id, [])
        picked = [pick.share for pick in self._picks_by_device.get(device, ())]
        return [share for share in (*allocated, *picked) if share is not None]

    # --- what can be picked next ----------------------------------------------------------------------------------

    def can_take(self, claim: int, option: Option, device: Device) -> bool:
        """Whether the option can get a device that its selectors accept."""
        return self.meets_constraints(claim, option, device) and not self.obstacle(option, device)

    def obstacle(self, option: Option, device: Device) -> str:
        """Return why a device that the selectors accept cannot serve the option now, or "" if it can."""
        if device.unsupported:
            return "with fields that are not GA"
        if device.skipped_operations and not self._site.skips_operations:
            return f"in need of the Node feature {SKIPS_OPERATIONS}"
        if not option.admin and self._is_in_use(device):
            return "in use"
        if device.taints and not all(option.tolerates(taint) for taint in device.taints):
            return "tainted"
        involves_capacity = option.capacity or device.capacity
        if involves_capacity and share_of(option, device, self._shares_in_use(device)) is None:
            return "short of capacity"
        if device.counters and not option.admin:  # admin access consumes no counters
            return self.counters.obstacle(device)
        return ""

    def _is_in_use(self, device: Device) -> bool:
        if self.is_taken(device):
            return True
        # A device keeps its shares when its driver makes it exclusive.
        return device.id in self._uses and not device.properties.shareable

    def meets_constraints(self, claim: int, option: Option, device: Device) -> bool:
        """Whether the device, with the claim's earlier picks, satisfies `matchAttribute` and `distinctAttribute`."""
        for constraint in self.constraints_of(claim, option):
            values = device.properties.values(constraint.attribute)
            picked_values = self._picked_values(claim, constraint)
            if not _satisfies(constraint, values, picked_values):
                return False
        return True

    def constraints_of(self, claim: int, option: Option) -> Iterator[DeviceConstraint]:
        """Yield the claim's constraints that apply to the option."""
        for constraint in self._claims[claim].spec.constraints or ():
            if constraint.attribute and option.is_in(constraint.requests):
                yield constraint

    def _picked_values(self, claim: int, constraint: DeviceConstraint) -> list[frozenset[Hashable]]:
        """Return the values of the constraint's attribute on each pick to which the constraint applies."""
        return [
            pick.device.properties.values(constraint.attribute)
            for pick in self.picks
            if pick.claim == claim and pick.option.is_in(constraint.requests)
        ]


def _satisfies(constraint: DeviceConstraint, values: frozenset[Hashable], others: list[frozenset[Hashable]]) -> bool:
    """Compare one device's attribute with that of the other devices. An attribute is treated as a set of values."""
    if not values:
        return False  # the device lacks the attribute
    if constraint.match_attribute:
        common_values = values.intersection(*others)
        return bool(common_values)
    return all(values.isdisjoint(other) for other in others)


# --- shared counters ----------------------------------------------------------------------------------------------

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

    For example, each partition of a GPU consumes some of a counter for the GPU's memory. Once the whole GPU is
    allocated, that counter is used up, and no partition of the GPU can be allocated.

    In two cases the ledger blocks a whole pool from giving counters to any further device: a counter is overcommitted
    already, or Berth does not know what an allocated device consumes.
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
