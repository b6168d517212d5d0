"""Proves by counting that requests cannot all get their devices, so that the search need not try every combination.

For example, two requests for 5 GPUs each cannot be satisfied by 8 GPUs, whichever 5 the first request takes.
`pruning` describes each open request as a `Need`, and asks `Stock.lacks`.

The counts are optimistic: they may miss that there is no solution, but they never rule out one that exists.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from itertools import accumulate
from typing import Any, NamedTuple

from berth_server.kinds.pod.devices.amounts import Amount
from berth_server.kinds.pod.devices.inventory import Device
from berth_server.objects.frozen import Frozen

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
        """Whether the needs certainly cannot be satisfied together."""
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
