"""Searches for a group's victims and placement together, by branch and bound.

A *unit* is a set of victims that can only go together: one Pod, or a gang that is evicted whole. A *cover* is a minimal
set of units whose eviction makes an item fit on one row (candidate).

The search takes the steps of its `Problem` in order. A step chooses a topology domain for a group, or a row and a cover
for one member. A branch is cut off when its cost so far, plus a lower bound for the remaining members, cannot beat the
best solution.

1. Find the lowest priority whose victims could free enough.
2. In each round, from the lowest priority up, a greedy pass gives each member the cheapest row that it finds. That ends
   with the first solution that breaks no budget.
3. A full pass backtracks through each round that can still win, from the highest down. The rounds share SEARCH_WORK.

For example, two Pods of 4 cpu must share a rack, and all Nodes have 4 cpu and are full. In rack a each Node runs one
Pod, and in rack b four Pods, all of priority 0. The bounds are 2 and 8 victims. The greedy pass finds a solution with 2
victims in rack a, so rack b is never entered.

The bounds cannot show that six members must stop two gangs of four. Where such gangs decide the cost in a large pool, a
full pass would use up its work in vain, so the search accepts the greedy result.

A *round* allows victims up to one priority. *Work* counts the effort in place of time, so that results are repeatable.
"""

from abc import ABC, abstractmethod
from bisect import bisect_left
from collections import Counter
from collections.abc import AsyncGenerator, Hashable, Iterable, Iterator
from contextlib import aclosing
from itertools import chain
from math import inf
from typing import TYPE_CHECKING, ClassVar, Final, NamedTuple

import numpy as np

from berth_server.placement.preemption.search.cost import NO_PRIORITY, Cost, Solution, by_evictions, cost_of
from berth_server.placement.preemption.search.covers import Cover
from berth_server.placement.preemption.search.estimates import IDLE_PRICE, RowEstimates
from berth_server.placement.preemption.search.harm import BestSoFar
from berth_server.placement.preemption.search.item_arrays import Floats
from berth_server.placement.preemption.search.problem import Problem
from berth_server.placement.preemption.search.search_round import SearchRound
from berth_server.placement.preemption.search.steps import MemberStep, SearchScope, SearchStep
from berth_server.placement.preemption.search.units import Unit
from berth_server.placement.preemption.search.work import (
    MAX_TIE_WORK,
    ROWS_PER_BATCH,
    SEARCH_WORK,
    STEP_WORK,
    SUBSET_WORK,
    sample_priorities,
)
from berth_server.state.view import Rows

if TYPE_CHECKING:
    from berth_server.placement.preemption.search.filter_summaries import FilterSummary


_Choices = AsyncGenerator[bool, None]
"""The choices of one step. Advancing the generator takes its last choice back, makes the next one, and yields True."""
MAX_ROWS_FOR_PROOF: Final = 32
"""In a pool up to this size the search never stops early, because a full pass can try most combinations of gangs."""
_OTHER_OPENINGS: Final = 2
"""With how many further sizes of gang the greedy pass starts again."""


