"""kube-scheduler 1.38's choice of victims for a group. Berth keeps it whenever its own search finds nothing cheaper.

1. Remove every *unit* (an item, or a group that is evicted whole) that may be evicted, in the whole pool.
2. Evaluate the tree on that emptied cluster, which chooses its topology domains.
3. Place the members again in those domains, each on the candidate whose units cost least. Those units are then
   *condemned*: they cost nothing more for later members.
4. Put back, or *spare*, every unit that the placement does not need. The others are the victims.

It differs from kube-scheduler in two ways: terminating items count as gone, and every filter runs again when a unit is
spared. `marks` has, for each unit, its evictions beyond a budget if all units went in the order of importance.
"""

from collections import Counter
from collections.abc import Mapping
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
from berth_server.placement.preemption.search.scenario import Scenario
from berth_server.placement.preemption.search.units import Unit, importance
from berth_server.state.pool import Columns
from berth_server.state.view import Rows

if TYPE_CHECKING:
    from berth_server.objects.related import RelatedKey
    from berth_server.placement.preemption.search.index import Floats

_UNITS_PER_SORT: Final = 2048
"""How many units are sorted in one step. Sorting a whole cluster at once would block the event loop."""


async def for_tree(scenario: Scenario, tree: Tree) -> Solution | None:
    """Return kube-scheduler's placement and victims for a tree, or None if it does not fit even without any unit."""
    context = scenario.context
    units = scenario.units
    pools = {item.pool for leaf in leaves(tree) for item in leaf.pending}
    all_units: set[Unit] = set()
    for candidate in [known.uid for known in units.state.candidates.values() if known.pool in pools]:
        await context.pause()
        all_units.update(units.on(candidate))
    marks = await _marks(scenario, all_units)
    await scenario.show(all_units)
    # Evaluate as kube-scheduler does: one greedy pass, without Berth's search or steering.
    outcome = await evaluate(context, tree, search=False, skip=True, steer=False)
    if not outcome.fits:
        return None
    placed = await _ranked(scenario, outcome, marks) or outcome.placed
    if not await scenario.holds(all_units, placed):
        return None
    # Only the units near the members can be in their way. If removing those is enough, all others are spared at once.
    # Otherwise the far units are tried first, because they can usually all be spared together.
    near = {unit for member in placed for unit in units.on(member.candidate)}
    await scenario.show(())
    simple = scenario.is_simple(placed)
    if not simple:
        for member in placed:
            near |= await scenario.blockers(member.item, member.candidate)
    is_enough = simple or await scenario.holds(near, placed)
    to_try = (unit for unit in marks if unit in near or not is_enough)
    # False sorts first: the far units before the near ones, and within each, those that break a budget.
    order = sorted(to_try, key=lambda unit: (unit in near, not marks[unit]))
    victims = await scenario.spare(order, placed, simple=simple)
    return Solution(placed, tuple(victims), cost_of(units, victims))


async def _marks(scenario: Scenario, all_units: set[Unit]) -> dict[Unit, int]:
    """Return each unit's evictions beyond a budget, the most important unit first.

    Like `Units.marks`, in short steps.
    """
    sorted_parts = []
    unsorted = list(all_units)
    for start in range(0, len(unsorted), _UNITS_PER_SORT):
        await scenario.context.pause()
        sorted_parts.append(sorted(unsorted[start : start + _UNITS_PER_SORT], key=importance))
    marks: dict[Unit, int] = {}
    spent: dict[RelatedKey, int] = {}
    for count, unit in enumerate(merge(*sorted_parts, key=importance)):
        marks[unit] = scenario.units.charge(unit, spent)
        if not count % CHUNK:
            await scenario.context.pause()
    return marks


class _CandidateCost(NamedTuple):
    """The cost of the units on one candidate that no earlier member has condemned."""

    violations: int
    levels: tuple[tuple[int, int], ...]
    """(priority, number of items) for each priority, the highest first."""
    items: int
    kinds: tuple[tuple[int, int], ...]
    """(`Unit.level`, number of items) for each unit, the most important first."""


def _cost_of(units: list[Unit], marks: Mapping[Unit, int]) -> _CandidateCost:
    levels: Counter[int] = Counter()
    for unit in units:
        levels[unit.priority] += len(unit.items)
    kinds = tuple((unit.level, len(unit.items)) for unit in units)
    return _CandidateCost(sum(marks.get(unit, 0) for unit in units), tuple(levels.items()), levels.total(), kinds)


