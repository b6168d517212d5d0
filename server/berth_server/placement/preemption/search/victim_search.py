"""Searches for a group's victims and placement together, by branch and bound.

The search takes the steps of its `Problem` in order. A step chooses a topology domain for a group, or, for one member,
a *row* (candidate) and a *cover* (a minimal set of further victims that frees enough there). A branch is cut off when
its cost so far, plus a lower bound for the remaining members, cannot beat the best solution.

1. Find the lowest priority whose victims could free enough.
2. *Admit* only victims up to that priority, and make two passes. The greedy pass gives each member the cheapest row
   that it finds, which yields a first solution. The full pass then backtracks through the alternatives.
3. If there is no solution yet, or the best one breaks a budget, repeat step 2 with the next priority.

For example, two Pods of 4 cpu must share a rack, and all Nodes have 4 cpu and are full. In rack a each Node runs one
Pod, and in rack b four Pods, all of priority 0. The bounds are 2 and 8 victims. The greedy pass finds a solution with 2
victims in rack a, so rack b is never entered.

One *run* is step 2 for one priority, also called its *level*. The work of a run is limited, so on a large problem the
result is the best solution found so far. Between equal costs, the lower `Harm` wins. Victims come in *units*: one item,
or a group that is evicted whole. A *need* is a lower bound on the further items that must be evicted.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import AsyncGenerator, Hashable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import aclosing
from math import inf
from typing import TYPE_CHECKING, Final

import numpy as np

from berth_server.groups.model.outcome import Placed
from berth_server.objects.related import RelatedKey
from berth_server.placement.preemption.search.cost import NO_PRIORITY, Cost, Solution, cost_of, whole_groups
from berth_server.placement.preemption.search.covers import Cover
from berth_server.placement.preemption.search.problem import STEP_WORK, Harm, Problem
from berth_server.placement.preemption.search.steps import MemberShape, MemberStep, SearchScope
from berth_server.placement.preemption.search.units import Unit

if TYPE_CHECKING:
    from berth_server.placement.preemption.search.index import Floats

# The limits count work instead of time, so that the same cluster gives the same victims on every machine and in a
# replay. Reading one unit, or trying one partial cover, is a work of 1.
MAX_LEVELS: Final = 12
"""How many distinct priorities are tried. Each costs a run, and few clusters have more PriorityClasses."""
ROWS_PER_BATCH: Final = 6
"""How many rows are priced before the cheapest is tried. The index ranks rows only roughly, and pricing all is slow.

To *price* a row is to list its covers, and so to learn its real cost.
"""
MAX_SCANNED_ROWS: Final = 200
"""How many rows the greedy pass prices for one member. In a cluster where every row breaks a budget, it would
otherwise price all rows for every member."""
MAX_IMPROVING_WORK: Final = 23_000
"""The work for improving a greedy solution.

