"""Searches the devices of one Node for an allocation of a Pod's claims.

The search is depth first. It takes the requests in order. For each request it tries the options (the entries of a
prioritized list, or else the request itself), and for each option the devices. If a later request cannot be satisfied,
the search puts the last device back and tries the next one. That is one backtracking *step*.

This is kube-scheduler's order, and the first solution wins. The search therefore picks the same devices and reaches the
same selector errors. It leaves out only branches that have neither a solution nor an error:

- A device is skipped if an interchangeable one has already failed. With eight equal GPUs, trying one is enough.
- A branch is skipped if `counting` proves that too few devices are left.

The search limits its steps instead of its time, so that every replica and every replay gets the same result.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from berth_server.kinds.pod.devices.amounts import Amount, qualified
from berth_server.kinds.pod.devices.claims import MAX_DEVICES, Class, Option, Requests
from berth_server.kinds.pod.devices.counting import Need, Stock
from berth_server.kinds.pod.devices.inventory import SKIPS_OPERATIONS, Counters, Device, DevicePool, PoolId
from berth_server.kinds.pod.devices.objects import DeviceConstraint
from berth_server.kinds.pod.devices.selectors import first_objection
from berth_server.kinds.pod.devices.uses import Share, Uses
from berth_server.objects.frozen import Frozen

_PLAIN_STEPS: Final = 8
"""`counting` is used only after this many steps. Most searches end sooner, and counting looks at every device."""
_LOOKS_PER_STEP: Final = 50
"""Counting looks at this many devices in about the time of one step."""
_SHORT: Final = "short of shared counters"


class CounterLedger:
    """What is left, during one search, of the counters that devices share, such as the memory of a partitioned GPU.

    The ledger subtracts the devices that were allocated before the search, and the search's own picks. It computes the
    balance of a pool when that is first needed.
    """

    def __init__(self, pools: Sequence[DevicePool], uses: Uses) -> None:
        self._pools = pools
        self._uses = uses
        self._left: dict[PoolId, Counters] = {}
        self._blocked: dict[PoolId, str] = {}
        """Why no further device of a pool can get counters."""
        self._picks: dict[Device, int] = {}
        """How often the search has picked each device."""

    def left(self, device: Device) -> Counters:
        """Return what is left of the counters of the device's pool."""
        pool_id = device.id[:2]  # a device's ID is (driver, pool, name)
        if pool_id not in self._left:
            self._add_up(next(pool for pool in self._pools if pool.id == pool_id))
        return self._left[pool_id]

    def obstacle(self, device: Device) -> str:
        """Return why the counters do not suffice for the device, or ""."""
        if self._is_charged(device):
            return ""
        left = self.left(device)
        if any(left[counter] < amount for counter, amount in device.counters.items()):
            return _SHORT
        pool_id = device.id[:2]
        return self._blocked.get(pool_id, "")

    def take(self, device: Device) -> None:
        """Subtract the counters of a device that the search has picked."""
        if not self._is_charged(device):
            _charge(self.left(device), device.counters, times=1)
        self._picks[device] = self._picks.get(device, 0) + 1

    def put_back(self, device: Device) -> None:
        """Undo `take`."""
        self._picks[device] -= 1
        if not self._is_charged(device):
            _charge(self.left(device), device.counters, times=-1)

    def _is_charged(self, device: Device) -> bool:
        """Whether the device's counters are subtracted already.

        A shareable device consumes them once for all shares.
        """
        return device.id in self._uses or bool(self._picks.get(device))

    def _add_up(self, pool: DevicePool) -> None:
        """Compute what the pool's allocated devices leave of its counters, and whether the pool is blocked."""
        left = self._left[pool.id] = dict(pool.counters)
        for device in sorted(self._uses.in_pool(pool.id)):
            consumed = pool.consumption.get(device)
            if consumed is None or not consumed.keys() <= left.keys():
                # The driver has removed this device or its counters, and Berth does not remember what the device
                # consumes. So the device may overlap with any other.
                _, _, name = device
                self._blocked[pool.id] = f"in a pool that no longer has the counters of its allocated {name}"
            else:
                _charge(left, consumed, times=1)
        # A counter is overcommitted. As in kube-scheduler, that also blocks the devices that use other counters.
        if min(left.values()) < 0:
            self._blocked[pool.id] = _SHORT


