"""Searches for the cheapest victims and placement together, by branch and bound over domains, candidates and covers.

The search runs once for each priority, from the lowest that could be enough, and admits only the units up to that
priority. Each run first places the members greedily in the most promising domains, and then tries the alternatives.
Its work is limited, so on a large problem it returns the best solution found so far.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import AsyncGenerator, Collection, Hashable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import aclosing
from math import inf
from operator import itemgetter
from typing import TYPE_CHECKING, Final

import numpy as np

from berth_server.groups.model.outcome import Placed
from berth_server.objects.related import RelatedKey
from berth_server.placement.preemption.search.cost import NO_PRIORITY, Cost, Solution, broken_gangs, cost_of
from berth_server.placement.preemption.search.covers import Cover
from berth_server.placement.preemption.search.problem import Problem
from berth_server.placement.preemption.search.steps import MemberShape, MemberStep, SearchScope
from berth_server.placement.preemption.search.units import Unit

if TYPE_CHECKING:
    from berth_server.placement.preemption.search.index import Floats

MAX_LEVELS: Final = 12
"""How many distinct priorities are tried."""
BATCH: Final = 6
"""How many rows are priced exactly before the cheapest of them is tried."""
MAX_SCAN: Final = 200
"""How many rows the greedy pass prices for one member, while none of them is possible without breaking a budget."""
MAX_IMPROVING: Final = 23_000
"""The work spent on improving a greedy solution. It reaches only the last members of a large group."""
PATIENCE: Final = 300
"""The work spent on solutions that only tie with the best."""
MAX_ALIKE: Final = 4
"""How many rows with items from the same templates are tried for a tie."""
_STEP: Final = 10
"""The work of one step. Reading a unit or trying a partial cover counts as 1."""
_VIOLATION: Final = 2.0**30
"""The price of one eviction beyond a budget, in items."""
_NO_TIE: Final = (inf,)
_Undo = tuple[int, int, dict[RelatedKey, int]]


class VictimSearch:
    """One search for one set of members. Afterwards `best` has the result, and `exact` says whether it is optimal."""

    def __init__(self, problem: Problem, best: Solution | None = None, only: AbstractSet[Unit] | None = None) -> None:
        """`best` is a solution to beat. With `only`, no other unit is considered."""
        self.best = best
        self.exact = problem.simple
        self._problem = problem
        self._only = only
        self._level = NO_PRIORITY
        self._greedy = False
        self._work = self._tie_work = self._completed = 0
        self._tie: tuple[float, ...] = _NO_TIE
        self._floor = Cost(0, NO_PRIORITY, 0)
        """No solution of the current run costs less."""
        self._victims: dict[Unit, None] = {}
        self._placed: list[Placed] = []
        self._spent: dict[RelatedKey, int] = {}
        self._violations = self._items = 0
        self._prices: dict[MemberShape, Floats] = {}
        """What each row cost when the greedy pass last priced it, or 0."""
        self._alike: Counter[Hashable] = Counter()
        self._exhausted: Counter[tuple[SearchScope, MemberShape, int]] = Counter()
        """The rows that an equal, earlier member has tried in full, so that later ones need not."""

    async def run(self) -> None:
        """Search. Raises PinnedError and PluginError."""
        problem, levels = self._problem, self._problem.levels
        first = bisect_left(levels, True, key=lambda level: problem.admit(level, self._only) < inf)
        levels = levels[first:]
        if len(levels) > MAX_LEVELS:
            levels = [levels[round(each)] for each in np.linspace(0, len(levels) - 1, MAX_LEVELS)]
        for level in levels:
            if self.best is not None and self.best.cost[:2] < (0, level):
                return
            self.exact &= level in problem.levels[first : first + 1] or len(problem.levels) - first <= MAX_LEVELS
            self._level, self._work, self._prices = level, 0, {}
            self._floor = self._bound(0, 0, problem.admit(level, self._only))
            for self._greedy in (True, False) if len(problem.members) > 1 else (False,):
                await self._descend()
                if self.best is not None:
                    self._work = max(self._work, problem.work_limit - MAX_IMPROVING)

    async def _descend(self) -> None:
        """Walk the tree of choices depth first. A stack of generators replaces recursion, as groups can be large."""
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
            for each in reversed(stack):
                await each.aclose()

    def _choices(self, step: SearchScope | MemberStep) -> AsyncGenerator[bool, None]:
        """Make each promising choice of a step in turn, yield, and take the choice back."""
        self._spend(_STEP + self._problem.ranking_work)
        return self._domains(step) if isinstance(step, SearchScope) else self._candidates(step)

    async def _domains(self, scope: SearchScope) -> AsyncGenerator[bool, None]:
        for need, region in self._problem.domains(scope):
            if not self._promising(self._bound(self._violations, self._items, need)) or self._is_tired():
                return
            scope.region, before = region, self._completed
            yield True
            if self._greedy and self._completed > before and scope is not self._problem.steps[0]:
                return

    async def _candidates(self, member: MemberStep) -> AsyncGenerator[bool, None]:
        problem = self._problem
        rest = self._bound(self._violations, self._items, problem.need(member))
        if not self._promising(rest):
            return
        shape, tried = problem.shapes[member.item.uid], []
        async with aclosing((self._cheapest if self._greedy else self._options)(member, shape)) as options:
            async for row, covers in options:
                for cover in covers:
                    if self._promising(max(rest, self._with(cover))) and not self._is_tired():
                        undo = self._apply(member, row, cover)
                        yield True
                        self._revert(member, row, cover, undo)
                if self._greedy or not self._promising(rest) or self._is_tired():
                    break
                if problem.simple:
                    tried.append((member.scope, shape, row))
                    self._exhausted[tried[-1]] += 1
        self._exhausted.subtract(tried)

    async def _options(self, member: MemberStep, shape: MemberShape) -> AsyncGenerator[tuple[int, list[Cover]], None]:
        """Yield rows with their covers, roughly the cheapest first."""
        problem = self._problem
        rows, needs = problem.ranked(member)
        for start in range(0, len(rows), BATCH):
            priced: list[tuple[Cost, int, int, list[Cover]]] = []
            for row, need in zip(rows[start : start + BATCH].tolist(), needs[start:][:BATCH].tolist(), strict=True):
                if not self._promising(bound := self._bound(self._violations, self._items, need)):
                    break
                if self._exhausted[member.scope, shape, row] or self._is_known_tie(member, row, bound):
                    continue
                found = await problem.covers(member, row, self._level, self._only, self._victims, self._placed)
                self._spend(found.work)
                self.exact &= found.complete
                if covers := sorted(found.covers, key=self._with):
                    priced.append((self._with(covers[0]), len(priced), row, covers))
            for _, _, row, covers in sorted(priced):
                yield row, covers
            if not self._promising(self._bound(self._violations, self._items, needs[start:][:BATCH][-1])):
                return
            if self._is_tired():
                return
            await problem.scenario.context.pause()

    def _is_known_tie(self, member: MemberStep, row: int, bound: Cost) -> bool:
        """Whether a row can only tie with the best solution, and enough rows with items like its own were tried."""
        key = (member.item.uid, self._problem.likeness(row))
        self._alike[key] += 1
        if self.best is None or max(bound, self._floor) < self.best.cost or self._alike[key] <= MAX_ALIKE:
            return False
        self._tie_work += _STEP // 2
        return True

    async def _cheapest(self, member: MemberStep, shape: MemberShape) -> AsyncGenerator[tuple[int, list[Cover]], None]:
        """Yield the cheapest row that a short scan finds.

        The index knows no budgets and no groups, so its best rows may be expensive. Their real prices are remembered,
        and the next member scans other rows first.
        """
        problem, now = self._problem, Cost(self._violations, 0, self._items)
        rows, needs = problem.ranked(member)
        prices = self._prices.setdefault(shape, np.zeros(len(problem.room.columns)))
        needs = np.maximum(needs, prices[rows])
        best: tuple[float, int, Cover] | None = None
        for count, at in enumerate(np.argsort(needs, kind="stable")[:MAX_SCAN].tolist()):
            if best is not None and (best[0] <= needs[at] or (count >= BATCH and best[0] < _VIOLATION)):
                break
            row = rows.item(at)
            found = await problem.covers(member, row, self._level, self._only, self._victims, self._placed)
            self._spend(found.work)
            prices[row] = inf
            if found.covers:
                cost = self._with(cover := min(found.covers, key=self._with))
                prices[row] = (cost.violations - now.violations) * _VIOLATION + cost.items - now.items
                best = min(best or (inf, row, cover), (prices.item(row), row, cover), key=itemgetter(0))
            await problem.scenario.context.pause()
        if best is not None:
            yield best[1], [best[2]]

    async def _complete(self) -> None:
        """Record the current placement if it is valid and the best so far."""
        problem, scenario = self._problem, self._problem.scenario
        victims, placed = list(self._victims), tuple(self._placed)
        self._completed += 1
        if not problem.simple:
            self._spend(_STEP * len(placed))
            if not await scenario.holds(victims, placed):
                return
            victims = await scenario.spare(scenario.units.reprieve_order(victims), placed, simple=False)
        cost = cost_of(scenario.units, victims)
        if scenario.units.rules.hard_budgets and cost.violations:
            return
        if self.best is None or cost < self.best.cost:
            self.best, self._tie, self._tie_work = Solution(placed, tuple(victims), cost), _NO_TIE, 0
        elif cost == self.best.cost:
            if self._tie is _NO_TIE:
                self._tie = self._tie_breakers(self.best.victims)
            if (tie := self._tie_breakers(victims)) < self._tie:
                self.best, self._tie = Solution(placed, tuple(victims), cost), tie

    def _tie_breakers(self, victims: Collection[Unit]) -> tuple[float, ...]:
        """Rank equal costs by the harm that they do. The lowest is best."""
        scenario = self._problem.scenario
        before = scenario.templates_filtered
        tied, stranded = scenario.immobile(victims)
        self._spend(_STEP + (scenario.templates_filtered - before) * (1 + len(self._problem.room.columns) // 100))
        ready = sum(not item.unready for unit in victims for item in unit.items)
        priorities = sum(unit.priority * len(unit.items) for unit in victims)
        started = min((unit.started for unit in victims), default=inf)
        return broken_gangs(scenario.units, victims), tied, ready, stranded, priorities, -started

    def _bound(self, violations: int, items: int, more: float) -> Cost:
        if more == inf:
            return Cost(2**62, 0, 0)
        return Cost(violations, self._level if items or more else NO_PRIORITY, items + int(more))

    def _with(self, cover: Cover) -> Cost:
        """Return the cost so far with the victims of one more member."""
        units, violations = self._problem.scenario.units, self._violations
        if covered := [unit for unit in cover if unit.budgets]:
            spent = dict(self._spent)
            violations += sum(units.charge(unit, spent) for unit in covered)
        return self._bound(violations, self._items, sum(len(unit.items) for unit in cover))

    def _promising(self, bound: Cost) -> bool:
        if bound.violations > (0 if self._problem.scenario.units.rules.hard_budgets else 2**61):
            return False
        if self.best is None:
            return True
        bound = max(bound, self._floor)
        return bound < self.best.cost or (bound == self.best.cost and bound.items > 0 and self._tie_work < PATIENCE)

    def _is_tired(self) -> bool:
        """Whether the run has used up its work. An item without a group keeps looking until it breaks no budget."""
        alone = len(self._problem.members) == 1
        if self._work < self._problem.work_limit or (alone and (self.best is None or self.best.cost.violations)):
            return False
        self.exact &= self.best is not None and self.best.cost <= self._floor
        return True

    def _spend(self, work: int) -> None:
        self._work += work
        self._tie_work += work

    def _apply(self, member: MemberStep, row: int, cover: Cover) -> _Undo:
        problem, undo = self._problem, (self._violations, self._items, self._spent)
        if any(unit.budgets for unit in cover):
            self._spent = dict(self._spent)
        for unit in cover:
            self._violations += problem.scenario.units.charge(unit, self._spent)
            self._items += len(unit.items)
            self._victims[unit] = None
        self._placed.append(Placed(member.item, problem.room.columns.uids[row]))
        problem.room.change(problem.ask(member.item), row, cover, 1)
        self._forget_prices(row, cover)
        return undo

    def _revert(self, member: MemberStep, row: int, cover: Sequence[Unit], undo: _Undo) -> None:
        self._violations, self._items, self._spent = undo
        for unit in cover:
            del self._victims[unit]
        self._placed.pop()
        self._problem.room.change(self._problem.ask(member.item), row, cover, -1)
        self._forget_prices(row, cover)

    def _forget_prices(self, row: int, cover: Sequence[Unit]) -> None:
        if self._greedy:
            changed = [row, *(at for unit in cover for at in self._problem.room.freed_by(unit))]
            for prices in self._prices.values():
                prices[changed] = 0
