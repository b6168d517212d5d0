"""Chooses the candidate and the victims for an item without a group.

1. Arithmetic gives every *row* (candidate) a lower bound on its cost, and the rows are sorted by that bound.
2. On each row in turn, the search lists the *covers*: the minimal sets of victims that free enough. The real filters
   check only a cover that would be the best so far.
3. If no cover reaches the row's bound, kube-scheduler's victims are tried there too, so Berth is never worse on a row.
4. The search stops at the first row whose bound cannot beat the best solution. Rows that could only tie get a limited
   amount of work, and `Harm` decides between equal costs.

For example, Node a has the bound "two Pods of priority 0", and Node b "one Pod of priority 100". If two such Pods on a
are really enough, the Pods of b are never read.

Bounds are too low for groups that go whole, for victims that share a budget, and for victims that a filter requires. So
if more rows can still win after MAX_SEARCHED, the search only samples the rest, as kube-scheduler does.

Victims come in *units*: one item, or a group that is evicted whole.
"""

from collections import Counter
from collections.abc import Hashable, Sequence
from math import inf
from operator import ge, itemgetter, sub
from typing import Final

import numpy as np

from berth_server.groups.model.outcome import Placed
from berth_server.placement.preemption.search.cost import Cost, Solution, cost_of
from berth_server.placement.preemption.search.covers import Covers, worth
from berth_server.placement.preemption.search.problem import STEP_WORK, Harm, Problem
from berth_server.placement.preemption.search.units import Unit
from berth_server.placement.preemption.search.victim_search import (
    MAX_ALIKE_ROWS,
    MAX_TIE_WORK,
    ROWS_PER_BATCH,
    some_levels,
)
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

MAX_SEARCHED: Final = 20
"""On how many rows all covers are compared once a solution is known. If more can still win, the bounds mislead."""
MAX_SAMPLE: Final = 100
"""On how many further rows kube-scheduler's victims are then tried.

It is kube-scheduler's minCandidateNodesAbsolute.
"""
_SKIP_WORK: Final = STEP_WORK // 2
"""The work of looking at a row and passing it over."""


