"""The free capacity of one pool during a search for victims, and lower bounds on the number of victims.

The bounds assume that every victim is as large as the largest item of its candidate. For example, members request 2 cpu
each, and a Node has 3 cpu free and four evictable Pods of 1 cpu. One member fits now, and at most three after
evictions. Each member beyond the first costs at least one victim. `Prospects` has these three numbers.

A *row* is one candidate, and arrays of amounts are indexed by [resource, row]. Amounts are float64, which is exact up
to 2^53; the real filters confirm every result.
"""

from collections.abc import Iterable, Sequence
from math import inf
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.profile import Profile
from berth_server.framework.standing import unkept
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.bounds import least_costs
from berth_server.placement.preemption.search.cost import NO_PRIORITY
from berth_server.placement.preemption.search.index import Floats, Occupants
from berth_server.placement.preemption.search.units import Unit
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

Levels = NDArray[np.int8]


def whole_items(bound: Floats) -> Floats:
    """Round a lower bound on items up. A rounding error must not add an item, or the search would prune the optimum."""
    return np.ceil(bound - 1e-9)


class Prospects(NamedTuple):
    """What each of some rows offers to members of one size. Each array has one entry for each row."""

    free: Floats
    """How many members fit now."""
    most: Floats
    """How many fit if every unit up to the current priority goes."""
    price: Floats
    """A lower bound on the evicted items for each member beyond `free`. Infinity if no further member fits."""

    def victims(self, members: int, starts: Rows) -> Floats:
        """Return a lower bound on the items evicted for that many `members` in each domain. Infinity means no fit.

        The rows are ordered by domain, and `starts` says where each domain begins.
        """
        # `reduceat` combines the rows of each domain. A domain in which all members fit now costs nothing.
        free = np.add.reduceat(self.free, starts)
        most = np.add.reduceat(self.most, starts)
        price = np.where(free < members, np.minimum.reduceat(self.price, starts), 0.0)
        return np.where(most < members, inf, whole_items(np.maximum(members - free, 1) * price))