def _charge(left: Counters, consumed: Counters, times: int) -> None:
    """Subtract `consumed` from `left` if `times` is 1, or give it back if `times` is -1."""
    for counter, amount in consumed.items():
        left[counter] -= times * amount


@dataclass(frozen=True, slots=True, eq=False)
class Site:
    """The devices that a Node can reach, in search order. Nodes that reach the same devices share a Site."""

    pools: tuple[DevicePool, ...]
    devices: tuple[Device, ...]
    skips_operations: bool = False
    """Whether the kubelet supports devices with `skipNodeOperations`. False if the Site has no such device."""


class Pick(Frozen):
    """One device that the search chose."""

    claim: int
    """The claim's index among the claims of the search."""
    option: Option
    device: Device
    share: Share | None
    """What the pick consumes of a shareable device. None for an exclusive device, and for admin access."""


class AllocationError(Exception):
    """A request or selector of the claim at index `claim` has an error.

    As in kube-scheduler, this rejects all Nodes.
    """

    def __init__(self, claim: int, message: str) -> None:
        super().__init__(message)
        self.claim = claim


class UnusablePoolError(AllocationError):
    """A request for all devices met an incomplete or invalid pool. This fails only the Node."""


class SearchLimitError(Exception):
    """The search used all of its backtracking steps."""


