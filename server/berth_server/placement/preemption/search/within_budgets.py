"""Searches a small pool for victims that break no disruption budget, after `group_search` has found none.

That search spends its work on the number of victims, and its bounds ignore budgets. This one only asks whether there is
a way. So the units without a budget count as gone, and it goes row by row instead of member by member:

1. List the options of each row: how many members it can take, and which units with a budget must go for that.
2. Choose one option for each row, depth first. A branch ends once the options that the budgets still allow are too few.

For example, Node a takes a member if a replica of `web` or `db` goes, and Node b only if one of `web` goes. Each budget
allows one eviction. Choosing `web` on a leaves b without an option, so the search takes `db` there.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence
from contextlib import suppress
from operator import le, sub
from typing import Final, NamedTuple

import numpy as np

from berth_server.groups.model.outcome import Placed
from berth_server.objects.related import RelatedKey
from berth_server.placement.preemption.search.cost import Solution, cost_of
from berth_server.placement.preemption.search.covers import Cover, Covers
from berth_server.placement.preemption.search.item_arrays import Floats
from berth_server.placement.preemption.search.problem import Problem
from berth_server.placement.preemption.search.steps import MemberStep, SearchScope
from berth_server.placement.preemption.search.units import Unit
from berth_server.placement.preemption.search.work import BUDGET_WORK, STEP_WORK

MAX_ROWS: Final = 64
"""With more rows to choose from, listing the options alone would use up the work."""
_STEPS_FOR_COVERS: Final = 2**11
"""Enough to list all covers among eleven different units with budgets."""
_OPTIONS_PER_WORK: Final = 8

_Counts = tuple[int, ...]
"""A number of members for each class of interchangeable members."""


class _Option(NamedTuple):
    row: int
    members: _Counts
    cover: Cover
    charges: Counter[RelatedKey]
    """What the cover's single items cost each budget. A group is left out, because another row may have paid for it."""


class _OutOfWorkError(Exception):
    """The search has used up BUDGET_WORK."""


async def find_within_budgets(problem: Problem) -> Solution | None:
    """Return a solution without violations, with victims of the lowest priority for which one is found."""
    end_of_work = problem.scenario.work + BUDGET_WORK
    best = None
    with suppress(_OutOfWorkError):
        for max_priority in reversed(problem.priorities):
            if best is not None and best.cost.priority <= max_priority:
                continue
            found = await _BudgetSearch(problem, max_priority, end_of_work).run()
            if found is None:
                break
            best = found
    return best


