"""Records the devices that a search has picked so far, and tells which further devices the search can take.

The search in `allocator` picks devices one by one, and puts the last one back at a dead end. Each pick limits the later
ones: it occupies its device, uses up shared counters, and counts for the constraints of its claim.

Throughout, `claim` is the index of a claim among the claims of the search.
"""

from collections.abc import Hashable, Iterator, Sequence

from berth_server.kinds.pod.devices.claims import Option, Requests
from berth_server.kinds.pod.devices.counter_ledger import CounterLedger
from berth_server.kinds.pod.devices.inventory import SKIPS_OPERATIONS, Device, Site
from berth_server.kinds.pod.devices.matching import share_of
from berth_server.kinds.pod.devices.objects import DeviceConstraint
from berth_server.kinds.pod.devices.uses import Share, Uses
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