class VictimSearch:
    """One search for one set of members. After `run`, `best` has the result, and `exact` says whether it is optimal."""

    def __init__(self, problem: Problem, best: Solution | None = None, only: frozenset[Unit] | None = None) -> None:
        """`best` is a solution to beat. With `only`, no other unit is considered, and costs are `by_evictions`.

        A subset of victims never stops more work, so that search only has to make the set smaller.
        """
        self.exact = problem.only_capacity_matters  # only then do the bounds prove an optimum
        self.accepts_greedy = False
        """Whether the result is optimal in budgets and priority, and no further search should look for other gangs."""
        self._is_out_of_work = False
        self._problem = problem
        self._only = only
        self._best = BestSoFar(best, hard_budgets=problem.scenario.units.rules.hard_budgets)

    @property
    def best(self) -> Solution | None:
        """The best solution that is known."""
        return self._best.solution

    @property
    def is_cut_short(self) -> bool:
        """Whether a limit has made the search skip something that might be cheaper."""
        return not self.exact if self._problem.only_capacity_matters else self._is_out_of_work

    def skip_ties(self) -> None:
        """Do not look for solutions that only tie with the one to beat."""
        self._best.tie_work = MAX_TIE_WORK

    async def run(self) -> None:
        """Search one round for each priority that is worth it. Raises PinnedError and PluginError."""
        sufficient = self._sufficient_priorities()
        priorities = sample_priorities(sufficient)
        scenario = self._problem.scenario
        end_of_work = scenario.work + (SEARCH_WORK if self._only is None else SUBSET_WORK)

        # A greedy solution gives a group's search a bound to prune with. One member needs it only among gangs.
        if len(self._problem.members) > 1 or self._problem.capacity.has_gangs:
            for max_priority in priorities:
                if self._is_solved_below(max_priority):
                    break
                work = max(self._problem.greedy_work, (end_of_work - scenario.work) // 3)
                await self._place_greedily(self._new_round(max_priority, work))

        if priorities and self._should_accept_greedy(priorities[0]):
            self.accepts_greedy = self._problem.only_capacity_matters
            # What is left is to compare ties, unless that work is too little for a single placement.
            placement_work = len(self._problem.steps) * (STEP_WORK + self._problem.ranking_work)
            end_of_work = scenario.work + (MAX_TIE_WORK if placement_work < MAX_TIE_WORK else 0)

        open_priorities = [priority for priority in priorities if not self._is_solved_below(priority)]
        while open_priorities:
            work_left = end_of_work - scenario.work
            work = work_left if len(open_priorities) == 1 else work_left // 2
            max_priority = open_priorities.pop()  # the highest admits the most victims, so it is likeliest to succeed
            await self._backtrack(self._new_round(max_priority, work))
            open_priorities = [priority for priority in open_priorities if not self._is_solved_below(priority)]

        if not all(self._is_solved_below(skipped) for skipped in set(sufficient).difference(priorities)):
            self.exact = False

    def _sufficient_priorities(self) -> list[int]:
        """Return the priorities up to which the victims could free enough, in ascending order."""

        def could_be_enough(max_priority: int) -> bool:
            self._problem.ranking.switch_admitted_to(max_priority, self._only)
            return self._problem.ranking.total_need() < inf

        # A higher priority only admits more victims, so bisection finds the lowest that could be enough.
        priorities = self._problem.priorities
        if self._only is not None:
            priorities = sorted({NO_PRIORITY, *(unit.priority for unit in self._only)})
        first = bisect_left(priorities, True, key=could_be_enough)
        return priorities[first:]

    def _should_accept_greedy(self, lowest_priority: int) -> bool:
        """Whether only gangs of the mode `single` keep the bounds from proving the greedy result in a large pool."""
        capacity = self._problem.capacity
        if not capacity.has_gangs or len(capacity.columns) <= MAX_ROWS_FOR_PROOF:
            return False
        if self.best is None or self.best.cost.violations or self.best.cost.priority > lowest_priority:
            return False
        if any(unit.group is None and any(unit.gangs) for unit in self.best.victims):
            return True
        return self._problem.ranking.rests_on_gangs()

    def _is_solved_below(self, priority: int) -> bool:
        """Whether victims of this priority are needless. They would be worth trying only to save a budget."""
        if self.best is None or self.best.cost.violations:
            return False
        return self.best.cost.priority < priority

    def _new_round(self, max_priority: int, work: int) -> SearchRound:
        return SearchRound(self._problem, self._best, max_priority, self._only, work)

    async def _place_greedily(self, search_round: SearchRound) -> None:
        """Run greedy passes until one has broken no further member's constraints."""
        fragile_uids = self._problem.constraints.fragile_uids
        known_count = -1
        while known_count < len(fragile_uids) and not search_round.stop_if_out_of_work():
            known_count = len(fragile_uids)
            await _GreedyPass(search_round).walk()

    async def _backtrack(self, search_round: SearchRound) -> None:
        if not search_round.stop_if_out_of_work():
            await _FullPass(search_round).walk()
        self._is_out_of_work |= search_round.is_out_of_work
        if not search_round.is_exhaustive:
            self.exact = False


class _SearchPass(ABC):
    """One depth-first walk through the choices. The subclasses decide which rows and domains are tried."""

    _TRUSTS_ESTIMATES: ClassVar[bool] = False

    def __init__(self, search_round: SearchRound) -> None:
        self._round = search_round
        self._problem = search_round.problem
        self._branch = search_round.branch
        self._complete_placements = 0
        """How often the pass has placed all members."""

    async def walk(self) -> None:
        """Walk the tree of choices, and propose each complete placement as a solution.

        The stack has one generator for each step that is being decided. That replaces recursion, because a group can
        have thousands of members.
        """
        steps = self._problem.steps
        stack = [self._start_step(steps[0])]
        try:
            while stack:
                await self._problem.scenario.context.pause()
                has_chosen = await anext(stack[-1], False)
                if not has_chosen:
                    stack.pop()
                elif len(stack) < len(steps):
                    next_step = steps[len(stack)]
                    stack.append(self._start_step(next_step))
                else:
                    self._complete_placements += 1
                    await self._propose_branch()
        finally:
            for choices in reversed(stack):
                await choices.aclose()

    def _start_step(self, step: SearchStep) -> _Choices:
        self._round.spend(STEP_WORK + self._problem.ranking_work)
        if isinstance(step, SearchScope):
            return self._choose_domains(step)
        return self._choose_rows(step)

    async def _choose_domains(self, scope: SearchScope) -> _Choices:
        """Choose each promising domain for a group in turn, the cheapest first."""
        for need, region in self._problem.ranking.rank_domains(scope, by_estimate=self._TRUSTS_ESTIMATES):
            if not self._is_worth_trying(self._branch.lower_bound(need)):
                return
            scope.region = region
            placements_before = self._complete_placements
            yield True
            has_placed_all = self._complete_placements > placements_before
            if has_placed_all and not self._compares_domains_of(scope):
                return

    @abstractmethod
    def _compares_domains_of(self, scope: SearchScope) -> bool:
        """Whether to try further domains for a group after one has led to a complete placement."""

    @abstractmethod
    def _choose_rows(self, member: MemberStep) -> _Choices:
        """Choose rows and covers for a member."""

    def _bound_from(self, member: MemberStep) -> Cost:
        """Return the least cost of the branch once this member and the later ones are placed."""
        return self._branch.lower_bound(self._problem.ranking.remaining_need(member))

    def _is_worth_evicting(self, cover: Cover, branch_bound: Cost) -> bool:
        return self._is_worth_trying(max(branch_bound, self._branch.cost_with(cover)))

    def _is_worth_trying(self, bound: Cost) -> bool:
        return self._round.is_promising(bound) and not self._round.stop_if_out_of_work()

    async def _propose_branch(self) -> None:
        """Make the current branch, which has all members, the best solution if it is valid and better."""
        solution = await self._confirm_branch()
        best = self._round.best
        if solution is None or not best.is_allowed(solution.cost):
            return
        if best.solution is None or solution.cost < best.solution.cost:
            best.replace(solution)
        elif solution.cost == best.solution.cost:
            # The lower harm decides a tie. Measuring it runs the filters, so that is put off until there is a tie.
            if best.harm is None:
                best.harm = self._round.measure_harm(best.solution)
            harm = self._round.measure_harm(solution)
            if harm < best.harm:
                best.replace(solution, harm)

    async def _confirm_branch(self) -> Solution | None:
        """Return the current branch as a solution, or None if the filters reject it."""
        scenario = self._problem.scenario
        victims = list(self._branch.victims)
        placed = tuple(self._branch.placed)
        if not self._problem.only_capacity_matters:
            # The covers were chosen member by member, and a later member or victim can break an earlier one's affinity.
            all_pass = self._problem.constraints.all_pass
            if not await all_pass(victims, placed):
                return None
            victims = await scenario.spare(scenario.units.reprieve_order(victims), placed, all_pass)
            self._round.spend(STEP_WORK + len(victims))
        solution = Solution(placed, tuple(victims), cost_of(scenario.units, victims))
        return solution if self._branch.counts_gangs else by_evictions(solution)


class _GreedyPass(_SearchPass):
    """Gives each member only the cheapest row that a short scan finds."""

    _TRUSTS_ESTIMATES = True

    def __init__(self, search_round: SearchRound) -> None:
        super().__init__(search_round)
        self._scan = GreedyRowScan(search_round)

    def _compares_domains_of(self, scope: SearchScope) -> bool:
        # Only the outermost domains are compared, or the work would multiply with the depth of the tree.
        return scope is self._problem.steps[0]

    async def _choose_rows(self, member: MemberStep) -> _Choices:
        async with aclosing(self._find_choices(member)) as choices:
            async for choice in choices:
                self._branch.add(member.item, choice.row, choice.cover)
                self._scan.forget_prices(choice)
                yield True
                self._scan.forget_prices(choice)
                self._branch.undo()

    async def _find_choices(self, member: MemberStep) -> AsyncGenerator["RowChoice", None]:
        if paid_for := await self._scan.find_paid_for(member):
            yield paid_for
            return
        branch_bound = self._bound_from(member)
        if not self._round.is_promising(branch_bound):
            return
        ranked = self._problem.ranking.estimate_rows(member)
        for rows in chain([ranked], self._other_openings(member, ranked, branch_bound)):
            choice = await self._scan.find_cheapest(member, rows)
            if choice is not None and self._is_worth_evicting(choice.cover, branch_bound):
                yield choice

    def _other_openings(self, member: MemberStep, ranked: RowEstimates, branch_bound: Cost) -> Iterator[RowEstimates]:
        """For the first member that stops any work, yield the rows of other sizes of gang, while those may be cheaper.

        For example, eight members take three lone Pods and then a gang of nine, which alone would have been enough.
        """
        if self._branch.stoppage.count or not ranked.gang_prices.any() or ranked.estimates[0] < 1:
            return
        first_price = ranked.gang_prices[0]
        other_prices = [price for price in dict.fromkeys(ranked.gang_prices.tolist()) if price not in (0, first_price)]
        for price in other_prices[:_OTHER_OPENINGS]:
            has_price = ranked.gang_prices == price
            opening = RowEstimates(ranked.rows[has_price], ranked.estimates[has_price], ranked.gang_prices[has_price])
            expected = self._branch.lower_bound(opening.estimates[0] * member.members_left)
            if self._round.best.is_beaten_by(max(branch_bound, expected)):
                self._scan = GreedyRowScan(self._round)  # the known prices were shared among fewer members
                yield opening


class _FullPass(_SearchPass):
    """Tries every promising domain, row and cover, until the round's work is used up."""

    def __init__(self, search_round: SearchRound) -> None:
        super().__init__(search_round)
        self._scan = FullRowScan(search_round)

    def _compares_domains_of(self, scope: SearchScope) -> bool:  # noqa: ARG002
        return True

    async def _choose_rows(self, member: MemberStep) -> _Choices:
        branch_bound = self._bound_from(member)
        if not self._round.is_promising(branch_bound):
            return
        excluded_rows = []
        async with aclosing(self._scan.list_options(member)) as options:
            async for option in options:
                for cover in option.covers:
                    if not self._is_worth_evicting(cover, branch_bound):
                        break
                    if await self._round.passes_constraints(member, option.row, cover):
                        self._branch.add(member.item, option.row, cover)
                        yield True
                        self._branch.undo()
                if not self._is_worth_trying(branch_bound):
                    break
                if self._problem.only_capacity_matters:  # only then are equal members interchangeable
                    self._scan.exclude_for_equal_members(member, option.row)
                    excluded_rows.append(option.row)
        self._scan.include_again(member, excluded_rows)


MAX_SCANNED_ROWS: Final = 200
"""How many rows the greedy pass prices for one member.

In a cluster where every row breaks a budget, the pass would otherwise price all rows for every member.
"""
_VIOLATION_PRICE: Final = 2.0**30
"""The price of an eviction beyond a budget. It exceeds any count of items, so one float orders rows as Cost does."""
_UNKNOWN_PRICE: Final = 0.0
"""The price of a row that has not been priced. No real price is lower, so the row's rank alone decides."""


class RowChoice(NamedTuple):
    """A row for a member, and the victims to evict for it."""

    row: int
    cover: Cover


class RowOption(NamedTuple):
    """A row for a member, and the sets of victims that would free it."""

    row: int
    covers: list[Cover]
    """The cheapest comes first."""
    lowest_cost: Cost


class GreedyRowScan:
    """For the greedy pass: finds one cheap row for a member.

    The ranking of the rows comes from arithmetic that ignores budgets and estimates groups, so a row near the top may
    turn out to be expensive. Only its covers show a row's real cost. Listing covers is slow, so both scans do that
    for a few rows at a time.

    It remembers the real price of each row that it has read, so that the next member scans other rows first.
    """

    def __init__(self, search_round: SearchRound) -> None:
        self._round = search_round
        self._problem = search_round.problem
        self._known_prices: dict[FilterSummary, Floats] = {}

    async def find_paid_for(self, member: MemberStep) -> RowChoice | None:
        """Return a row of the gang that was stopped last, if it adds no cost. That saves a ranking of all rows."""
        idled_rows = self._round.branch.last_idled_rows
        if not idled_rows:
            return None
        rows, _ = self._problem.ranking.places_on(member, idled_rows)
        for row in rows[:ROWS_PER_BATCH].tolist():
            cover, price = await self._price_row(member, row)
            if price <= IDLE_PRICE:
                return RowChoice(row, cover)
        return None

    async def find_cheapest(self, member: MemberStep, ranked: RowEstimates) -> RowChoice | None:
        """Return the cheapest row that a short scan finds, or None if no scanned row can take the member."""
        rows = ranked.rows
        prices = self._prices_for(member)
        estimates = np.maximum(ranked.estimates, prices[rows])
        positions = np.argsort(estimates, kind="stable")[:MAX_SCANNED_ROWS]

        best: RowChoice | None = None
        best_price = inf
        scanned = 0
        for position in positions.tolist():
            # After one batch of rows, any cover that breaks no budget is good enough.
            is_good_enough = scanned >= ROWS_PER_BATCH and best_price < _VIOLATION_PRICE
            if best is not None and (best_price <= estimates[position] or is_good_enough):
                break
            row = rows.item(position)
            cover, price = await self._price_row(member, row)
            prices[row] = price
            # The estimates do not know that the branch has used up a gang's spare members, so scan past all its rows.
            if ranked.gang_prices[position] or not self._stops_gang(cover):
                scanned += 1
            if price < best_price:
                best = RowChoice(row, cover)
                best_price = price
            await self._problem.scenario.context.pause()
        return best

    def _prices_for(self, member: MemberStep) -> Floats:
        """Return the known price of each row. Members that no filter can tell apart share the array."""
        filter_summary = self._problem.filter_summaries[member.item.uid]
        if filter_summary not in self._known_prices:
            self._known_prices[filter_summary] = np.full(len(self._problem.capacity.columns), _UNKNOWN_PRICE)
        return self._known_prices[filter_summary]

    async def _price_row(self, member: MemberStep, row: int) -> tuple[Cover, float]:
        """Return a row's cheapest cover, and what that adds to the cost. The price is infinite if there is no cover."""
        branch = self._round.branch
        found = await self._round.find_covers(member, row)
        for cover in sorted(found.covers, key=branch.cover_sort_key):
            if await self._round.passes_constraints(member, row, cover):
                break
        else:
            return (), inf
        cost = branch.cost_with(cover)
        added_violations = cost.violations - branch.violations
        added_items: float = cost.stopped - branch.stoppage.count
        if cover and not added_items:
            added_items = IDLE_PRICE
        elif member.members_left > 1 and self._stops_gang(cover):
            added_items /= self._count_served(member, row, cover)
        return cover, added_violations * _VIOLATION_PRICE + added_items

    def _stops_gang(self, cover: Cover) -> bool:
        """Whether a cover stops a gang of several members that works in the current branch."""
        branch = self._round.branch
        stopping = branch.stoppage_with(cover).gangs[len(branch.stoppage.gangs) :]
        return any(len(gang.members) > 1 for gang in stopping)

    def _count_served(self, member: MemberStep, row: int, cover: Cover) -> float:
        """Count this member, and the later ones that fit in the places of the gangs which its cover stops."""
        branch = self._round.branch
        branch.add(member.item, row, cover)
        _, places = self._problem.ranking.places_on(member, branch.last_idled_rows)
        branch.undo()
        return min(1 + float(places.sum()), member.members_left)

    def forget_prices(self, choice: RowChoice) -> None:
        """Drop the known prices of the rows whose capacity the branch's last choice has changed."""
        changed_rows = [choice.row, *self._round.branch.last_idled_rows]
        for unit in choice.cover:
            changed_rows.extend(self._problem.capacity.freed_by(unit).keys())
        for prices in self._known_prices.values():
            prices[changed_rows] = _UNKNOWN_PRICE


class FullRowScan:
    """For the full pass: lists every row that is worth trying for a member."""

    def __init__(self, search_round: SearchRound) -> None:
        self._round = search_round
        self._problem = search_round.problem
        self._excluded: Counter[Hashable] = Counter()

    async def list_options(self, member: MemberStep) -> AsyncGenerator[RowOption, None]:
        """Yield the rows for a member, roughly the cheapest first."""
        search_round = self._round
        rows, needs = self._problem.ranking.rank_rows(member)
        for start in range(0, len(rows), ROWS_PER_BATCH):
            batch_rows = rows[start : start + ROWS_PER_BATCH]
            batch_needs = needs[start : start + ROWS_PER_BATCH]
            for option in await self._price_batch(member, batch_rows, batch_needs):
                yield option

            # The rows are sorted by their bounds, so if the last of this batch cannot win, no later one can.
            if not search_round.is_promising(search_round.branch.lower_bound(batch_needs[-1])):
                return
            if search_round.stop_if_out_of_work():
                return
            await self._problem.scenario.context.pause()

    async def _price_batch(self, member: MemberStep, rows: Rows, needs: Floats) -> list[RowOption]:
        """List the covers of some rows. Return the rows that have any, the cheapest first."""
        branch = self._round.branch
        options = []
        for row, need in zip(rows.tolist(), needs.tolist(), strict=True):
            bound = branch.lower_bound(need)
            if not self._round.is_promising(bound):
                break
            if self._excluded[self._exclusion_key(member, row)]:
                continue
            found = await self._round.find_covers(member, row)
            if not found.complete:
                self._round.is_exhaustive = False
            if found.covers:
                covers = sorted(found.covers, key=branch.cover_sort_key)
                options.append(RowOption(row, covers, lowest_cost=branch.cost_with(covers[0])))
        return sorted(options, key=lambda option: option.lowest_cost)

    def exclude_for_equal_members(self, member: MemberStep, row: int) -> None:
        """Stop proposing a row, which `member` has tried in full, to the members that are interchangeable with it.

        For example, once all branches with replica 1 on Node a are tried, replica 2 on Node a would only repeat them.
        """
        self._excluded[self._exclusion_key(member, row)] += 1

    def include_again(self, member: MemberStep, rows: Iterable[int]) -> None:
        """Undo `exclude_for_equal_members` for these rows."""
        for row in rows:
            self._excluded[self._exclusion_key(member, row)] -= 1

    def _exclusion_key(self, member: MemberStep, row: int) -> Hashable:
        return member.scope, self._problem.filter_summaries[member.item.uid], row
