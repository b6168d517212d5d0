"""Evaluates a PodGroup of identical members by counting how many fit. The result equals that of the `filling` module.

Members are identical if they have the same shape, which means that no plugin can distinguish them. Each row (candidate)
fits a fixed number of such members, independent of other rows, so a topology domain fits the sum over its rows. A few
passes over all candidates give that sum for every domain. Members are placed only in the chosen domain.

For example, members of 4 cpu meet a rack whose Nodes have 10, 8 and 3 cpu free. The rack takes 2 + 2 + 0 members.

All this happens in the shapes' private view of the pool. `outcomes` fills every row of it, so that a refusal is
explained by a full domain. `completed` then clears the rows, and places the members of the chosen domain in order.
"""

from typing import Final

import numpy as np
from numpy.typing import NDArray
from typing_extensions import override

from berth_server.framework.contracts import NO_ROW, Codes
from berth_server.framework.cycle import ALL
from berth_server.groups.algorithm.batch_placer import BatchPlacer
from berth_server.groups.algorithm.bounds import count_copies_by_capacity
from berth_server.groups.algorithm.domain_evaluator import DomainEvaluator, LeafInRegions
from berth_server.groups.algorithm.scores import Load
from berth_server.groups.algorithm.shapes import Shapes
from berth_server.groups.algorithm.shortfall import leaf_outcome
from berth_server.groups.model.outcome import Outcome, Refused, Region
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

_COST_OF_INDEXING: Final = 8
"""Selecting one row by index costs as much as reading this many rows of a slice."""
_ONLY_SHAPE: Final = 0
"""The index of the members' single shape."""
_ANY_ROW: Final = 0
"""Stands for a member's row if the group does not fit. Then only the number of members matters."""
# The last argument of `LeafInRegions.explain` says whether the member is the first that does not fit in its domain.
_FIRST_REFUSAL: Final = True
_LATER_REFUSAL: Final = False


