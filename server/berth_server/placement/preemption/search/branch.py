"""The partial solution on which a group's search is working: the members that are placed so far, and their victims.

The search goes depth first. It adds one member with its victims, explores what can follow, and takes the member back.
"""

from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.budgets import BudgetAllowances, EvictionsByBudget
from berth_server.placement.preemption.search.capacity import FreeCapacity
from berth_server.placement.preemption.search.cost import NO_PRIORITY, Cost, rank_whole_groups
from berth_server.placement.preemption.search.covers import Cover

if TYPE_CHECKING:
    from berth_server.placement.preemption.search.victim_unit import Unit

HOPELESS: Final = Cost(violations=2**62, priority=0, items=0)
"""The lower bound of a branch that has no solution. It is above every real cost."""


class _Addition(NamedTuple):
    """One call of `SearchBranch.add`, with the branch's totals from before that call."""

    item: Item
    row: int
    cover: Cover
    violations: int
    evicted_items: int
    charged: EvictionsByBudget


class SearchBranch:
    """A partial solution. Its totals and the pool's `FreeCapacity` always match `placed` and `victims`."""

    def __init__(self, capacity: FreeCapacity, budgets: BudgetAllowances, max_priority: int) -> None:
        """`max_priority` is the highest priority that a victim may have. The costs count any victim at it."""
        self._capacity = capacity
        self._budgets = budgets
        self._max_priority = max_priority
        self._additions: list[_Addition] = []

        self.placed: list[Placed] = []
        self.victims: dict[Unit, None] = {}
        """An ordered set."""
        self.evicted_items = 0
        self.violations = 0
        """The evictions beyond a budget."""
        self._charged: EvictionsByBudget = {}

    def add(self, item: Item, row: int, cover: Cover) -> None:
        """Place a member on a row, and evict the units of `cover` for it."""
        self._additions.append(_Addition(item, row, cover, self.violations, self.evicted_items, self._charged))
        if any(unit.budgets for unit in cover):
            self._charged = dict(self._charged)  # `undo` needs the old counts
        for unit in cover:
            self.violations += self._budgets.charge(unit, self._charged)
            self.evicted_items += len(unit.items)
            self.victims[unit] = None
        self.placed.append(Placed(item, self._capacity.columns.uids[row]))
        self._capacity.place(item, row, cover)

    def undo(self) -> None:
        """Take back the last `add`."""
        last = self._additions.pop()
        self.violations = last.violations
        self.evicted_items = last.evicted_items
        self._charged = last.charged
        for unit in last.cover:
            del self.victims[unit]
        self.placed.pop()
        self._capacity.unplace(last.item, last.row, last.cover)

    def lower_bound(self, further_items: float) -> Cost:
        """Return the least cost of a solution that must evict at least `further_items` more. Infinity is HOPELESS."""
        if further_items == inf:
            return HOPELESS
        return self._cost(self.violations, int(further_items))

    def cost_with(self, cover: Cover) -> Cost:
        """Return the cost so far, plus that of the victims for one more member."""
        violations = self.violations
        units_with_budgets = [unit for unit in cover if unit.budgets]
        if units_with_budgets:
            charged = dict(self._charged)
            for unit in units_with_budgets:
                violations += self._budgets.charge(unit, charged)
        return self._cost(violations, further_items=sum(len(unit.items) for unit in cover))

    def cover_sort_key(self, cover: Cover) -> tuple[Cost, object]:
        """Order the covers of a row by cost, and then single items before whole groups.

        `Harm` would prefer single items too, but a large gang has no work left to correct each member's choice in ties.
        """
        return self.cost_with(cover), rank_whole_groups(cover, self._max_priority)

    def _cost(self, violations: int, further_items: int) -> Cost:
        items = self.evicted_items + further_items
        priority = self._max_priority if items else NO_PRIORITY
        return Cost(violations, priority, items)