`Problem.work_limit` exceeds it only for large groups or clusters, where backtracking reaches just the last members and
rarely pays.
"""
MAX_TIE_WORK: Final = 300
"""The work for solutions that only tie with the best. A uniform cluster has thousands, and they gain little."""
MAX_ALIKE_ROWS: Final = 4
"""How many rows with items of the same templates are tried for a tie. Their victims differ in little but age, so the
work is better spent on other rows."""
_VIOLATION_PRICE: Final = 2.0**30
"""The price of an eviction beyond a budget. It exceeds any count of items, so one float orders rows as Cost does."""
_HOPELESS: Final = Cost(2**62, 0, 0)
"""The bound of a branch that has no solution."""
_Undo = tuple[int, int, dict[RelatedKey, int]]
"""The values of `_violations`, `_items` and `_spent` before a member was placed."""


def some_levels(levels: list[int]) -> list[int]:
    """Return at most MAX_LEVELS of some ascending priorities, evenly spaced and including the first and the last."""
    if len(levels) <= MAX_LEVELS:
        return levels
    return [levels[round(position)] for position in np.linspace(0, len(levels) - 1, MAX_LEVELS)]


class VictimSearch:
    """One search for one set of members. Afterwards `best` has the result, and `exact` says whether it is optimal."""

    def __init__(self, problem: Problem, best: Solution | None = None, only: AbstractSet[Unit] | None = None) -> None:
        """`best` is a solution to beat. With `only`, no other unit is considered."""
        self.best = best
        self.exact = problem.simple  # the bounds prove an optimum only if capacity alone decides
        self._problem = problem
        self._only = only
        self._harm: Harm | None = None
        """The harm of `best`. It takes runs of the filters, so it is computed only at the first tie."""
        self._tie_work = 0
        """The work since `best` last got cheaper. Beyond MAX_TIE_WORK, branches that can only tie are cut off."""
        self._completed = 0
        """How often the search has placed all members."""
        self._alike: Counter[Hashable] = Counter()
        """How many rows with items of the same templates each member has met, by (its UID, their likeness)."""

        # The current run.
        self._level = NO_PRIORITY
        """The highest priority that a victim may have."""
        self._greedy = False
        self._work = 0
        self._floor = Cost(0, NO_PRIORITY, 0)
        """No solution of the current run costs less."""
        self._prices: dict[MemberShape, Floats] = {}
        """What each row cost when the greedy pass last priced it, or 0."""

        # The current branch. `_apply` extends it, and `_revert` takes that back.
        self._victims: dict[Unit, None] = {}
        self._placed: list[Placed] = []
        self._spent: dict[RelatedKey, int] = {}
        """The evictions that count against each budget."""
        self._violations = 0
        self._items = 0
        """The number of evicted items."""
        self._fully_tried: Counter[tuple[SearchScope, MemberShape, int]] = Counter()
        """The rows that an equal, earlier member has tried in full, so that later ones need not."""

    async def run(self) -> None:
        """Search, with one run for each priority that is worth it. Raises PinnedError and PluginError."""
        problem = self._problem
        levels = self._problem.levels
        # A higher priority only admits more victims, so bisection finds the lowest that could be enough.
        first = bisect_left(levels, True, key=lambda level: problem.admit(level, self._only) < inf)
        for level in some_levels(levels[first:]):
            if self.best is not None and not self.best.cost.violations and self.best.cost.priority < level:
                return  # victims of a higher priority are worth trying only to save a budget
            # The result is proven optimal only if no lower priority was skipped.
            is_lowest = level == levels[first]
            tries_every_level = len(levels) - first <= MAX_LEVELS
            self.exact &= is_lowest or tries_every_level
            self._level = level
            self._work = 0
            self._prices = {}
            self._floor = self._bound(violations=0, items=0, more=problem.admit(level, self._only))
            # A greedy solution gives a group's search a bound to prune with. One member needs none.
            passes = (True, False) if len(problem.members) > 1 else (False,)
            for is_greedy in passes:
                self._greedy = is_greedy
                await self._descend()
                if self.best is not None:
                    # Once a solution is known, leave at most MAX_IMPROVING_WORK for this run.
                    self._work = max(self._work, problem.work_limit - MAX_IMPROVING_WORK)

    async def _descend(self) -> None:
        """Make one pass: walk the tree of choices depth first.

        The stack has one generator for each step that is being decided. Advancing it takes back its last choice, and
        makes the next. That replaces recursion, because a group can have thousands of members.
        """
        steps = self._problem.steps
        stack = [self._choices(steps[0])]
        try:
            while stack:
                await self._problem.scenario.context.pause()
                if await anext(stack[-1], None) is None:
                    stack.pop()
                elif len(stack) < len(steps):
                    stack.append(self._choices(steps[len(stack)]))
                else:
                    await self._complete()
        finally:
            for choices in reversed(stack):
                await choices.aclose()

    def _choices(self, step: SearchScope | MemberStep) -> AsyncGenerator[bool, None]:
        """Make each promising choice of a step in turn, yield, and take the choice back."""
        self._spend(STEP_WORK + self._problem.ranking_work)
        return self._domains(step) if isinstance(step, SearchScope) else self._candidates(step)

    async def _domains(self, scope: SearchScope) -> AsyncGenerator[bool, None]:
        """Choose each promising domain for a group in turn, the lowest bound first."""
        for need, region in self._problem.domains(scope):
            if not self._promising(self._bound(self._violations, self._items, need)) or self._stops_for_work_limit():
                return
            scope.region = region
            before = self._completed
            yield True
            if self._greedy and self._completed > before and scope is not self._problem.steps[0]:
                return  # the greedy pass compares only the outermost domains, or its work would multiply with depth

    async def _candidates(self, member: MemberStep) -> AsyncGenerator[bool, None]:
        """Choose each promising row and cover for a member in turn. The greedy pass chooses only one."""
        problem = self._problem
        branch_bound = self._bound(self._violations, self._items, problem.need(member))
        if not self._promising(branch_bound):
            return
        shape = problem.shapes[member.item.uid]
        tried = []
        options_of = self._cheapest if self._greedy else self._options
        async with aclosing(options_of(member, shape)) as options:
            async for row, covers in options:
                for cover in covers:
                    if self._promising(max(branch_bound, self._cost_with(cover))) and not self._stops_for_work_limit():
                        undo = self._apply(member, row, cover)
                        yield True
                        self._revert(member, row, cover, undo)
                if self._greedy or not self._promising(branch_bound) or self._stops_for_work_limit():
                    break
                if problem.simple:
                    # Equal members are interchangeable, so a later one on this row would only repeat this branch.
                    tried.append((member.scope, shape, row))
                    self._fully_tried[tried[-1]] += 1
        self._fully_tried.subtract(tried)

    async def _options(self, member: MemberStep, shape: MemberShape) -> AsyncGenerator[tuple[int, list[Cover]], None]:
        """For the full pass: yield (row, its covers) for a member, roughly the cheapest first."""
        problem = self._problem
        rows, needs = problem.ranked(member)
        for start in range(0, len(rows), ROWS_PER_BATCH):
            batch = slice(start, start + ROWS_PER_BATCH)
            # Each entry is (cost with the cheapest cover, position to keep equal costs in order, row, covers).
            priced: list[tuple[Cost, int, int, list[Cover]]] = []
            for row, need in zip(rows[batch].tolist(), needs[batch].tolist(), strict=True):
                if not self._promising(bound := self._bound(self._violations, self._items, need)):
                    break
                if self._fully_tried[member.scope, shape, row] or self._skips_as_known_tie(member, row, bound):
                    continue
                of_row = await problem.covers(member, row, self._level, self._only, self._victims, self._placed)
                self._spend(of_row.work)
                self.exact &= of_row.complete
                if covers := sorted(of_row.covers, key=self._cost_then_groups):
                    priced.append((self._cost_with(covers[0]), len(priced), row, covers))
            for _, _, row, covers in sorted(priced):
                yield row, covers
            # The rows are sorted by their bounds, so if the last of this batch cannot win, no later one can.
            if not self._promising(self._bound(self._violations, self._items, needs[batch][-1])):
                return
            if self._stops_for_work_limit():
                return
            await problem.scenario.context.pause()

    def _skips_as_known_tie(self, member: MemberStep, row: int, bound: Cost) -> bool:
        """Count a visit to a row. Return True if it can only tie, and enough rows with like items were tried."""
        key = (member.item.uid, self._problem.likeness(row))
        self._alike[key] += 1
        if self.best is None or max(bound, self._floor) < self.best.cost:
            return False  # the row may be cheaper
        if self._alike[key] <= MAX_ALIKE_ROWS:
            return False
        self._tie_work += STEP_WORK // 2  # passing a row over is cheap, but not free
        return True

    async def _cheapest(self, member: MemberStep, shape: MemberShape) -> AsyncGenerator[tuple[int, list[Cover]], None]:
        """For the greedy pass: yield the cheapest row that a short scan finds, with its cheapest cover.

        The ranking of the rows ignores budgets and the size of groups, so its best rows may be expensive. Their real
        prices are remembered, and the next member scans other rows first.
        """
        problem = self._problem
        so_far = Cost(self._violations, priority=0, items=self._items)  # a price ignores the priority
        rows, needs = problem.ranked(member)
        prices = self._prices.setdefault(shape, np.zeros(len(problem.capacity.columns)))
        needs = np.maximum(needs, prices[rows])
        best_price = inf
        best: tuple[int, Cover] | None = None
        for count, position in enumerate(np.argsort(needs, kind="stable")[:MAX_SCANNED_ROWS].tolist()):
            # After one batch of rows, any cover that breaks no budget is good enough.
            is_good_enough = count >= ROWS_PER_BATCH and best_price < _VIOLATION_PRICE
            if best is not None and (best_price <= needs[position] or is_good_enough):
                break
            row = rows.item(position)
            of_row = await problem.covers(member, row, self._level, self._only, self._victims, self._placed)
            self._spend(of_row.work)
            prices[row] = inf
            if of_row.covers:
                cover = min(of_row.covers, key=self._cost_then_groups)
                cost = self._cost_with(cover)
                prices[row] = (cost.violations - so_far.violations) * _VIOLATION_PRICE + cost.items - so_far.items
                if prices.item(row) < best_price:
                    best_price = prices.item(row)
                    best = row, cover
            await problem.scenario.context.pause()
        if best is not None:
            row, cover = best
            yield row, [cover]

    async def _complete(self) -> None:
        """Record the current placement if it is valid and the best so far."""
        problem = self._problem
        scenario = self._problem.scenario
        victims = list(self._victims)
        placed = tuple(self._placed)
        self._completed += 1
        if not problem.simple:
            # The covers were chosen member by member, and a later member or victim can break an earlier one's affinity.
            self._spend(STEP_WORK * len(placed))
            if not await scenario.holds(victims, placed):
                return
            victims = await scenario.spare(scenario.units.reprieve_order(victims), placed, simple=False)
        cost = cost_of(scenario.units, victims)
        if scenario.units.rules.hard_budgets and cost.violations:
            return
        solution = Solution(placed, tuple(victims), cost)
        if self.best is None or cost < self.best.cost:
            self.best = solution
            self._harm = None
            self._tie_work = 0
        elif cost == self.best.cost:
            self._harm = self._harm or self._harm_of(self.best)
            if (harm := self._harm_of(solution)) < self._harm:
                self.best = solution
                self._harm = harm

    def _harm_of(self, solution: Solution) -> Harm:
        harm, work = self._problem.harm(solution.victims, solution.placed)
        self._spend(work)
        return harm

    def _bound(self, violations: int, items: int, more: float) -> Cost:
        """Return the least cost of a branch that has evicted `items`, and must evict at least `more` items.

        Any victim is counted at the run's priority.
        """
        if more == inf:
            return _HOPELESS
        return Cost(violations, self._level if items or more else NO_PRIORITY, items + int(more))

    def _cost_with(self, cover: Cover) -> Cost:
        """Return the cost so far with the victims of one more member."""
        units = self._problem.scenario.units
        violations = self._violations
        if covered := [unit for unit in cover if unit.budgets]:
            spent = dict(self._spent)
            violations += sum(units.charge(unit, spent) for unit in covered)
        return self._bound(violations, self._items, sum(len(unit.items) for unit in cover))

    def _cost_then_groups(self, cover: Cover) -> tuple[Cost, object]:
        """Return the sort key for the covers of a row: by cost, and then single items before whole groups.

        `Harm` would prefer single items too, but a large gang has no work left to correct each member's choice in ties.
        """
        return self._cost_with(cover), whole_groups(cover, self._level)

    def _promising(self, bound: Cost) -> bool:
        """Whether a branch with this lower bound could beat the best solution, or is still worth a tie."""
        if bound >= _HOPELESS or (bound.violations and self._problem.scenario.units.rules.hard_budgets):
            return False
        if self.best is None:
            return True
        bound = max(bound, self._floor)
        if bound < self.best.cost:
            return True
        # A solution without victims does no harm, so no tie can beat it.
        return bound == self.best.cost and bound.items > 0 and self._tie_work < MAX_TIE_WORK

    def _stops_for_work_limit(self) -> bool:
        """Return True if the run has used up its work, and then clear `exact` unless the result is proven optimal.

        A search for one member among all units goes on regardless, until it has a solution that breaks no budget.
        """
        alone = len(self._problem.members) == 1 and self._only is None
        if self._work < self._problem.work_limit:
            return False
        if alone and (self.best is None or self.best.cost.violations):
            return False
        self.exact &= self.best is not None and self.best.cost <= self._floor
        return True

    def _spend(self, work: int) -> None:
        self._work += work
        self._tie_work += work

    def _apply(self, member: MemberStep, row: int, cover: Cover) -> _Undo:
        """Place a member on a row and evict a cover for it, in the current branch. Return what `_revert` needs."""
        problem = self._problem
        undo = (self._violations, self._items, self._spent)
        if any(unit.budgets for unit in cover):
            self._spent = dict(self._spent)  # `undo` keeps the old dict
        for unit in cover:
            self._violations += problem.scenario.units.charge(unit, self._spent)
            self._items += len(unit.items)
            self._victims[unit] = None
        self._placed.append(Placed(member.item, problem.capacity.columns.uids[row]))
        problem.capacity.change(problem.requests_of(member.item), row, cover, sign=1)
        self._forget_prices(row, cover)
        return undo

    def _revert(self, member: MemberStep, row: int, cover: Sequence[Unit], undo: _Undo) -> None:
        self._violations, self._items, self._spent = undo
        for unit in cover:
            del self._victims[unit]
        self._placed.pop()
        self._problem.capacity.change(self._problem.requests_of(member.item), row, cover, sign=-1)
        self._forget_prices(row, cover)

    def _forget_prices(self, row: int, cover: Sequence[Unit]) -> None:
        """Drop the remembered prices of the rows whose capacity a placement or its victims have changed."""
        if self._greedy:
            changed = [row, *(freed_row for unit in cover for freed_row in self._problem.capacity.freed_by(unit))]
            for prices in self._prices.values():
                prices[changed] = 0
