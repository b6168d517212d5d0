"""Counts evictions against PodDisruptionBudgets.

An eviction beyond what a budget allows is a violation. For example, a budget allows one eviction and covers three
victims. The first victim uses the allowance up, and the other two are violations.
"""

from collections.abc import Container, Iterable, Mapping
from dataclasses import replace

from berth_server.objects.budget import BUDGET, Budget
from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey
from berth_server.placement.preemption.search.victim_unit import Unit
from berth_server.state.cluster import ClusterState

EvictionsByBudget = dict[RelatedKey, int]


class BudgetAllowances:
    """What the budgets allow during one search. The budgets of a namespace are read once, on first use."""

    def __init__(
        self, state: ClusterState, recent_evictions: Mapping[tuple[str, int], int], reserved_uids: Container[str]
    ) -> None:
        """`recent_evictions` has those that a budget's status does not show yet, by the budget's UID and version.

        `reserved_uids` are the items that callers have reserved.
        """
        self._state = state
        self._recent_evictions = recent_evictions
        self._reserved_uids = reserved_uids
        self._by_namespace: dict[tuple[str, str], list[Related]] = {}
        self.by_key: dict[RelatedKey, Related] = {}
        """The budgets that have been read so far, as they were then."""
        self.allowed: EvictionsByBudget = {}
        """The evictions that each of those budgets allows."""

    def covering(self, item: Item) -> tuple[RelatedKey, ...]:
        """Return the budgets against which the eviction of an item counts."""
        as_counted = item
        if not item.assigned and item.uid in self._reserved_uids:
            as_counted = replace(item, phase="Running", unready=False)  # a caller's reserved item counts as if it ran
        return tuple(budget.key for budget in self._in_namespace_of(item) if budget.value.covers(as_counted))

    def will_cover_once_ready(self, item: Item) -> bool:
        """Whether a budget selects an item that has not started or is not ready."""
        if not item.unready and item.phase != "Pending":
            return False
        return any(budget.value.selector.matches(item.labels) for budget in self._in_namespace_of(item))

    def count_violations(self, units: Iterable[Unit]) -> int:
        """Count the violations if all of `units` are evicted."""
        charged: EvictionsByBudget = {}
        return sum(self.charge(unit, charged) for unit in units if unit.budgets)

    def violations_by_unit(self, units: Iterable[Unit]) -> dict[Unit, int]:
        """Return each unit's violations, if all of `units` are evicted in this order."""
        charged: EvictionsByBudget = {}
        return {unit: self.charge(unit, charged) for unit in units}

    def charge(self, unit: Unit, charged: EvictionsByBudget) -> int:
        """Add a unit's evictions to `charged`. Return how many of them are violations."""
        violations = 0
        for budgets_of_item in unit.budgets:
            is_violation = False
            for key in budgets_of_item:
                charged[key] = charged.get(key, 0) + 1
                if charged[key] > self.allowed[key]:
                    is_violation = True
            if is_violation:
                violations += 1
        return violations

    def find_spent(self, kind: str) -> dict[RelatedKey, Budget]:
        """Return the budgets that allow no further eviction, in the namespaces that have placed items of a kind."""
        state = self._state
        spent = {}
        for placed_kind, namespace in state.occupancy.targets:
            if placed_kind != kind:
                continue
            for key in state.references.keys_to(kind, BUDGET, namespace):
                budget = state.related[key]
                if self._allowed_by(budget) == 0:
                    spent[key] = budget.value
        return spent

    def _in_namespace_of(self, item: Item) -> list[Related]:
        budgets = self._by_namespace.get((item.kind, item.namespace))
        if budgets is not None:
            return budgets
        keys = sorted(self._state.references.keys_to(item.kind, BUDGET, item.namespace))
        budgets = [self._state.related[key] for key in keys]
        self._by_namespace[item.kind, item.namespace] = budgets
        for budget in budgets:
            self.by_key[budget.key] = budget
            self.allowed[budget.key] = self._allowed_by(budget)
        return budgets

    def _allowed_by(self, budget: Related) -> int:
        allowed_by_status: int = budget.value.allowed
        not_shown_yet = self._recent_evictions.get((budget.uid, budget.version), 0)
        return max(allowed_by_status - not_shown_yet, 0)
