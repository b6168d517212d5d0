"""Finds the branches of a search for devices that need not be tried, because they have no solution and no error.

Without this, the search in `allocator` would try every combination of devices before it gave up. Two shortcuts help:

- Devices with equal *traits* are interchangeable. With eight equal GPUs, if one has failed, the others would fail too.
- Counting may prove that too few devices are left for the remaining requests.

`claim` is a claim's index within the search.

An *option* is one way to satisfy a request: the request itself, or an entry of its `firstAvailable`. A *pick* is a
device that the search has chosen, and the `site` has all devices that the Node can reach.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from functools import cached_property
from itertools import accumulate
from typing import Any, NamedTuple

from berth_server.kinds.pod.devices.amounts import Amount
from berth_server.kinds.pod.devices.claims import Class, Option, Requests
from berth_server.kinds.pod.devices.inventory import Device, Site
from berth_server.kinds.pod.devices.picks import PickStack
from berth_server.kinds.pod.devices.selectors import selector_verdict, share_of
from berth_server.kinds.pod.devices.usage import Share, Uses
from berth_server.objects.frozen import Frozen


class SearchRequest(Frozen):
    """One request of one of the claims of a search."""

    claim: int
    options: tuple[Option, ...]


class BranchPruner:
    """The shortcuts of one search."""

    def __init__(
        self,
        claims: Sequence[Requests],
        classes: Mapping[str, Class],
        site: Site,
        uses: Uses,
        stack: PickStack,
        all_matches: Mapping[Option, Sequence[Device]],
    ) -> None:
        """The pruner only reads its arguments.

        `uses` has the allocations from before the search, and `stack` the search's current picks. `all_matches` has the
        devices of each option with `allocationMode: All`. The search fills `stack` and `all_matches` as it goes.
        """
        self._claims = claims
        self._classes = classes
        self._site = site
        self._uses = uses
        self._stack = stack
        self._all_matches = all_matches
        self._traits: dict[Device, Hashable] = {}
        self.devices_examined = 0
        """The work that counting has done so far."""

    # --- interchangeable devices ----------------------------------------------------------------------------------

    def traits_of(self, device: Device) -> Hashable:
        """Return a value that is equal for devices that this search cannot tell apart."""
        if device.properties.shareable or self._stack.is_picked(device):
            return device  # equal to no other device, because what is left of it changes during the search
        if device not in self._traits:
            self._traits[device] = self._compute_traits(device)
        return self._traits[device]

    def _compute_traits(self, device: Device) -> Hashable:
        traits: list[Hashable] = [device.taints, device.unsupported, device.skipped_operations, device.id in self._uses]
        for claim in self._claims:
            constraints = claim.spec.constraints or ()
            traits += [self._suitability(option, device) for option in claim.every_option()]
            traits += [device.properties.values(constraint.attribute) for constraint in constraints]
        if device.counters:
            traits.append((device.pool_id, *device.counters.items()))
        return tuple(traits)

    def _suitability(self, option: Option, device: Device) -> Hashable:
        """Return what the option's selectors say about the device, and whether the device is too small."""
        verdict = selector_verdict(option, device, self._classes)
        is_too_small = share_of(option, device) is None
        if isinstance(verdict, str):
            # The text of an error names its device, so it would tell equal devices apart.
            return "error", is_too_small
        return verdict, is_too_small

    # --- counting -------------------------------------------------------------------------------------------------

    def lacks_devices(
        self, claim: int, option: Option, count: int, devices: Sequence[Device], later_requests: Sequence[SearchRequest]
    ) -> bool:
        """Whether counting proves that the current branch has no solution. False if counting cannot tell.

        The option needs `count` more of `devices`, and then the later requests need theirs. A pick never makes another
        device available, so what is too few now stays too few. The work is added to `devices_examined`.
        """
        if self._may_meet_error:
            # kube-scheduler reports an error even from a branch without a solution, so every branch must be searched.
            return False

        current_need = self._need_of(claim, option, count, devices)
        # Admin access consumes nothing, so it competes with no other request.
        competing_needs = [] if option.admin else [current_need]
        for request in later_requests:
            possible_needs = self._possible_needs(request)
            if not possible_needs:
                return True
            is_admin = request.options[0].admin  # only a request with a single option can have admin access
            if not is_admin:
                competing_needs.append(Need.of_any(possible_needs))

        if len(current_need.devices) < count:
            return True
        stock = Stock(capacity_left=self._stack.capacity_left, counters_left=self._stack.counters.balance)
        return stock.lacks(competing_needs)

    def _possible_needs(self, request: SearchRequest) -> "list[Need]":
        """Return the needs of those of a request's options that have enough devices when taken alone."""
        needs = []
        for option in request.options:
            count = len(self._all_matches[option]) if option.wants_all else option.count
            need = self._need_of(request.claim, option, count, self._site.devices)
            if 0 < count <= len(need.devices):
                needs.append(need)
        return needs

    def _need_of(self, claim: int, option: Option, count: int, devices: Iterable[Device]) -> "Need":
        """Describe an option for counting: it needs `count` of those `devices` that it can take now."""
        shares: dict[Device, Share] = {}
        for device in devices:
            self.devices_examined += 1
            is_selected = selector_verdict(option, device, self._classes) is True
            if is_selected and self._stack.can_take(claim, option, device):
                shares[device] = share_of(option, device) or {}

        distinct = frozenset(
            DistinctAttribute(claim, constraint.attribute)
            for constraint in self._stack.constraints_of(claim, option)
            if not constraint.match_attribute
        )
        return Need(count, shares, distinct)

    @cached_property
    def _may_meet_error(self) -> bool:
        """Whether any branch of the search can run into an error in a request or a selector."""
        # An exclusive allocation is listed as None, in place of a share.
        free_devices = [device for device in self._site.devices if None not in self._uses.get(device.id, ())]
        for claim, requests in enumerate(self._claims):
            for option in requests.every_option():
                # A request for all devices is an error if one of them breaks a constraint.
                if option.wants_all and any(self._stack.constraints_of(claim, option)):
                    return True
                devices = self._site.devices if option.admin else free_devices
                if self._has_selector_error(option, devices):
                    return True
        return False

    def _has_selector_error(self, option: Option, devices: Iterable[Device]) -> bool:
        verdicts = (selector_verdict(option, device, self._classes) for device in devices)
        return any(isinstance(verdict, str) for verdict in verdicts)


