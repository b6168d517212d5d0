"""kube-scheduler 1.38's choice of victims. Berth keeps it whenever its own search finds nothing cheaper.

It differs in two ways: terminating items count as gone, and every filter is asked again when a unit is spared.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from functools import cmp_to_key
from typing import NamedTuple

import numpy as np

from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.algorithm.recheck import placed_leaves
from berth_server.groups.model.outcome import Outcome, Placed
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.groups.preemption.cost import Solution, cost_of
from berth_server.groups.preemption.scenario import Scenario
from berth_server.groups.preemption.units import Unit, importance
from berth_server.objects.item import Item


async def for_item(scenario: Scenario, item: Item, candidates: Iterable[str], *, simple: bool) -> Solution | None:
    """On each candidate, remove all units and spare those that can stay. Return the cheapest result."""
    units, found = scenario.units, []
    for candidate in candidates:
        placed, local = (Placed(item, candidate),), units.reprieve_order(units.on(candidate))
        if await scenario.holds(local, placed):
            victims = await scenario.spare(local, placed, simple=simple)
            found.append(Solution(placed, tuple(victims), cost_of(units, victims)))
    return min(found, key=lambda each: each.cost, default=None)


async def for_tree(scenario: Scenario, tree: Tree) -> Solution | None:
    """Place the tree on the cluster without any unit, preferring cheap candidates. Then spare those that can stay."""
    context, units = scenario.context, scenario.units
    pools = {item.pool for leaf in leaves(tree) for item in leaf.pending}
    every: set[Unit] = set()
    for candidate in [each.uid for each in units.state.candidates.values() if each.pool in pools]:
        await context.pause()
        every.update(units.on(candidate))
    marks = units.marks(sorted(every, key=importance))
    await scenario.show(every)
    outcome = await evaluate(context, tree, search=False, skip=True)
    if not outcome.fits:
        return None
    placed = await _ranked(scenario, outcome, marks) or outcome.placed
    if not await scenario.holds(every, placed):
        return None
    # Units far from the members come first, because they can usually all be spared at once.
    near = {unit for each in placed for unit in units.on(each.candidate)}
    await scenario.show(())
    simple = all(not each.item.terms and context.cycle(each.item).cycle_state.row_local for each in _templates(placed))
    for each in () if simple else placed:
        near |= await scenario.blockers(each.item, each.candidate)
    order = sorted((unit for unit in marks if unit in near or not simple), key=lambda u: (u in near, not marks[u]))
    victims = await scenario.spare(order, placed, simple=simple)
    return Solution(placed, tuple(victims), cost_of(units, victims))


def _templates(placed: Iterable[Placed]) -> Iterable[Placed]:
    return {(id(each.item.spec), id(each.item.labels)): each for each in placed}.values()


class _Bill(NamedTuple):
    """The units on one candidate that no earlier member has condemned."""

    violations: int
    levels: list[tuple[int, int]]
    """(priority, items), from the highest priority."""
    items: int
    kinds: list[tuple[int, int]]


def _bill(units: list[Unit], marks: Mapping[Unit, int]) -> _Bill:
    levels: Counter[int] = Counter()
    for unit in units:
        levels[unit.priority] += len(unit.items)
    kinds = [(unit.level, len(unit.items)) for unit in units]
    return _Bill(sum(marks.get(unit, 0) for unit in units), list(levels.items()), levels.total(), kinds)


def _compare(one: _Bill, other: _Bill) -> int:
    shared = min(len(one.levels), len(other.levels))
    left, right = ((each.items > 0, each.violations, each.levels[:shared], each[2:]) for each in (one, other))
    return (left > right) - (left < right)


async def _ranked(scenario: Scenario, outcome: Outcome, marks: Mapping[Unit, int]) -> tuple[Placed, ...]:
    """Place the members again in the chosen domains, each on its cheapest bill. Return () if a minimum is missed."""
    context, units, by_bill = scenario.context, scenario.units, cmp_to_key(_compare)
    placed: list[Placed] = []
    condemned: set[Unit] = set()
    bills: dict[str, _Bill] = {}
    for part in placed_leaves(outcome):
        leaf, before = part.group, len(placed)
        assert isinstance(leaf, Leaf)
        for item in leaf.pending:
            for uid in _feasible(scenario, item, part, ranked=False):
                if uid not in bills:
                    bills[uid] = _bill([unit for unit in units.on(uid) if unit not in condemned], marks)
                    await context.pause()
            await context.pause()
            if feasible := [uid for uid in _feasible(scenario, item, part, ranked=True) if uid in bills]:
                placed.append(Placed(item, min(feasible, key=lambda uid: by_bill(bills[uid]))))
                scenario.place(placed[-1])
                for unit in set(units.on(placed[-1].candidate)) - condemned:
                    condemned.add(unit)
                    for seat in unit.seats:
                        bills.pop(seat, None)
        if len(placed) - before < leaf.needed:
            return ()
    return tuple(placed)


def _feasible(scenario: Scenario, item: Item, part: Outcome, *, ranked: bool) -> list[str]:
    """Return the candidates in a leaf's domain that a member fits. With `ranked`, the best scores come first."""
    cycle = scenario.context.cycle(item)
    rows = scenario.context.rows(cycle.view, part.region)
    rows = rows[cycle.filter(rows) == 0]
    nominated = cycle.view.columns.row_of_name.get(item.nominated, -1)
    if nominated in rows:
        rows = np.array([nominated])
    elif ranked:
        rows = rows[cycle.score(rows).order()]
    return [cycle.view.columns.uids[row] for row in rows.tolist()]