class FreeCapacity:
    """The free capacity of each row as the search evicts units and places members."""

    def __init__(self, profile: Profile, view: View, occupants: Occupants, resources: Sequence[str]) -> None:
        self.columns = view.columns
        self._occupants = occupants
        self._resources = resources
        indexes = [view.columns.resources[resource] for resource in resources]
        # `unkept` is the free capacity, less what standing reservations keep from the preemptor.
        self.free: Floats = unkept(profile, view)[indexes].astype(np.float64)
        self._reach = self.free
        """What would be free if all admitted items went. `admit` sets it."""
        self._largest = self.free
        """The largest request among the admitted items of each row. `admit` sets it."""
        self.top_level = occupants.top_level()
        """The highest `Unit.level` in the pool. It is 0 if no group must be evicted whole."""
        self._admitted: int | Int64s = NO_PRIORITY
        self._in_groups: list[Floats] = []
        """For each `Unit.level` below the top, the part of `_reach` that only higher levels free. Filled on demand."""
        self._amounts: dict[int, list[float]] = {}
        """The cache of `amounts`, by the identity of an item's requests."""
        self._freed: dict[Unit, dict[int, list[float]]] = {}

    def admit(self, priority: int | Int64s, only: Iterable[Unit] | None = None) -> None:
        """Let the bounds assume that the items up to `priority` can go, or `only` these units.

        `priority` is one for all rows, or one for each.
        """
        self._admitted = priority
        self._in_groups = []
        sums, self._largest = self._occupants.up_to(priority, self._resources)
        if only is not None:
            sums[:] = 0
            for unit in only:
                for row, amounts in self.freed_by(unit).items():
                    sums[:, row] += amounts
        self._reach = self.free + sums

    def amounts(self, item: Item) -> list[float]:
        """Return an item's request of each of the search's resources."""
        amounts = self._amounts.get(id(item.requests))
        if amounts is None:
            requests = dict(item.requests)
            amounts = self._amounts[id(item.requests)] = [
                float(requests.get(resource, 0)) for resource in self._resources
            ]
        return amounts

    def freed_by(self, unit: Unit) -> dict[int, list[float]]:
        """Return what a unit frees on each of its rows."""
        freed = self._freed.get(unit)
        if freed is None:
            freed = self._freed[unit] = {}
            for item, home in zip(unit.items, unit.candidates, strict=True):
                if (row := self.columns.row_of_uid.get(home)) is not None:
                    own = self.amounts(item)
                    freed[row] = [a + b for a, b in zip(freed[row], own, strict=True)] if row in freed else own
        return freed

    def deficit(self, requests: Sequence[float], row: int) -> tuple[float, ...]:
        """Return how much of each resource a row lacks for a member."""
        free = self.free[:, row].tolist()
        return tuple(max(wanted - left, 0.0) if wanted else 0.0 for wanted, left in zip(requests, free, strict=True))

    def least_costs(self, requests: Floats, rows: Rows, levels: Sequence[int]) -> Int64s:
        """Return a lower bound on the Cost of one more member on each of `rows`. See `bounds.least_costs`."""
        deficits = np.where(requests[:, None] > 0, requests[:, None] - self.free[:, rows], 0.0)
        # Only the resources that some row lacks matter.
        short = np.flatnonzero((deficits > 0).any(axis=1))
        slots = self._occupants.slots(rows, [self._resources[index] for index in short.tolist()])
        return least_costs(slots, deficits[short], levels)

    def change(self, requests: Floats, row: int, victims: Iterable[Unit], sign: int) -> None:
        """Place a member on a row and evict units for it, or with `sign` -1 undo that.

        The victims leave `_reach` as it is, because it counts them as gone already.
        """
        self.free[:, row] -= sign * requests
        self._reach[:, row] -= sign * requests
        for unit in victims:
            for freed_row, amounts in self.freed_by(unit).items():
                self.free[:, freed_row] += np.multiply(amounts, sign)

    def least_levels(self, requests: Floats, rows: Rows, members: int = 1, starts: Rows | None = None) -> Levels:
        """Estimate the highest `Unit.level` that must be evicted for `members`: 0 if single items free enough.

        The result has an entry for each row, or for each domain if `starts` says where the domains begin in `rows`. It
        orders ties, of which the search compares only a few. So the search must come to a Node with lone Pods before a
        thousand Nodes that cost as much, but would each lose a whole gang.
        """
        levels = np.zeros(len(rows if starts is None else starts), np.int8)
        if not len(rows):
            return levels
        if not self._in_groups:
            below_top = range(self.top_level)
            self._in_groups = [
                self._occupants.above_level(level, self._admitted, self._resources) for level in below_top
            ]
        # For each level, check whether the members fit while all units above it stay. Each failure raises the result.
        for kept in self._in_groups:
            most = np.full(len(rows), float(members))
            for index in np.flatnonzero(requests).tolist():
                reach = np.maximum(self._reach[index] - kept[index], self.free[index])
                most = np.minimum(most, reach.take(rows) / requests[index])
            if starts is not None:
                most = np.add.reduceat(np.floor(np.maximum(most, 0.0)), starts)
            levels += most < members
        return levels

    def prospects(self, requests: Floats, rows: Rows, members: int) -> Prospects:
        """Evaluate rows for up to `members` members that each request at least `requests`."""
        fit = np.full(len(rows), float(members))
        most = fit
        wanted = [(index, amount) for index, amount in enumerate(requests.tolist()) if amount]
        free = {index: self.free[index].take(rows) for index, _ in wanted}
        for index, amount in wanted:
            fit = np.minimum(fit, free[index] / amount)
            most = np.minimum(most, self._reach[index].take(rows) / amount)
        fit = np.floor(np.maximum(fit, 0.0))
        most = np.floor(np.maximum(most, 0.0))
        price = np.zeros(len(rows))
        for index, amount in wanted:
            # No victim frees more than the row's largest item, so this many at least must go for one more member.
            short = np.minimum((fit + 1) * amount - free[index], amount)
            price = np.maximum(price, short / np.maximum(self._largest[index].take(rows), 1.0))
        return Prospects(fit, most, np.where(most > fit, price, inf))
