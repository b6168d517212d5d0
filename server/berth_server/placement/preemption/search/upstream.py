"""kube-scheduler 1.38's choice of victims for a group. Berth keeps it whenever its own search finds nothing cheaper.

1. Remove every unit that may be evicted, in the whole pool.
2. Evaluate the tree on that emptied cluster, which chooses its topology domains.
3. Place the members again in those domains, each on the candidate whose units cost least. Those units are then given
   up, so they cost nothing more for later members.
4. Put back, or spare, every unit that the placement does not need. The others are the victims.

It differs from kube-scheduler in two ways: terminating items count as gone, and every filter runs again when a unit is
spared.

All steps share the `Scenario`'s trial, the what-if cluster that the filters read. `Scenario.switch_trial_to` sets which
units are gone from it: all of them in steps 2 and 3, and none at the start of step 4. Step 3 also places each member in
the trial, so that the later members see it.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from functools import cmp_to_key
from heapq import merge
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from berth_server.groups.algorithm.context import CHUNK
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.algorithm.recheck import placed_leaves
from berth_server.groups.model.outcome import Outcome, Placed
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.cost import Solution, cost_of
from berth_server.placement.preemption.search.filter_summaries import FILTER_PASSED
from berth_server.placement.preemption.search.item_arrays import Floats
from berth_server.placement.preemption.search.scenario import Scenario
from berth_server.placement.preemption.search.units import Unit, importance
from berth_server.state.pool import Columns
from berth_server.state.view import Rows

if TYPE_CHECKING:
    from berth_server.placement.preemption.search.units import EvictionsByBudget

_UNITS_PER_SORT: Final = 2048
"""How many units are sorted in one step. Sorting a whole cluster at once would block the event loop."""
_Violations = Mapping[Unit, int]
"""Each unit's evictions beyond a budget, if all units went in the order of importance. The keys are in that order."""


async def for_tree(scenario: Scenario, tree: Tree) -> Solution | None:
    """Return kube-scheduler's placement and victims for a tree, or None if it does not fit even without any unit."""
    all_units = await _find_all_units(scenario, tree)
    violations = await _count_violations(scenario, all_units)
    await scenario.switch_trial_to(victims=all_units)  # from now on, the filters see these units as gone

    # Evaluate as kube-scheduler does: one greedy pass, without Berth's search or steering.
    outcome = await evaluate(scenario.context, tree, search=False, skip=True, steer=False)
    if not outcome.fits:
        return None

    placed = await _place_where_cheapest(scenario, outcome, violations)
    if not placed:
        placed = outcome.placed  # the cheapest candidates leave a minimum unmet, so keep the evaluation's placement
    if not await scenario.all_fit(all_units, placed):
        return None

    victims = await _find_needed_victims(scenario, placed, violations)
    return Solution(placed, tuple(victims), cost_of(scenario.units, victims))


async def _find_all_units(scenario: Scenario, tree: Tree) -> set[Unit]:
    """Return the evictable units in the pools of a tree's members."""
    units = scenario.units
    pools = {item.pool for leaf in leaves(tree) for item in leaf.pending}
    candidates = [candidate.uid for candidate in units.state.candidates.values() if candidate.pool in pools]
    all_units: set[Unit] = set()
    for candidate_uid in candidates:
        await scenario.context.pause()
        all_units.update(units.on(candidate_uid))
    return all_units


async def _count_violations(scenario: Scenario, all_units: set[Unit]) -> _Violations:
    """Sort the units by importance and charge them to their budgets, in short steps."""
    unsorted = list(all_units)
    sorted_parts = []
    for start in range(0, len(unsorted), _UNITS_PER_SORT):
        await scenario.context.pause()
        sorted_parts.append(sorted(unsorted[start : start + _UNITS_PER_SORT], key=importance))

    violations = {}
    charged: EvictionsByBudget = {}
    for count, unit in enumerate(merge(*sorted_parts, key=importance)):
        violations[unit] = scenario.units.budgets.charge(unit, charged)
        if count % CHUNK == 0:
            await scenario.context.pause()
    return violations


