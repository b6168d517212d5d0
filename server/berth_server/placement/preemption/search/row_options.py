"""Proposes rows (candidates) and victims for the next member of a group, for the two passes of a search.

The ranking of the rows comes from arithmetic that ignores budgets and the size of groups, so a row near the top may
turn out to be expensive. Only its covers show a row's real cost. Listing covers is slow, so both classes here do that
for a few rows at a time.
"""

from collections import Counter
from collections.abc import AsyncGenerator, Hashable, Iterable
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from berth_server.placement.preemption.search.cost import Cost
from berth_server.placement.preemption.search.covers import Cover
from berth_server.placement.preemption.search.item_arrays import Floats
from berth_server.placement.preemption.search.search_round import SearchRound
from berth_server.placement.preemption.search.steps import MemberStep
from berth_server.placement.preemption.search.work import ROWS_PER_BATCH
from berth_server.state.view import Rows

if TYPE_CHECKING:
    from berth_server.placement.preemption.search.filter_summaries import FilterSummary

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

    It remembers the real price of each row that it has read, so that the next member scans other rows first.
    """

    def __init__(self, search_round: SearchRound) -> None:
        self._round = search_round
        self._problem = search_round.problem
        self._known_prices: dict[FilterSummary, Floats] = {}

    async def find_cheapest(self, member: MemberStep) -> RowChoice | None:
        """Return the cheapest row that a short scan finds, or None if no scanned row can take the member."""
        rows, needs = self._problem.ranking.rank_rows(member)
        prices = self._prices_for(member)
        estimates = np.maximum(needs, prices[rows])
        positions = np.argsort(estimates, kind="stable")[:MAX_SCANNED_ROWS]

        best: RowChoice | None = None
        best_price = inf
        for scanned, position in enumerate(positions.tolist()):
            # After one batch of rows, any cover that breaks no budget is good enough.
            is_good_enough = scanned >= ROWS_PER_BATCH and best_price < _VIOLATION_PRICE
            if best is not None and (best_price <= estimates[position] or is_good_enough):
                break
            row = rows.item(position)
            cover, price = await self._price_row(member, row)
            prices[row] = price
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
        added_items = cost.items - branch.evicted_items
        return cover, added_violations * _VIOLATION_PRICE + added_items

    def forget_prices(self, choice: RowChoice) -> None:
        """Drop the known prices of the rows whose capacity changes if a choice is made or taken back."""
        changed_rows = [choice.row]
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