class CountingEvaluator(DomainEvaluator):
    """The DomainEvaluator for members of one shape."""

    def __init__(self, subject: LeafInRegions) -> None:
        """`subject` has the PodGroup (`leaf`), its shapes, and the rows of each domain to try (`regions`)."""
        self._subject = subject
        (self._shape,) = subject.shapes.distinct

    @override
    async def outcomes(self) -> list[tuple[Outcome, Load]]:
        """Return each domain's outcome, without placements, and the usage that the members would add there."""
        members_per_row, codes_when_full = self._fill_all_rows()
        outcomes = []
        for region, rows in self._subject.regions.items():
            await self._subject.context.pause()
            fitting = min(int(members_per_row[rows].sum()), len(self._subject.leaf.pending))
            outcome = self._outcome_of_domain(region, fitting, codes_when_full)
            load = Load()
            if outcome.fits and fitting:
                load.add(self._subject.context, self._shape.cycle.item, fitting)
            outcomes.append((outcome, load))
        return outcomes

    def _fill_all_rows(self) -> tuple[Int64s, Codes]:
        """Fill the rows of the view. Return for each row how many members it took, and why it rejects one more."""
        shapes = self._subject.shapes
        pool_size = len(self._shape.cycle.view.columns)
        rows = self._rows_to_evaluate(pool_size)

        members_per_row = np.zeros(pool_size, np.int64)
        members_per_row[rows] = count_fitting_members(shapes, rows)
        shapes.set_members_on_rows(rows, members_per_row[rows])
        codes_when_full = np.zeros(pool_size, np.uint8)
        codes_when_full[rows] = self._shape.cycle.filter(rows)
        return members_per_row, codes_when_full

    def _rows_to_evaluate(self, pool_size: int) -> Rows | slice:
        """Return the rows of the domains if they are few, as for a gang that is tied to one rack, or else all rows."""
        rows_of_domains = np.concatenate(list(self._subject.regions.values()))
        if len(rows_of_domains) * _COST_OF_INDEXING < pool_size:
            return np.sort(rows_of_domains)
        return ALL

    def _outcome_of_domain(self, region: Region, fitting: int, codes_when_full: Codes) -> Outcome:
        """Return the outcome of a domain that takes `fitting` members, with the refusal of the first one left over."""
        leaf = self._subject.leaf
        first_refusal: tuple[Refused, ...] = ()
        if fitting < len(leaf.pending):
            rows = self._subject.regions[region]
            explanation = self._subject.explain(self._shape.cycle, rows, codes_when_full[rows], _FIRST_REFUSAL)
            first_refusal = (Refused(leaf.pending[fitting], explanation),)
        return leaf_outcome(leaf, region, fitting, self._count_refusals(fitting), first_refusal)

    @override
    async def completed(self, outcome: Outcome) -> Outcome:
        """Return the outcome of the chosen domain with all its placements and refusals."""
        subject = self._subject
        cycle = self._shape.cycle
        rows = subject.regions[outcome.region]
        refusals = self._count_refusals(outcome.found)

        # The first refusal already has its explanation. All later refusals share a second one. It needs the full rows
        # that `outcomes` has left in the view, so it must be made before `_place` clears them.
        explanation = None
        if refusals > 1:
            explanation = subject.explain(cycle, rows, cycle.filter(rows), _LATER_REFUSAL)

        if outcome.fits:
            rows_of_placed = await self._place(rows, outcome.found)
        else:
            rows_of_placed = [_ANY_ROW] * outcome.found
        row_of_member = rows_of_placed + [NO_ROW] * refusals
        return await subject.complete_outcome(outcome, row_of_member, explanations={_ONLY_SHAPE: explanation})

    async def _place(self, rows: Rows, count: int) -> list[int]:
        """Return the row of each of the first `count` members, if they are placed on these `rows` of one domain."""
        self._subject.shapes.clear_rows()
        placer = BatchPlacer(self._subject.context, [rows])
        chosen: list[int] = []
        for batch in placer.batches([_ONLY_SHAPE] * count):
            (rows_in_domain,) = await placer.place(self._shape, batch.stop - batch.start)
            chosen += rows_in_domain.tolist()
        return chosen

    def _count_refusals(self, placed: int) -> int:
        """Count the members that are tried and rejected after `placed` members have fit.

        The evaluation stops at the rejection that makes the minimum unreachable.
        """
        left_over = len(self._subject.leaf.pending) - placed
        return min(left_over, self._subject.allowed_refusals + 1)


def count_fitting_members(shapes: Shapes, rows: Rows | slice) -> Int64s:
    """Return how many members of the single shape fit on each of `rows`, up to the number of members.

    This is a bisection on all rows at once. Each probe puts members on the rows and asks the filters for one more.
    """
    shapes.clear_rows()
    member_count = len(shapes.of_member)
    by_capacity = count_copies_by_capacity(shapes.distinct[0].cycle, member_count)[rows]
    # `low` members are known to fit on each row, and more than `high` do not.
    low = np.zeros(len(by_capacity), np.int64)
    high = np.full(len(by_capacity), member_count, np.int64)
    # Usually capacity alone decides, and the first two guesses settle the row. The third settles the rows that take one
    # member, as with a host port. After these three, bisect.
    first_guesses: list[Int64s | int] = [by_capacity, by_capacity + 1, 2]
    while (low < high).any():
        guess = first_guesses.pop(0) if first_guesses else (low + high + 1) // 2
        probe = np.minimum(np.maximum(guess, low + 1), high)  # the guess, limited to the counts that are still open
        fits = _do_members_fit(shapes, rows, probe)

        is_settled = low >= high
        low = np.where(fits, probe, low)
        high = np.where(fits | is_settled, high, probe - 1)
    return low


def _do_members_fit(shapes: Shapes, rows: Rows | slice, counts: Int64s) -> NDArray[np.bool_]:
    """Return for each row whether it takes its count of members: whether the last one passes beside the others."""
    all_but_last = np.maximum(counts - 1, 0)
    shapes.set_members_on_rows(rows, all_but_last)
    fits: NDArray[np.bool_] = shapes.distinct[0].cycle.filter(rows) == 0
    return fits
