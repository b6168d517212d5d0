"""Follows the PodDisruptionBudgets that allow no further eviction, for the index of a pool.

Such a budget is *spent*. Evicting an item that it covers is certain to be a violation. When a budget becomes spent or
recovers, only the candidates that run its items must be read again.
"""

from berth_server.objects.budget import Budget
from berth_server.objects.item import Item
from berth_server.objects.related import RelatedKey
from berth_server.placement.preemption.search.units import Units
from berth_server.state.selecting import BySelector


class SpentBudgets:
    """The spent budgets as of the last `update`."""

    def __init__(self) -> None:
        self._budgets: dict[RelatedKey, Budget] = {}
        self._by_namespace: dict[str, BySelector[RelatedKey]] = {}
        """The keys of `_budgets` again, to look them up by an item's labels. A budget's `target` is its namespace."""

    def protects(self, item: Item | None) -> bool:
        """Whether a spent budget covers an item."""
        if item is not None and item.namespace in self._by_namespace:
            possible_matches = self._by_namespace[item.namespace].near(item.labels)
            for key in possible_matches:
                if self._budgets[key].covers(item):
                    return True
        return False

    def update(self, units: Units, kind: str) -> set[str]:
        """Catch up with the state. Return the UIDs of the candidates with items whose protection may have changed."""
        before = self._budgets
        now = units.budgets.find_spent(kind)
        if before == now:
            return set()
        self._budgets = now

        # A budget that has changed is both removed and added.
        removed = {key: budget for key, budget in before.items() if now.get(key) != budget}
        added = {key: budget for key, budget in now.items() if before.get(key) != budget}
        for key, budget in removed.items():
            self._remove_from_lookup(key, budget)
        for key, budget in added.items():
            self._add_to_lookup(key, budget)

        candidates: set[str] = set()
        for budget in (*removed.values(), *added.values()):
            placed_in_namespace = units.state.occupancy.targets.get((kind, budget.referred_name))
            if placed_in_namespace:
                # For each set of labels that matches, `selected` yields the numbers of items by the candidate's UID.
                candidates.update(*placed_in_namespace.selected(budget.selector))
        return candidates

    def _add_to_lookup(self, key: RelatedKey, budget: Budget) -> None:
        in_namespace = self._by_namespace.setdefault(budget.referred_name, BySelector())
        in_namespace.add(key, budget.selector)

    def _remove_from_lookup(self, key: RelatedKey, budget: Budget) -> None:
        in_namespace = self._by_namespace[budget.referred_name]
        in_namespace.remove(key)
        if not in_namespace:
            del self._by_namespace[budget.referred_name]