class ItemSearch:
    """One search for a single item. After `run`, `best` has the result, and `exact` says if it is proven optimal."""

    def __init__(self, problem: Problem) -> None:
        self.best: Solution | None = None
        self.exact = False
        self._problem = problem
        self._scenario = problem.scenario
        self._units = problem.scenario.units
        (self._member,) = problem.members
        shape = problem.shapes[self._member.item.uid]
        # `verdicts` has each filter's code on each row: 0 if the row passes, and otherwise a rejection.
        self._is_blocked = np.logical_or.reduce(~np.isin(shape.verdicts, [0, *shape.capacity_codes]))
        """For each row, whether something other than capacity rejects the item."""
        self._harm: Harm | None = None
        """The harm of `best`. It takes runs of the filters, so it is computed only at the first tie."""
        self._tie_work = 0
        """The work spent on ties since `best` last got cheaper. MAX_TIE_WORK limits it."""
        self._searched = 0
        """The number of rows that were searched since a solution is known."""

    async def run(self) -> None:
        """Search. Raises PluginError."""
        rows, bounds = await self._problem.least_costs(self._member)
        # Rows are alike if their items come from the same templates. Only a few of each likeness are tried for a tie.
        alike: Counter[Hashable] = Counter()
        for position, row in enumerate(rows.tolist()):
            bound = Cost(*bounds[:, position].tolist())
            if not self._can_win(bound):
                break
            if self.best is None:
                # Compute a row's likeness only once it has a solution. That reads all items of the row, which would
                # double the cost for an item that no eviction helps.
                await self._search(row, bound)
                if self.best:
                    alike[self._problem.likeness(row)] += 1
                continue
            likeness = self._problem.likeness(row)
            alike[likeness] += 1
            if self._is_cheaper(bound):
                if self._searched >= MAX_SEARCHED and not self._may_save_budgets(bound):
                    await self._sample(rows[position:], bounds[:, position:])
                    break
            elif alike[likeness] > MAX_ALIKE_ROWS:
                self._tie_work += _SKIP_WORK
                continue
            await self._search(row, bound)
        # The first row has the lowest bound, so a solution that reaches that bound is optimal.
        self.exact = self.best is not None and self.best.cost <= tuple(bounds[:, 0].tolist())

    async def _sample(self, rows: Rows, bounds: Int64s) -> None:
        """Try kube-scheduler's victims on up to MAX_SAMPLE rows that can win.

        The rows are taken from all ranks, as in kube-scheduler's random sample.
        """
        costs = map(Cost._make, bounds.T.tolist())
        can_win = [(row, bound) for row, bound in zip(rows.tolist(), costs, strict=True) if self._is_cheaper(bound)]
        stride = len(can_win) // MAX_SAMPLE + 1
        solved = 0
        # With a stride of 3, the order is 0, 3, 6, ..., then 1, 4, 7, ..., and so on.
        for position in np.argsort(np.arange(len(can_win)) % stride, kind="stable").tolist():
            row, bound = can_win[position]
            if solved < MAX_SAMPLE and self._is_cheaper(bound) and await self._try_upstream_victims(row):
                solved += 1

    async def _search(self, row: int, bound: Cost) -> None:
        """Try the covers of a row, with victims up to the priority of its bound first, and then up to higher ones."""
        problem = self._problem
        here = self._placed_on(row)
        await self._scenario.context.pause()
        is_blocked = self._is_blocked[row]
        if is_blocked and await problem.is_hopeless(here, row):
            self._tie_work += _SKIP_WORK
            return
        local = self._units.on(here.candidate)
        blockers = await self._scenario.blockers(here.item, here.candidate) if is_blocked else ()
        priorities = {unit.priority for unit in (*local, *blockers) if unit.priority > bound.priority}
        for priority in some_levels([bound.priority, *sorted(priorities)]):
            # Victims of a higher priority may be larger, so a single one may be enough.
            bound_at_priority = max(bound, Cost(bound.violations, priority, min(bound.items, 1)))
            if not self._can_win(bound_at_priority):
                break
            await self._scenario.context.pause()
            if is_blocked:
                covers, _, work = await problem.covers(self._member, row, priority, only=None, victims=(), placed=())
                await self._offer_all(here, covers)
            else:
                work = await self._free_capacity(
                    row, [unit for unit in local if unit.priority <= priority], bound_at_priority
                )
            if self._searched >= ROWS_PER_BATCH:  # ties among the first rows are compared however full these are
                self._tie_work += work
        if self._is_cheaper(bound):
            await self._try_upstream_victims(row)
        if self.best is not None:
            self._searched += 1

    async def _free_capacity(self, row: int, units: list[Unit], bound: Cost) -> int:
        """Try the covers among some units, on a row that lacks only capacity. Return the work that this took."""
        here = self._placed_on(row)
        capacity = self._problem.capacity
        # Sparing the smallest units leaves the largest as the victims. Those usually reach the bound, and then only
        # covers of that size are of interest.
        largest = self._spare(row, self._smallest_first(row, units))
        if largest is None:
            return 1 + len(units)
        await self._offer(here, largest, cost_of(self._units, largest))
        if self._searched >= MAX_SEARCHED:
            return 1 + len(units)
        # If this row cannot beat the best solution in violations or priority, a cover with more items is useless.
        most = inf
        if self.best is not None:
            best = self.best.cost
            if (best.violations, best.priority) <= (bound.violations, bound.priority):
                most = best.items
        covers = Covers(self._deficit(row), [(unit, capacity.freed_by(unit)[row]) for unit in reversed(units)], most)
        await self._offer_all(here, covers.minimal)
        return 1 + len(units) + covers.steps

    async def _try_upstream_victims(self, row: int) -> bool:
        """Try kube-scheduler's victims on a row: remove all units, and spare those that can stay.

        Return whether the item can fit there at all.
        """
        scenario = self._scenario
        here = self._placed_on(row)
        await scenario.context.pause()
        local = self._units.reprieve_order(self._units.on(here.candidate))
        victims = self._spare(row, local)
        if victims is None:
            return False
        if not self._is_blocked[row]:
            # Capacity alone decides here, unless a filter objects to the absence of these very victims. If it does,
            # `_offer` refuses them, and the slower way below runs the filters for each unit.
            cost = cost_of(self._units, victims)
            await self._offer(here, victims, cost)
            was_refused = self._can_win(cost) and self._is_cheaper(cost)  # otherwise they would be the best by now
            if not was_refused:
                return True
        elif await self._problem.is_hopeless(here, row):
            return False
        if not await scenario.holds(local, (here,)):
            return False
        victims = await scenario.spare(local, (here,), simple=False)
        await self._offer(here, victims, cost_of(self._units, victims))
        return True

    def _spare(self, row: int, units: Sequence[Unit]) -> list[Unit] | None:
        """Spare each unit, in order, that the row's capacity allows.

        Return the others, or None if all free too little.
        """
        capacity = self._problem.capacity
        freed = [capacity.freed_by(unit)[row] for unit in units]
        # The slack is what all units together free beyond the deficit, for each resource.
        slack = [sum(amounts) - short for short, *amounts in zip(self._deficit(row), *freed, strict=True)]
        if min(slack, default=0) < 0:
            return None
        victims = []
        for unit, amounts in zip(units, freed, strict=True):
            if all(map(ge, slack, amounts)):
                slack = list(map(sub, slack, amounts))
            else:
                victims.append(unit)
        return victims

    def _smallest_first(self, row: int, units: Sequence[Unit]) -> list[Unit]:
        """Sort units in the order in which to spare them: those that break a budget first, and then the smallest."""
        capacity = self._problem.capacity
        deficit = self._deficit(row)
        # Among equals, spare those with a budget: a later preemptor may need what it allows.
        ascending = sorted(
            units, key=lambda unit: (worth(unit, capacity.freed_by(unit)[row], deficit), not unit.budgets)
        )
        violations = self._units.marks(reversed(ascending))  # of each unit, if the largest go first
        return sorted(ascending, key=lambda unit: not violations[unit])

    async def _offer_all(self, here: Placed, covers: Sequence[Sequence[Unit]]) -> None:
        """Offer each cover as a solution, the cheapest first."""
        priced = [(cover, cost_of(self._units, cover)) for cover in covers]
        for cover, cost in sorted(priced, key=itemgetter(1)):
            await self._offer(here, cover, cost)

    async def _offer(self, here: Placed, victims: Sequence[Unit], cost: Cost) -> None:
        """Make a solution the best one if it is cheaper, or as cheap with less harm, and if the filters agree."""
        if not self._can_win(cost):
            return
        scenario = self._scenario
        harm = None
        if self.best is not None and cost == self.best.cost:
            if set(victims) == set(self.best.victims):
                return
            await scenario.context.pause()
            self._harm = self._harm or self._harm_of(self.best.victims)
            if (harm := self._harm_of(victims)) >= self._harm:
                return
        if not self._problem.simple:  # something other than capacity can reject the item, so the filters must run
            self._tie_work += STEP_WORK
            if not await scenario.holds(victims, (here,)):
                return
            victims = await scenario.spare(self._units.reprieve_order(victims), (here,), simple=False)
            cost = cost_of(self._units, victims)
        if self._is_cheaper(cost):
            harm = None
            self._tie_work = 0
        self.best = Solution((here,), tuple(victims), cost)
        self._harm = harm

    def _harm_of(self, victims: Sequence[Unit]) -> Harm:
        harm, work = self._problem.harm(victims, ())
        self._tie_work += work
        return harm

    def _is_cheaper(self, cost: Cost) -> bool:
        return self.best is None or cost < self.best.cost

    def _can_win(self, cost: Cost) -> bool:
        """Whether a cost is allowed, and beats the best solution or is still worth a tie."""
        if cost.violations and self._units.rules.hard_budgets:
            return False
        if self.best is None or cost < self.best.cost:
            return True
        # A solution without victims does no harm, so no tie can beat it.
        return cost == self.best.cost and cost.items > 0 and self._tie_work < MAX_TIE_WORK

    def _may_save_budgets(self, bound: Cost) -> bool:
        """Whether the best solution breaks a budget, and a row with this bound may break none.

        Like kube-scheduler, the search does not stop while that is so.
        """
        return self.best is not None and self.best.cost.violations > 0 and not bound.violations

    def _deficit(self, row: int) -> tuple[float, ...]:
        """Return how much of each resource a row lacks for the item."""
        capacity = self._problem.capacity
        return capacity.deficit(capacity.amounts(self._member.item), row)

    def _placed_on(self, row: int) -> Placed:
        return Placed(self._member.item, self._problem.capacity.columns.uids[row])
