"""Chooses victims on one row (candidate) by arithmetic alone, for an item without a group.

For example, the row lacks 3 cpu, and the evictable Pods have 1, 2 and 3 cpu. Together they free 3 cpu too much, so the
two small Pods can be spared, and the large one is the victim.
"""

from collections.abc import Sequence
from operator import ge, sub

from berth_server.objects.item import Item
from berth_server.placement.preemption.search.budgets import BudgetAllowances
from berth_server.placement.preemption.search.capacity import FreeCapacity
from berth_server.placement.preemption.search.covers import Covers, worth_per_item
from berth_server.placement.preemption.search.victim_unit import Unit


class RowDeficit:
    """What one row lacks for one item, and the ways to free that."""

    def __init__(self, capacity: FreeCapacity, item: Item, row: int) -> None:
        self._capacity = capacity
        self._row = row
        self._deficit = capacity.deficit(item, row)

    def victims_after_sparing(self, units: Sequence[Unit]) -> list[Unit] | None:
        """Spare each unit, in order, that need not go. Return the others, or None if even all free too little."""
        freed_by_each = [self._freed_by(unit) for unit in units]
        slack = []  # for each resource, what all units together free beyond the deficit
        for lacking, *amounts in zip(self._deficit, *freed_by_each, strict=True):
            slack.append(sum(amounts) - lacking)
        if min(slack, default=0) < 0:
            return None

        victims = []
        for unit, freed in zip(units, freed_by_each, strict=True):
            can_stay = all(map(ge, slack, freed))
            if can_stay:
                slack = list(map(sub, slack, freed))
            else:
                victims.append(unit)
        return victims

    def order_for_sparing(self, units: Sequence[Unit], budgets: BudgetAllowances) -> list[Unit]:
        """Sort units so that those that would break a budget come first, and then the smallest."""

        def size(unit: Unit) -> tuple[float, bool]:
            # Among equals, those with a budget come first: a later preemptor may need what the budget allows.
            return worth_per_item(unit, self._freed_by(unit), self._deficit), not unit.budgets

        smallest_first = sorted(units, key=size)
        violations = budgets.violations_by_unit(reversed(smallest_first))  # the largest would be evicted first
        breaking = [unit for unit in smallest_first if violations[unit]]
        harmless = [unit for unit in smallest_first if not violations[unit]]
        return breaking + harmless

    def list_covers(self, units: Sequence[Unit], max_units: float) -> Covers:
        """Return the minimal sets of at most `max_units` that free enough. `units` has the most important first."""
        offers = [(unit, self._freed_by(unit)) for unit in reversed(units)]
        return Covers(self._deficit, offers, max_units)

    def _freed_by(self, unit: Unit) -> list[float]:
        return self._capacity.freed_by(unit)[self._row]