class DeviceSearch:
    """One search on one Site. It may backtrack `steps` times, and spend as much again on counting.

    In the methods, `claim` is an index into `claims`, and `request` is an index into the requests of all claims. `uses`
    has the allocations from before the search, and is only read. The search's own choices are a stack of picks.
    """

    def __init__(
        self, claims: Sequence[Requests], classes: Mapping[str, Class], site: Site, uses: Uses, steps: int
    ) -> None:
        self._claims = claims
        self._classes = classes
        self._site = site
        self._uses = uses
        self._requests = [(index, options) for index, claim in enumerate(claims) for options in claim.options]
        """For each request of each claim: the claim's index, and the request's options."""
        self._all: dict[Option, list[Device]] = {}
        """The devices of each option with `allocationMode: All`."""
        self._traits: dict[Device, Hashable] = {}
        """The cache of `_traits_of`."""
        self._counters = CounterLedger(site.pools, uses)
        self._picks: list[Pick] = []
        self._picked: dict[Device, list[Pick]] = {}
        """The entries of `_picks`, by device."""
        self._backtracks = 0
        self._looks = 0
        """How many devices have been examined for `counting`."""
        self.steps = steps

    @property
    def spent(self) -> int:
        """The work so far, in steps."""
        return self._backtracks + self._looks // _LOOKS_PER_STEP

    def run(self) -> list[Pick] | None:
        """Return the chosen devices, or None if there is no solution. Raises AllocationError or SearchLimitError."""
        for index, claim in enumerate(self._claims):
            total = 0
            for options in claim.options:
                # An option's `count` is 0 if it asks for all matching devices. The smallest option decides.
                # A list, not a generator: every option for all devices needs its entry in `_all`.
                total += min([option.count or len(self._every_match(index, option)) for option in options])
                if total > MAX_DEVICES:
                    name, _, _ = options[0].name.partition("/")  # from `request/subrequest`
                    problem = f"it needs {total} devices in all, and the limit of a claim is {MAX_DEVICES}"
                    raise AllocationError(index, f"request {name}: {problem}")
        try:
            return self._picks if self._satisfy(request=0) else None
        except RecursionError:
            # Each device is a level of recursion, and a Pod may have any number of claims.
            raise SearchLimitError from None

    def selects(self, option: Option, device: Device) -> bool | str:
        """Return whether the selectors of the class and the request accept a device, or the message of an error."""
        of_class = self._classes[option.device_class].selectors
        # The result is True or False, or else the index and the error of a selector that fails.
        objection = first_objection(of_class + option.selectors, device.properties)
        if isinstance(objection, bool):
            return objection
        number, error = objection
        return f"{option.selector_title(number, len(of_class))} on device {device.title}: {error}"

    def obstacle(self, option: Option, device: Device) -> str:
        """Return why a device that the selectors accept cannot serve the option now, or "" if it can."""
        if device.unsupported:
            return "with fields that are not GA"
        if device.skipped_operations and not self._site.skips_operations:
            return f"in need of the Node feature {SKIPS_OPERATIONS}"
        # A device keeps its shares when its driver makes it exclusive.
        is_in_use = self._is_taken(device) or (device.id in self._uses and not device.properties.shareable)
        if is_in_use and not option.admin:
            return "in use"
        if device.taints and not all(map(option.tolerates, device.taints)):
            return "tainted"
        if (option.capacity or device.capacity) and self._share(option, device, self._shares(device)) is None:
            return "short of capacity"
        # Admin access consumes no counters.
        return self._counters.obstacle(device) if device.counters and not option.admin else ""

    # --- the search -----------------------------------------------------------------------------------------------

    def _satisfy(self, request: int) -> bool:
        """Find devices for this request and all later ones. On failure, return False and leave the picks unchanged."""
        if request == len(self._requests):
            return True
        claim, options = self._requests[request]
        allowed = MAX_DEVICES - sum(pick.claim == claim for pick in self._picks)
        for option in options:
            if not 0 < self._count(option) <= allowed:
                continue  # a later entry of a prioritized list may still do
            is_solved = self._pick_some(request, option) if option.count else self._pick_all(request, option)
            if is_solved:
                return True
        return False

    def _pick_some(self, request: int, option: Option, picked: int = 0, start: int = 0) -> bool:
        """Pick the remaining devices of an option with a count, and then satisfy the later requests.

        The option has `picked` devices so far. Only the devices from position `start` on are tried, because picking a
        and then b is the same as picking b and then a.
        """
        if picked == option.count:
            return self._satisfy(request + 1)
        claim, _ = self._requests[request]
        devices = self._site.devices
        failed_traits: set[Hashable] = set()
        for position in range(start, len(devices)):
            device = devices[position]
            # Check this before the selectors: kube-scheduler does not see a selector's error on a device that is taken.
            if not option.admin and self._is_taken(device):
                continue
            if self._is_in_claim(claim, device):
                continue
            # A device that is interchangeable with one that has failed here would fail too.
            if failed_traits and self._traits_of(device) in failed_traits:
                continue
            if not self._matches(claim, option, device) or not self._can_take(claim, option, device):
                continue
            if self._is_ruled_out(request, option, option.count - picked, position):
                return False
            self._take(claim, option, device)
            if self._pick_some(request, option, picked + 1, position + 1):
                return True
            self._put_back(1)
            failed_traits.add(self._traits_of(device))
        return False

    def _pick_all(self, request: int, option: Option) -> bool:
        """Pick every matching device for an option with `allocationMode: All`, and then satisfy the later requests."""
        claim, _ = self._requests[request]
        before = len(self._picks)
        for device in self._all[option]:
            if self._is_in_claim(claim, device) or self.obstacle(option, device):
                break
            if not self._meets_constraints(claim, option, device):
                problem = f"it asks for all devices, but device {device.title} breaks a constraint"
                raise AllocationError(claim, f"request {option.name}: {problem}")
            self._take(claim, option, device)
        else:  # the option has got all its devices
            if self._satisfy(request + 1):
                return True
        self._put_back(len(self._picks) - before)
        return False

    def _take(self, claim: int, option: Option, device: Device) -> None:
        is_shared = device.properties.shareable and not option.admin
        pick = Pick(claim, option, device, self._share(option, device, others=()) if is_shared else None)
        self._picks.append(pick)
        self._picked.setdefault(device, []).append(pick)
        if device.counters and not option.admin:
            self._counters.take(device)

    def _put_back(self, count: int) -> None:
        """Undo the last `count` picks, as one backtracking step. Raises SearchLimitError if no step is left."""
        self._backtracks += 1
        if self._backtracks > self.steps:
            raise SearchLimitError
        for _ in range(count):
            pick = self._picks.pop()
            self._picked[pick.device].pop()
            if pick.device.counters and not pick.option.admin:
                self._counters.put_back(pick.device)

    # --- what a request can get -----------------------------------------------------------------------------------

    def _count(self, option: Option) -> int:
        return option.count or len(self._all[option])

    def _every_match(self, claim: int, option: Option) -> list[Device]:
        """Find and remember the devices that an option with `allocationMode: All` asks for, whether free or not."""
        for pool in self._site.pools:
            # Nobody knows what "all" means until every pool is complete, whatever its driver is.
            if pool.problem:
                problem = f"asks for all devices, but resource pool {'/'.join(pool.id)} is {pool.problem}"
                raise UnusablePoolError(claim, f"request {option.name}: {problem}")
        self._all[option] = [
            device
            for device in self._site.devices
            if self._matches(claim, option, device) and self._share(option, device, others=()) is not None
        ]
        return self._all[option]

    def _matches(self, claim: int, option: Option, device: Device) -> bool:
        """Like `selects`, but raise AllocationError if a selector fails."""
        verdict = self.selects(option, device)
        if isinstance(verdict, str):
            raise AllocationError(claim, verdict)
        return verdict

    def _can_take(self, claim: int, option: Option, device: Device) -> bool:
        return self._meets_constraints(claim, option, device) and not self.obstacle(option, device)

    def _is_taken(self, device: Device) -> bool:
        """Whether a device is allocated exclusively, before or during this search.

        As in kube-scheduler, a pick with admin access also takes the device for the rest of this search.
        """
        if None in self._uses.get(device.id, ()):  # an exclusive allocation is listed as None, in place of a share
            return True
        return bool(self._picked.get(device)) and not device.properties.shareable

    def _is_in_claim(self, claim: int, device: Device) -> bool:
        """Whether the claim has this exclusive device already. Not even admin access gets it a second time."""
        picks = self._picked.get(device)
        return bool(picks) and not device.properties.shareable and any(pick.claim == claim for pick in picks or ())

    def _shares(self, device: Device) -> list[Share]:
        """Return the shares of a device that earlier allocations and this search's picks have."""
        shares = (*self._uses.get(device.id, ()), *(pick.share for pick in self._picked.get(device, ())))
        return [share for share in shares if share is not None]

    def _share(self, option: Option, device: Device, others: Sequence[Share]) -> Share | None:
        """Return what the option would consume of each capacity, or None if that does not fit beside the `others`."""
        driver, _, _ = device.id
        wanted = {qualified(name, driver): amount for name, amount in option.capacity}
        if any(name not in device.capacity or device.capacity[name].total < least for name, least in wanted.items()):
            return None
        if not device.properties.shareable or option.admin:
            return {}  # nothing is consumed: the requested capacity only rules out devices that are too small
        share: dict[str, Amount] = {}
        # A share consumes some of every capacity, also of those that the request does not name.
        for name, capacity in device.capacity.items():
            # The device's policy rounds the amount up. None means that the policy allows no amount that large.
            amount = capacity.share(wanted.get(name))
            if amount is None or amount + sum(other.get(name, 0) for other in others) > capacity.total:
                return None
            share[name] = amount
        return share

    def _constraints(self, claim: int, option: Option) -> Iterator[DeviceConstraint]:
        constraints = self._claims[claim].spec.constraints or ()
        return (constraint for constraint in constraints if constraint.attribute and option.is_in(constraint.requests))

    def _meets_constraints(self, claim: int, option: Option, device: Device) -> bool:
        """Whether the device, with the claim's earlier picks, satisfies `matchAttribute` and `distinctAttribute`.

        An attribute is treated as a set of values. To match, all devices must have one value in common. To be distinct,
        no two may have a value in common. A device without the attribute satisfies neither constraint.
        """
        for constraint in self._constraints(claim, option):
            values = device.properties.values(constraint.attribute)
            others = [
                pick.device.properties.values(constraint.attribute)
                for pick in self._picks
                if pick.claim == claim and pick.option.is_in(constraint.requests)
            ]
            is_met = values.intersection(*others) if constraint.match_attribute else all(map(values.isdisjoint, others))
            if not values or not is_met:
                return False
        return True

    # --- branches to leave out ------------------------------------------------------------------------------------

    def _traits_of(self, device: Device) -> Hashable:
        """Return a value that is equal for devices that this search cannot tell apart."""
        if device.properties.shareable or self._picked.get(device):
            return device  # equal to no other device, because what is left of it changes during the search
        if device not in self._traits:
            options = [option for _, options in self._requests for option in options]
            constraints = [constraint for claim in self._claims for constraint in claim.spec.constraints or ()]
            verdicts = [self.selects(option, device) for option in options]
            # The text of an error names its device, so it would tell equal devices apart.
            selected = tuple(verdict if isinstance(verdict, bool) else None for verdict in verdicts)
            too_small = tuple(self._share(option, device, others=()) is None for option in options)
            attributes = tuple(device.properties.values(constraint.attribute) for constraint in constraints)
            pool_id = device.id[:2]
            counters = (pool_id, *device.counters.items()) if device.counters else None
            others = (device.taints, device.unsupported, device.skipped_operations, device.id in self._uses)
            self._traits[device] = (selected, too_small, attributes, counters, others)
        return self._traits[device]

    def _is_ruled_out(self, request: int, option: Option, count: int, start: int) -> bool:
        """Whether counting proves that this branch has no solution. False if it cannot tell, or is not worth its cost.

        The option needs `count` more devices from position `start` on, and the later requests need theirs. A pick never
        makes another device available, so what is too few now stays too few.
        """
        if self._backtracks < _PLAIN_STEPS:
            return False  # the search is still short
        if self._looks > self.steps * _LOOKS_PER_STEP:
            return False  # counting has used up its own steps
        if not self._is_countable:
            return False
        current_claim, _ = self._requests[request]
        current = self._need(current_claim, option, count, self._site.devices[start:])
        # Admin access consumes nothing, so it competes with no other request.
        needs = [] if option.admin else [current]
        for claim, options in self._requests[request + 1 :]:
            wanted = [self._need(claim, later, self._count(later), self._site.devices) for later in options]
            possible = [need for need in wanted if 0 < need.count <= len(need.devices)]
            if not possible:
                return True
            # Only a request with a single option can have admin access.
            if not options[0].admin:
                needs.append(Need.of_any(possible))
        return len(current.devices) < count or Stock(self._capacity_left, self._counters.left).lacks(needs)

    @cached_property
    def _is_countable(self) -> bool:
        """Whether branches may be skipped by counting, which requires that the search can meet no error.

        kube-scheduler reports an error even from a branch without a solution, so such a branch must be searched.
        """
        # The devices that have no exclusive allocation.
        free = [device for device in self._site.devices if None not in self._uses.get(device.id, ())]
        for claim, options in self._requests:
            for option in options:
                # A request for all devices is an error if one of them breaks a constraint.
                if not option.count and any(self._constraints(claim, option)):
                    return False
                reachable = self._site.devices if option.admin else free
                if any(isinstance(self.selects(option, device), str) for device in reachable):
                    return False
        return True

    def _need(self, claim: int, option: Option, count: int, devices: Iterable[Device]) -> Need:
        """Describe an option for `counting`: it needs `count` of those `devices` that it can take now."""
        shares: dict[Device, Share] = {}
        for device in devices:
            self._looks += 1
            if self.selects(option, device) is True and self._can_take(claim, option, device):
                shares[device] = self._share(option, device, others=()) or {}
        distinct = (constraint for constraint in self._constraints(claim, option) if not constraint.match_attribute)
        return Need(count, shares, frozenset((claim, constraint.attribute) for constraint in distinct))

    def _capacity_left(self, device: Device) -> Share:
        shares = self._shares(device)
        used = {name: sum(share.get(name, 0) for share in shares) for name in device.capacity}
        return {name: capacity.total - used[name] for name, capacity in device.capacity.items()}
