"""Proves by counting that requests cannot all get their devices, so that the search need not try every combination.

For example, two requests for 5 GPUs each cannot be satisfied by 8 GPUs, whichever 5 the first request takes.
`allocator` describes each open request as a `Need`, and asks `Stock.lacks`.

The counts are optimistic: they may miss that there is no solution, but they never rule out one that exists.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from itertools import accumulate
from typing import Any

from berth_server.kinds.pod.devices.amounts import Amount
from berth_server.kinds.pod.devices.inventory import Device
from berth_server.objects.frozen import Frozen

Amounts = Mapping[Any, Amount]
"""Amounts by the name of a capacity or of a counter."""


class Need(Frozen):
    """The least that one request still needs."""

    count: int
    devices: Mapping[Device, Amounts]
    """The devices that the request could get now, each with the share that the request would consume."""
    distinct: frozenset[tuple[int, str]]
    """The claim's index and the attribute of each `distinctAttribute` constraint that applies to the request."""

    @staticmethod
    def of_any(options: Sequence["Need"]) -> "Need":
        """Return the need of a prioritized list: a need that is satisfied whenever any of its options is."""
        if len(options) == 1:
            return options[0]
        # Be optimistic: any option's device will do, it consumes no share, and only common constraints apply.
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
        all_devices = frozenset[Device]().union(*contested)
        for devices in {*contested, all_devices}:
            rivals = [need for need in needs if need.devices.keys() <= devices]
            if sum(need.count for need in rivals) > self._most_picks(devices, rivals):
                return True
        constraints = frozenset[tuple[int, str]]().union(*(need.distinct for need in needs))
        return any(_lacks_values(needs, constraint) for constraint in constraints)

    def _most_picks(self, devices: Collection[Device], rivals: Sequence[Need]) -> int:
        """Return an upper bound on how many picks the competing needs `rivals` can make from these devices."""
        picks = 0
        partitions: defaultdict[Hashable, list[Device]] = defaultdict(list)
        for device in devices:
            if device.properties.shareable:
                # A request gets a device only once, however much of it is left.
                shares = [need.devices[device] for need in rivals if device in need.devices]
                picks += _most_fitting(shares, self.capacity(device))
            elif device.counters:
                # Partitions that draw on the same counter set limit each other, so they are counted together below.
                counter_set, _ = next(iter(device.counters))  # a key is (counter set, counter)
                pool_id = device.id[:2]
                partitions[pool_id, counter_set].append(device)
            else:
                picks += 1
        for parts in partitions.values():
            # All these partitions are in one pool, so any of them gives the pool's counters.
            picks += _most_fitting([part.counters for part in parts], self.counters(parts[0]))
        return picks


def _most_fitting(uses: Sequence[Amounts], left: Amounts) -> int:
    """Return an upper bound on how many of the uses fit into `left` together.

    For each amount the smallest uses are taken first, and the scarcest amount decides. For example, of uses of 10, 20
    and 40 GiB, at most two fit into 40 GiB.
    """
    most = len(uses)
    for name in {name for use in uses for name in use}:
        totals = accumulate(sorted(use.get(name, 0) for use in uses))
        most = min(most, sum(total <= left[name] for total in totals))
    return most


def _lacks_values(needs: Sequence[Need], constraint: tuple[int, str]) -> bool:
    """Whether an attribute has fewer different values than there are devices that must differ in it."""
    _, name = constraint
    constrained = [need for need in needs if constraint in need.distinct]
    values = {value for need in constrained for device in need.devices for value in device.properties.values(name)}
    return len(values) < sum(need.count for need in constrained)
