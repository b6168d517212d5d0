"""Searches the devices of one Node for an allocation of a Pod's claims.

The search is depth first, in kube-scheduler's order, and the first solution wins. It therefore picks the same devices
and reaches the same selector errors. Unlike kube-scheduler, it skips a device that is interchangeable with one that has
already failed, and it limits the number of backtracking steps instead of the time.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from berth_server.kinds.pod.devices.amounts import Amount, qualified
from berth_server.kinds.pod.devices.claims import MAX_DEVICES, Class, Option, Requests
from berth_server.kinds.pod.devices.inventory import Counters, Device, DeviceId, DevicePool, PoolId
from berth_server.kinds.pod.devices.selectors import first_objection

Share = Mapping[str, Amount]
"""The consumed amount of each capacity of a shareable device, by full name."""
Uses = Mapping[DeviceId, Sequence[Share | None]]
"""The allocations of each device that has any. None is an exclusive allocation."""


@dataclass(frozen=True, slots=True, eq=False)
class Site:
    """The devices that a Node can reach, in search order. Nodes that reach the same devices share a Site."""

    pools: tuple[DevicePool, ...]
    devices: tuple[Device, ...]


@dataclass(frozen=True, slots=True)
class Pick:
    """One device that the search chose."""

    claim: int
    option: Option
    device: Device
    share: Share | None


class AllocationError(Exception):
    """The claim at index `claim` is at fault. kube-scheduler then fails the Pod on all Nodes."""

    def __init__(self, claim: int, message: str) -> None:
        super().__init__(message)
        self.claim = claim


class UnusablePoolError(AllocationError):
    """A request for all devices met an incomplete or invalid pool. This fails only the Node."""


class SearchLimitError(Exception):
    """The search used all of its backtracking steps."""


class DeviceSearch:
    """One search on one Site. `steps` is the number of backtracking steps that are left."""

    def __init__(
        self, claims: Sequence[Requests], classes: Mapping[str, Class], site: Site, uses: Uses, steps: int
    ) -> None:
        self._claims, self._classes, self._site, self._uses = claims, classes, site, uses
        self._requests = [(index, options) for index, claim in enumerate(claims) for options in claim.options]
        self._all: dict[Option, list[Device]] = {}
        self._traits: dict[Device, Hashable] = {}
        self._counters: dict[PoolId, Counters] = {}
        """What the earlier allocations leave of each pool's counters."""
        self._picks: list[Pick] = []
        self._picked: dict[Device, list[Pick]] = {}
        self.steps = steps

    def run(self) -> list[Pick] | None:
        """Return the chosen devices, or None if there is no solution. Raises AllocationError or SearchLimitError."""
        for index, claim in enumerate(self._claims):
            total = 0
            for options in claim.options:
                total += min([each.count or len(self._every_match(index, each)) for each in options])
                if total > MAX_DEVICES:
                    name = options[0].name.partition("/")[0]
                    problem = f"it needs {total} devices in all, and the limit of a claim is {MAX_DEVICES}"
                    raise AllocationError(index, f"request {name}: {problem}")
        try:
            return self._picks if self._satisfy(0) else None
        except RecursionError:
            raise SearchLimitError from None

    def selects(self, option: Option, device: Device) -> bool | str:
        """Return whether the selectors of the class and the request accept a device, or the first error."""
        own = self._classes[option.device_class].selectors
        objection = first_objection(own + option.selectors, device.properties)
        if isinstance(objection, bool):
            return objection
        number, error = objection
        return f"{option.selector_title(number, len(own))} on device {device.title}: {error}"

    def obstacle(self, option: Option, device: Device) -> str:
        """Return why a device that the selectors accept cannot serve the option now, or "" if it can."""
        if device.unsupported:
            return "with fields that are not GA"
        if not option.admin and (
            self._is_taken(device) or (device.id in self._uses and not device.properties.shareable)
        ):
            return "in use"
        if device.taints and not all(map(option.tolerates, device.taints)):
            return "tainted"
        if (option.capacity or device.capacity) and self._share(option, device, self._shares(device)) is None:
            return "short of capacity"
        if device.counters and not option.admin and not self._has_counters(device):
            return "short of shared counters"
        return ""

    def _satisfy(self, position: int) -> bool:
        """Find devices for the request at `position` and for all later requests."""
        if position == len(self._requests):
            return True
        claim, options = self._requests[position]
        rest = partial(self._satisfy, position + 1)
        room = MAX_DEVICES - sum(pick.claim == claim for pick in self._picks)
        for option in options:
            if 0 < (option.count or len(self._all[option])) <= room and (
                self._some(claim, option, option.count, 0, rest) if option.count else self._every(claim, option, rest)
            ):
                return True
        return False

    def _some(self, claim: int, option: Option, count: int, start: int, rest: Callable[[], bool]) -> bool:
        if not count:
            return rest()
        devices = self._site.devices
        failed: set[Hashable] = set()
        for position in range(start, len(devices)):
            device = devices[position]
            if (not option.admin and self._is_taken(device)) or self._is_in_claim(claim, device):
                continue
            if failed and self._traits_of(device) in failed:
                continue
            if not self._matches(claim, option, device) or not self._meets_constraints(claim, option, device):
                continue
            if not self.obstacle(option, device):
                self._take(claim, option, device)
                if self._some(claim, option, count - 1, position + 1, rest):
                    return True
                self._put_back(1)
                failed.add(self._traits_of(device))
        return False

    def _every(self, claim: int, option: Option, rest: Callable[[], bool]) -> bool:
        before = len(self._picks)
        for device in self._all[option]:
            if self._is_in_claim(claim, device) or self.obstacle(option, device):
                break
            if not self._meets_constraints(claim, option, device):
                problem = f"it asks for all devices, but device {device.title} breaks a constraint"
                raise AllocationError(claim, f"request {option.name}: {problem}")
            self._take(claim, option, device)
        else:
            if rest():
                return True
        self._put_back(len(self._picks) - before)
        return False

    def _every_match(self, claim: int, option: Option) -> list[Device]:
        for pool in self._site.pools:
            if pool.problem:
                problem = f"asks for all devices, but resource pool {'/'.join(pool.id)} is {pool.problem}"
                raise UnusablePoolError(claim, f"request {option.name}: {problem}")
        found = self._all[option] = [
            device
            for device in self._site.devices
            if self._matches(claim, option, device) and self._share(option, device, ()) is not None
        ]
        return found

    def _matches(self, claim: int, option: Option, device: Device) -> bool:
        found = self.selects(option, device)
        if isinstance(found, str):
            raise AllocationError(claim, found)
        return found

    def _take(self, claim: int, option: Option, device: Device) -> None:
        shared = device.properties.shareable and not option.admin
        pick = Pick(claim, option, device, self._share(option, device, ()) if shared else None)
        self._picks.append(pick)
        self._picked.setdefault(device, []).append(pick)

    def _put_back(self, count: int) -> None:
        self.steps -= 1
        if self.steps < 0:
            raise SearchLimitError
        for _ in range(count):
            self._picked[self._picks.pop().device].pop()

    def _is_taken(self, device: Device) -> bool:
        """Whether a device is allocated exclusively. As in kube-scheduler, admin access counts within one search."""
        return None in self._uses.get(device.id, ()) or (
            bool(self._picked.get(device)) and not device.properties.shareable
        )

    def _is_in_claim(self, claim: int, device: Device) -> bool:
        picks = self._picked.get(device)
        return bool(picks) and not device.properties.shareable and any(each.claim == claim for each in picks or ())

    def _shares(self, device: Device) -> list[Share]:
        every = (*self._uses.get(device.id, ()), *(each.share for each in self._picked.get(device, ())))
        return [each for each in every if each is not None]

    def _share(self, option: Option, device: Device, others: Sequence[Share]) -> Share | None:
        """Return what the option would consume of each capacity, or None if that does not fit beside `others`."""
        wanted = {qualified(name, device.id[0]): amount for name, amount in option.capacity}
        if any(name not in device.capacity or device.capacity[name].total < each for name, each in wanted.items()):
            return None
        share: dict[str, Amount] = {}
        for name, capacity in device.capacity.items() if device.properties.shareable and not option.admin else ():
            amount = capacity.share(wanted.get(name))
            if amount is None or amount + sum(each.get(name, 0) for each in others) > capacity.total:
                return None
            share[name] = amount
        return share

    def _has_counters(self, device: Device) -> bool:
        """Whether the pool's counters suffice for the device. A shareable device consumes them only once."""
        if self._shares(device):
            return True
        pool = device.id[:2]
        if pool not in self._counters:
            whole = next(each for each in self._site.pools if each.id == pool)
            self._counters[pool] = _left(whole.counters, (each for each in whole.devices() if each.id in self._uses))
        picked = {pick.device for pick in self._picks if not pick.option.admin and pick.device.id[:2] == pool}
        left = _left(self._counters[pool], (each for each in picked | {device} if each.id not in self._uses))
        return min(left.values()) >= 0

    def _meets_constraints(self, claim: int, option: Option, device: Device) -> bool:
        for constraint in self._claims[claim].spec.constraints or ():
            name = constraint.match_attribute or constraint.distinct_attribute
            if name is None or not option.is_in(constraint.requests):
                continue
            value = device.properties.attribute(name)
            if value is None or any(
                (pick.device.properties.attribute(name) == value) != bool(constraint.match_attribute)
                for pick in self._picks
                if pick.claim == claim and pick.option.is_in(constraint.requests)
            ):
                return False
        return True

    def _traits_of(self, device: Device) -> Hashable:
        """Return a value that is equal for devices that this search cannot tell apart."""
        if device.properties.shareable or self._picked.get(device):
            return device
        found = self._traits.get(device)
        if found is None:
            options = [option for _, each in self._requests for option in each]
            constraints = [each for claim in self._claims for each in claim.spec.constraints or ()]
            verdicts = [self.selects(option, device) for option in options]
            found = self._traits[device] = (
                tuple(each if isinstance(each, bool) else None for each in verdicts),
                tuple(self._share(option, device, ()) is None for option in options),
                tuple(
                    device.properties.attribute(each.match_attribute or each.distinct_attribute or "")
                    for each in constraints
                ),
                (device.id[:2], *device.counters.items()) if device.counters else None,
                (device.taints, device.unsupported, device.id in self._uses),
            )
        return found


def _left(counters: Counters, devices: Iterable[Device]) -> Counters:
    """Return the counters less what the devices consume."""
    left = dict(counters)
    for device in devices:
        for name, amount in device.counters.items():
            left[name] -= amount
    return left