async def _place_where_cheapest(scenario: Scenario, outcome: Outcome, violations: _Violations) -> tuple[Placed, ...]:
    """Place the members again in the chosen domains, each where that costs least. Return () if a minimum is missed."""
    placed: list[Placed] = []
    costs = _CandidateCosts(scenario, violations)
    for leaf_outcome in placed_leaves(outcome):
        leaf = leaf_outcome.group
        assert isinstance(leaf, Leaf)
        placed_in_leaf = 0
        for item in leaf.pending:
            await scenario.context.pause()
            columns, rows = _feasible_rows(scenario, item, leaf_outcome)
            if len(rows):
                cheapest = await costs.find_cheapest(columns, rows)
                costs.condemn_units_on(cheapest)
                member = Placed(item, cheapest)
                scenario.place(member)
                placed.append(member)
                placed_in_leaf += 1
            elif item.uid in leaf.required:
                return ()
        if placed_in_leaf < leaf.needed:
            return ()
    return tuple(placed)


def _feasible_rows(scenario: Scenario, item: Item, leaf_outcome: Outcome) -> tuple[Columns, Rows]:
    """Return the rows in a leaf's domain that a member fits, the best scores first, or only its nominated row."""
    cycle = scenario.context.cycle(item)
    domain_rows = scenario.context.rows(cycle.view, leaf_outcome.region)
    rows = domain_rows[cycle.filter(domain_rows) == FILTER_PASSED]
    columns = cycle.view.columns
    nominated_row = columns.row_of_name.get(item.nominated)
    if nominated_row is not None and nominated_row in rows:
        return columns, np.array([nominated_row])
    return columns, rows[cycle.score(rows).order()]


async def _find_needed_victims(scenario: Scenario, placed: tuple[Placed, ...], violations: _Violations) -> list[Unit]:
    """Put back every unit that the placement does not need, and return the others.

    A unit is *near* if it is on a member's candidate, or blocks a member from elsewhere, as by an anti-affinity. All
    other units are *far*, and are considered as victims only if the members do not fit with all of them put back.
    """
    near: set[Unit] = set()
    for member in placed:
        near.update(scenario.units.on(member.candidate))
    # Put all units back, because the next questions are about the filters on the cluster as it is.
    await scenario.switch_trial_to(victims=())
    only_capacity_matters = scenario.only_capacity_matters(placed)
    if not only_capacity_matters:
        for member in placed:
            near.update(await scenario.blockers.find(member.item, member.candidate))

    all_by_importance = violations.keys()
    near_by_importance = (unit for unit in all_by_importance if unit in near)
    if only_capacity_matters:  # no far unit can be in the way, and no filter needs to run
        return await scenario.spare_by_capacity(_order_for_sparing(near_by_importance, near, violations), placed)

    far_units_can_stay = await scenario.all_fit(near, placed)
    possible_victims = near_by_importance if far_units_can_stay else all_by_importance
    return await scenario.spare(_order_for_sparing(possible_victims, near, violations), placed)


def _order_for_sparing(by_importance: Iterable[Unit], near: set[Unit], violations: _Violations) -> list[Unit]:
    """Return the units in the order in which they are put back. Units that tie keep their order of importance."""

    def sort_key(unit: Unit) -> tuple[int, int]:
        far_first = 1 if unit in near else 0  # the far units can usually all be spared together
        budget_breakers_first = 0 if violations[unit] else 1
        return far_first, budget_breakers_first

    return sorted(by_importance, key=sort_key)


class _CandidateCost(NamedTuple):
    """The cost of the units on one candidate that no earlier member has chosen as victims."""

    violations: int
    items_by_priority: tuple[tuple[int, int], ...]
    """(priority, number of items) for each priority, the highest first."""
    items: int
    unit_sizes: tuple[tuple[int, int], ...]
    """(level, number of items) for each unit, the most important first.

    The level rises from a single item to a PodGroup to a CompositePodGroup.
    """

    def first_criteria(self) -> tuple[int, int, int]:
        """Return the violations, the highest priority, and the number of items of that priority.

        `_compare_costs` begins with the same criteria, so a cost that loses by these loses there too.
        """
        if not self.items:
            return (-1, 0, 0)  # a candidate without victims beats every other
        top_priority, its_items = self.items_by_priority[0]
        return self.violations, top_priority, its_items