# --- counting the devices that are left ---------------------------------------------------------------------------

Amounts = Mapping[Any, Amount]
"""Amounts by the name of a capacity or of a counter."""


class DistinctAttribute(NamedTuple):
    """A `distinctAttribute` constraint: the devices to which it applies must all differ in the attribute."""

    claim: int
    """The claim's index among the claims of the search."""
    attribute: str


class Need(Frozen):
    """The least that one request still needs."""

    count: int
    devices: Mapping[Device, Amounts]
    """The devices that the request could get now, each with the share that the request would consume."""
    distinct: frozenset[DistinctAttribute]
    """The constraints that apply to the request."""

    @staticmethod
    def of_any(options: Sequence["Need"]) -> "Need":
        """Return the need of a prioritized list: a need that is satisfied whenever any of its options is."""
        if len(options) == 1:
            return options[0]

        # Be optimistic: any option's device will do, it consumes no share, and only common constraints apply.
        smallest_count = min(option.count for option in options)
        devices: dict[Device, Amounts] = {}
        for option in options:
            for device in option.devices:
                devices[device] = {}
        common_constraints = frozenset.intersection(*(option.distinct for option in options))
        return Need(smallest_count, devices, common_constraints)


class Stock(Frozen):
    """What is left on a Node, at one point of the search."""

    capacity_left: Callable[[Device], Amounts]
    """Returns what is left of each capacity of a shareable device."""
    counters_left: Callable[[Device], Amounts]
    """Returns what is left of the counters that the devices of this device's pool share."""

    def lacks(self, needs: Sequence[Need]) -> bool:
        """Whether the needs certainly cannot be satisfied together.

        For example, two requests for 5 GPUs each cannot be satisfied by 8 GPUs, whichever 5 the first request takes.
        Each `Need` describes one of the requests that are still open.

        The counts are optimistic: they may miss that there is no solution, but they never rule out one that exists.
        """
        if any(len(need.devices) < need.count for need in needs):
            return True
        if any(self._is_oversubscribed(devices, needs) for devices in _device_sets_to_check(needs)):
            return True
        return _lacks_distinct_values(needs)

    def _is_oversubscribed(self, devices: frozenset[Device], needs: Sequence[Need]) -> bool:
        """Whether the needs that can use only these devices ask for more than the devices can give."""
        competing_needs = [need for need in needs if need.devices.keys() <= devices]
        picks_needed = sum(need.count for need in competing_needs)
        return picks_needed > self._most_picks(devices, competing_needs)

    def _most_picks(self, devices: Collection[Device], needs: Sequence[Need]) -> int:
        """Return an upper bound on how many picks the needs can make from these devices."""
        picks = 0
        partitions = []
        for device in devices:
            if device.properties.shareable:
                picks += self._most_shares(device, needs)
            elif device.counters:
                partitions.append(device)
            else:
                picks += 1
        return picks + self._most_partitions(partitions)

    def _most_shares(self, device: Device, needs: Sequence[Need]) -> int:
        # A request gets a device only once, however much of it is left.
        shares = [need.devices[device] for need in needs if device in need.devices]
        return _most_fitting(shares, self.capacity_left(device))

    def _most_partitions(self, partitions: Iterable[Device]) -> int:
        """Count the devices that consume counters. Those that draw on the same counter set limit each other."""
        by_counter_set: defaultdict[Hashable, list[Device]] = defaultdict(list)
        for device in partitions:
            first_counter_set, _ = next(iter(device.counters))  # a key is (counter set, counter)
            by_counter_set[device.pool_id, first_counter_set].append(device)

        picks = 0
        for devices in by_counter_set.values():
            counters_left = self.counters_left(devices[0])  # all these devices are in one pool
            picks += _most_fitting([device.counters for device in devices], counters_left)
        return picks


