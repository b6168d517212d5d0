"""Proves by counting that requests cannot all get their devices, so that the search need not try every combination.

Each bound is an upper one: it may miss that there is no solution, but it never rules out one that exists.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from itertools import accumulate
from typing import Any

from berth_server.kinds.pod.devices.amounts import Amount
from berth_server.kinds.pod.devices.inventory import Device
from berth_server.objects.frozen import Frozen

Amounts = Mapping[Any, Amount]


class Need(Frozen):
    """The least that one request still needs."""

    count: int
    devices: Mapping[Device, Amounts]
    """The devices that it could get now, each with the share that it would consume."""
    distinct: frozenset[tuple[int, str]]
    """The claim and the attribute of each `distinctAttribute` constraint that applies to it."""

    @staticmethod
    def of_any(options: Sequence["Need"]) -> "Need":
        """Return a need that every one of the options satisfies."""
        if len(options) == 1:
            return options[0]
        devices: dict[Device, Amounts] = {device: {} for option in options for device in option.devices}
        distinct = frozenset.intersection(*(option.distinct for option in options))
        return Need(min(option.count for option in options), devices, distinct)


class Stock(Frozen):
    """What is left on a Node, at one point of the search."""

    capacity: Callable[[Device], Amounts]
    """Returns what is left of each capacity of a shareable device."""
    counters: Callable[[Device], Amounts]
    """Returns what is left of the counters of a device's pool."""

    def lacks(self, needs: Sequence[Need]) -> bool:
        """Whether the needs certainly cannot be satisfied together."""
        if any(len(need.devices) < need.count for need in needs):
            return True
        # Requests compete if the devices of one are among those of another. Trying every subset would cost too much.
        contested = {frozenset(need.devices) for need in needs}
        for devices in {*contested, frozenset[Device]().union(*contested)}:
            rivals = [need for need in needs if need.devices.keys() <= devices]
            if sum(need.count for need in rivals) > self._most_picks(devices, rivals):
                return True
        constraints = frozenset[tuple[int, str]]().union(*(need.distinct for need in needs))
        return any(_lacks_values(needs, constraint) for constraint in constraints)

    def _most_picks(self, devices: Collection[Device], rivals: Sequence[Need]) -> int:
        picks = 0
        partitions: defaultdict[Hashable, list[Device]] = defaultdict(list)
        for device in devices:
            if device.properties.shareable:
                # A request gets a device only once, however much of it is left.
                shares = [need.devices[device] for need in rivals if device in need.devices]
                picks += _most_fitting(shares, self.capacity(device))
            elif device.counters:
                counter_set, _ = next(iter(device.counters))
                partitions[device.id[:2], counter_set].append(device)
            else:
                picks += 1
        for parts in partitions.values():
            picks += _most_fitting([part.counters for part in parts], self.counters(parts[0]))
        return picks


def _most_fitting(uses: Sequence[Amounts], left: Amounts) -> int:
    """Return how many of the uses fit together at best: for the scarcest amount, with the smallest uses first."""
    most = len(uses)
    for name in {name for use in uses for name in use}:
        totals = accumulate(sorted(use.get(name, 0) for use in uses))
        most = min(most, sum(total <= left[name] for total in totals))
    return most


def _lacks_values(needs: Sequence[Need], constraint: tuple[int, str]) -> bool:
    """Whether an attribute has fewer different values than there are devices that must differ in it."""
    _, name = constraint
    bound = [need for need in needs if constraint in need.distinct]
    values = {value for need in bound for device in need.devices for value in device.properties.values(name)}
    return len(values) < sum(need.count for need in bound)