def _compare_costs(first: _CandidateCost, second: _CandidateCost) -> int:
    """Return -1, 0 or 1 if the first cost is lower, equal or higher.

    Only as many priorities are compared as both costs have, so this cannot be a sort key.
    """
    shared = min(len(first.items_by_priority), len(second.items_by_priority))

    def criteria(cost: _CandidateCost) -> tuple[object, ...]:
        return cost.items > 0, cost.violations, cost.items_by_priority[:shared], cost.items, cost.unit_sizes

    left = criteria(first)
    right = criteria(second)
    if left == right:
        return 0
    return -1 if left < right else 1


class _CandidateCosts:
    """The cost of each candidate, computed on first use and again after one of its units is chosen."""

    def __init__(self, scenario: Scenario, violations: _Violations) -> None:
        self._scenario = scenario
        self._violations = violations
        self._condemned: set[Unit] = set()
        self._costs: dict[str, _CandidateCost] = {}
        self._criteria_by_pool: dict[int, tuple[Columns, Floats]] = {}
        """The `first_criteria` of all rows of a pool, by the identity of its columns, to compare the rows at once.

        The array is indexed by [criterion, row]. NaN means that the row's cost is not computed.
        """

    async def find_cheapest(self, columns: Columns, rows: Rows) -> str:
        """Return the UID of the candidate with the lowest cost, the earliest in `rows` among equals."""
        criteria = await self._compute_missing_costs(columns, rows)

        # Keep the rows that are best by the first criteria. Only those are compared in full.
        best_rows = rows
        for criterion in criteria:
            values = criterion[best_rows]
            best_rows = best_rows[values == values.min()]

        first_candidate_by_cost: dict[_CandidateCost, str] = {}
        for row in best_rows.tolist():
            uid = columns.uids[row]
            first_candidate_by_cost.setdefault(self._costs[uid], uid)
        lowest_cost = min(first_candidate_by_cost, key=cmp_to_key(_compare_costs))
        return first_candidate_by_cost[lowest_cost]

    async def _compute_missing_costs(self, columns: Columns, rows: Rows) -> Floats:
        """Compute the cost of each of the rows that has none. Return the first criteria of the pool's rows."""
        if id(columns) not in self._criteria_by_pool:
            self._criteria_by_pool[id(columns)] = (columns, np.full((3, len(columns)), np.nan))
        _, criteria = self._criteria_by_pool[id(columns)]

        is_missing = np.isnan(criteria[0, rows])
        for row in rows[is_missing].tolist():
            uid = columns.uids[row]
            self._costs[uid] = self._compute_cost(uid)
            criteria[:, row] = self._costs[uid].first_criteria()
            await self._scenario.context.pause()
        return criteria

    def _compute_cost(self, candidate: str) -> _CandidateCost:
        most_important_first = self._scenario.units.on(candidate)  # so the highest priority comes first too
        units = [unit for unit in most_important_first if unit not in self._condemned]
        items_by_priority: Counter[int] = Counter()
        for unit in units:
            items_by_priority[unit.priority] += len(unit.items)
        return _CandidateCost(
            violations=sum(self._violations.get(unit, 0) for unit in units),
            items_by_priority=tuple(items_by_priority.items()),
            items=items_by_priority.total(),
            unit_sizes=tuple((unit.level, len(unit.items)) for unit in units),
        )

    def condemn_units_on(self, candidate: str) -> None:
        """Count a candidate's units as evicted, so that they cost nothing for later members."""
        newly_condemned = set(self._scenario.units.on(candidate)) - self._condemned
        self._condemned |= newly_condemned

        # Evicting a group also makes its other candidates cheaper, so their costs must be computed again.
        affected: set[str] = set()
        for unit in newly_condemned:
            affected.update(unit.candidates)
        for columns, criteria in self._criteria_by_pool.values():
            affected_rows = [columns.row_of_uid[uid] for uid in affected if uid in columns.row_of_uid]
            criteria[:, affected_rows] = np.nan