def _compare(first: _CandidateCost, second: _CandidateCost) -> int:
    """Return -1, 0 or 1 if the first cost is lower, equal or higher.

    Only as many priorities are compared as both costs have, so this cannot be a sort key.
    """
    shared = min(len(first.levels), len(second.levels))
    left, right = (
        (cost.items > 0, cost.violations, cost.levels[:shared], cost.items, cost.kinds) for cost in (first, second)
    )
    return (left > right) - (left < right)


async def _ranked(scenario: Scenario, outcome: Outcome, marks: Mapping[Unit, int]) -> tuple[Placed, ...]:
    """Place the members again in the chosen domains, each where that costs least. Return () if a minimum is missed."""
    context = scenario.context
    placed = list[Placed]()
    costs = _Costs(scenario, marks)
    for part in placed_leaves(outcome):
        leaf = part.group
        before = len(placed)
        assert isinstance(leaf, Leaf)
        for item in leaf.pending:
            await context.pause()
            columns, rows = _feasible(scenario, item, part)
            if len(rows):
                placed.append(Placed(item, await costs.condemn_cheapest(columns, rows)))
                scenario.place(placed[-1])
            elif item.uid in leaf.required:
                return ()
        if len(placed) - before < leaf.needed:
            return ()
    return tuple(placed)


class _Costs:
    """The cost of each candidate, computed on first use and again after one of its units is condemned."""

    def __init__(self, scenario: Scenario, marks: Mapping[Unit, int]) -> None:
        self._scenario = scenario
        self._marks = marks
        self._condemned: set[Unit] = set()
        self._costs: dict[str, _CandidateCost] = {}
        self._heads: dict[int, tuple[Columns, Floats]] = {}
        """The first criteria of each row's cost, by the identity of the pool's columns, to compare all rows at once.

        They are the violations, the highest priority and its number of items, as float64[3, rows]. NaN means not
        computed.
        """

    async def condemn_cheapest(self, columns: Columns, rows: Rows) -> str:
        """Return the candidate with the cheapest cost, the earliest in `rows` among equals, and condemn its units."""
        units = self._scenario.units
        _, heads = self._heads.setdefault(id(columns), (columns, np.full((3, len(columns)), np.nan)))
        for row in rows[np.isnan(heads[0, rows])].tolist():
            uid = columns.uids[row]
            cost = self._costs[uid] = _cost_of(
                [unit for unit in units.on(uid) if unit not in self._condemned], self._marks
            )
            if cost.items:
                top_priority, its_items = cost.levels[0]
                heads[:, row] = (cost.violations, top_priority, its_items)
            else:
                heads[:, row] = (-1, 0, 0)  # -1 violations: a row without victims beats every other
            await self._scenario.context.pause()
        # Keep the rows that are best by the first criteria. Only those are compared in full.
        for head in heads:
            rows = rows[head[rows] == head[rows].min()]
        distinct: dict[_CandidateCost, str] = {}
        for row in rows.tolist():
            distinct.setdefault(self._costs[columns.uids[row]], columns.uids[row])
        chosen = distinct[min(distinct, key=cmp_to_key(_compare))]
        newly = set(units.on(chosen)) - self._condemned
        self._condemned |= newly
        # A condemned group also makes its other candidates cheaper, so their costs must be computed again.
        homes = {home for unit in newly for home in unit.candidates}
        for layout, known in self._heads.values():
            known[:, [layout.row_of_uid[home] for home in homes if home in layout.row_of_uid]] = np.nan
        return chosen


def _feasible(scenario: Scenario, item: Item, part: Outcome) -> tuple[Columns, Rows]:
    """Return the rows in a leaf's domain that a member fits, the best scores first, or only its nominated row."""
    cycle = scenario.context.cycle(item)
    rows = scenario.context.rows(cycle.view, part.region)
    rows = rows[cycle.filter(rows) == 0]
    columns = cycle.view.columns
    nominated = columns.row_of_name.get(item.nominated)
    if nominated is not None and nominated in rows:
        return columns, np.array([nominated])
    return columns, rows[cycle.score(rows).order()]