def _device_sets_to_check(needs: Sequence[Need]) -> set[frozenset[Device]]:
    """Return the devices of each need, and those of all needs together. Trying every subset would cost too much."""
    device_sets = {frozenset(need.devices) for need in needs}
    all_devices: frozenset[Device] = frozenset().union(*device_sets)
    return {*device_sets, all_devices}


def _most_fitting(uses: Sequence[Amounts], left: Amounts) -> int:
    """Return an upper bound on how many of the uses fit into `left` together.

    For each amount the smallest uses are taken first, and the scarcest amount decides. For example, of uses of 10, 20
    and 40 GiB, at most two fit into 40 GiB.
    """
    most = len(uses)
    names = {name for use in uses for name in use}
    for name in names:
        smallest_first = sorted(use.get(name, 0) for use in uses)
        fitting = sum(1 for total in accumulate(smallest_first) if total <= left[name])
        most = min(most, fitting)
    return most


def _lacks_distinct_values(needs: Sequence[Need]) -> bool:
    """Whether an attribute has fewer different values than there are devices that must differ in it."""
    constraints = {constraint for need in needs for constraint in need.distinct}
    for constraint in constraints:
        constrained_needs = [need for need in needs if constraint in need.distinct]
        devices_needed = sum(need.count for need in constrained_needs)
        if _count_values(constrained_needs, constraint.attribute) < devices_needed:
            return True
    return False


def _count_values(needs: Sequence[Need], attribute: str) -> int:
    """Count the different values of an attribute on the devices that the needs could get."""
    values: set[Hashable] = set()
    for need in needs:
        for device in need.devices:
            values |= device.properties.values(attribute)
    return len(values)