class _BudgetSearch:
    """The search among the victims up to one priority."""

    def __init__(self, problem: Problem, max_priority: int, end_of_work: int) -> None:
        self._problem = problem
        self._scenario = problem.scenario
        self._budgets = problem.scenario.units.budgets
        self._max_priority = max_priority
        self._end_of_work = end_of_work
        self._dead_ends: set[Hashable] = set()

        classes: defaultdict[Hashable, list[MemberStep]] = defaultdict(list)
        for member in problem.members:
            classes[member.scope, problem.filter_summaries[member.item.uid]].append(member)
        self._classes = list(classes.values())
        self._requests = np.array([problem.capacity.amounts(members[0].item) for members in self._classes])

    async def run(self) -> Solution | None:
        ranking = self._problem.ranking
        ranking.switch_admitted_to(self._max_priority, only=None)
        scopes = [step for step in self._problem.steps if isinstance(step, SearchScope)]
        if len(scopes) > MAX_ROWS:
            return None
        for _ in self._choose_domains(scopes):
            await self._spend(STEP_WORK)
            rows_by_class = [set(ranking.unrounded_needs(members[0])[0].tolist()) for members in self._classes]
            rows = sorted(set[int]().union(*rows_by_class))
            if len(rows) > MAX_ROWS:
                continue
            options = [await self._list_options(row, rows_by_class) for row in rows]
            self._dead_ends.clear()
            if found := await self._complete([], options, lacking=tuple(map(len, self._classes))):
                return found
        return None

    def _choose_domains(self, scopes: Sequence[SearchScope]) -> Iterator[None]:
        """Yield after setting the regions of the scopes to each of their combinations."""
        if not scopes:
            yield
            return
        for _need, region in self._problem.ranking.rank_domains(scopes[0]):
            scopes[0].region = region
            yield from self._choose_domains(scopes[1:])

    # --- the options of one row ------------------------------------------------------------------------------------

    async def _list_options(self, row: int, rows_by_class: Sequence[set[int]]) -> list[_Option]:
        """Return a row's options, those with the most members first."""
        capacity = self._problem.capacity
        units = self._evictable_on(row)
        with_budget = [(unit, capacity.freed_by(unit)[row]) for unit in reversed(units) if unit.budgets]
        free = capacity.free_without(row, [unit for unit in units if not unit.budgets])

        options = []
        for members in await self._list_counts(row, rows_by_class, capacity.free_without(row, units)):
            if not self._problem.only_capacity_matters:
                placed = self._place([_Option(row, members, (), Counter())])
                if not await self._scenario.all_fit(units, placed):
                    continue
            covers = Covers(self._deficit(members, free).tolist(), with_budget, max_steps=_STEPS_FOR_COVERS)
            await self._spend(1 + covers.steps // 2)
            for cover in covers.minimal:
                single_items = [unit for unit in cover if len(unit.items) == 1]
                options.append(_Option(row, members, cover, _charges_of(single_items)))
        return sorted(options, key=lambda option: (-sum(option.members), len(option.cover)))

    def _evictable_on(self, row: int) -> list[Unit]:
        units = self._scenario.units.on(self._problem.capacity.columns.uids[row])
        admitted = [unit for unit in units if unit.priority <= self._max_priority]
        return [unit for unit in admitted if not self._budgets.count_violations([unit])]

    async def _list_counts(self, row: int, rows_by_class: Sequence[set[int]], free: Floats) -> list[_Counts]:
        """Return each mix of members, except the empty one, that fits into `free`."""
        mixes = [(0,) * len(self._classes)]
        for index, rows in enumerate(rows_by_class):
            if row not in rows:
                continue
            for mix in mixes.copy():
                for count in range(1, len(self._classes[index]) + 1):
                    await self._spend(1)
                    larger = (*mix[:index], count, *mix[index + 1 :])
                    if self._deficit(larger, free).any():
                        break
                    mixes.append(larger)
        return mixes[1:]

    def _deficit(self, members: _Counts, free: Floats) -> Floats:
        requested = np.dot(members, self._requests)
        return np.where(requested > 0, np.maximum(requested - free, 0.0), 0.0)

    # --- one option for each row -----------------------------------------------------------------------------------

    async def _complete(self, chosen: list[_Option], rows: list[list[_Option]], lacking: _Counts) -> Solution | None:
        """Add to the `chosen` options at most one for each of the other `rows`, until no member is `lacking`."""
        victims = {unit for option in chosen for unit in option.cover}
        charged = _charges_of(list(victims))
        allowed = self._budgets.allowed
        if any(count > allowed[key] for key, count in charged.items()):
            return None
        if not any(lacking):
            return await self._confirm(chosen)

        await self._spend(1)
        groups = frozenset(unit for unit in victims if len(unit.items) > 1)
        situation = (
            frozenset(options[0].row for options in rows if options),
            lacking,
            frozenset(charged.items()),
            groups,
        )
        if situation in self._dead_ends:
            return None
        self._dead_ends.add(situation)  # a success ends the whole search

        def is_open(option: _Option) -> bool:
            is_needed = all(map(le, option.members, lacking))
            return is_needed and all(charged[key] + count <= allowed[key] for key, count in option.charges.items())

        await self._spend(sum(map(len, rows)) // _OPTIONS_PER_WORK)
        open_rows = [still_open for options in rows if (still_open := list(filter(is_open, options)))]
        if not _may_be_enough(open_rows, lacking):
            return None

        first, *others = sorted(open_rows, key=len)  # the row with the fewest options fails soonest
        for option in first:
            if found := await self._complete([*chosen, option], others, tuple(map(sub, lacking, option.members))):
                return found
        return await self._complete(chosen, others, lacking)

    async def _confirm(self, chosen: Sequence[_Option]) -> Solution | None:
        """Return the solution with only the victims that it needs, or None if the filters reject it."""
        scenario = self._scenario
        placed = self._place(chosen)
        victims = {unit for option in chosen for unit in option.cover}
        for option in chosen:
            victims.update(unit for unit in self._evictable_on(option.row) if not unit.budgets)
        if not await scenario.all_fit(victims, placed):
            await self._spend(1)
            return None
        needed = await scenario.spare(scenario.units.reprieve_order(victims), placed)
        return Solution(placed, tuple(needed), cost_of(scenario.units, needed))

    def _place(self, options: Sequence[_Option]) -> tuple[Placed, ...]:
        """Return the members on the rows of these options, in the order of an ordinary evaluation."""
        uids = self._problem.capacity.columns.uids
        candidate_of: dict[str, str] = {}
        for index, members in enumerate(self._classes):
            candidates = [uids[option.row] for option in options for _ in range(option.members[index])]
            candidate_of.update(zip((member.item.uid for member in members), candidates, strict=False))
        items = (member.item for member in self._problem.members)
        return tuple(Placed(item, candidate_of[item.uid]) for item in items if item.uid in candidate_of)

    async def _spend(self, work: int) -> None:
        self._scenario.work += work
        if self._scenario.work > self._end_of_work:
            raise _OutOfWorkError
        await self._scenario.context.pause()


def _charges_of(units: Sequence[Unit]) -> Counter[RelatedKey]:
    return Counter(key for unit in units for budgets_of_item in unit.budgets for key in budgets_of_item)


def _may_be_enough(rows: Sequence[Sequence[_Option]], lacking: _Counts) -> bool:
    """Whether the largest options of the rows add up to the lacking members, in total and in each class."""
    if sum(sum(options[0].members) for options in rows) < sum(lacking):
        return False
    for index, count in enumerate(lacking):
        if sum(max(option.members[index] for option in options) for options in rows) < count:
            return False
    return True
