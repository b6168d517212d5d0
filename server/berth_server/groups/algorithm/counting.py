"""Evaluates a PodGroup of identical members by counting how many fit. The result equals that of the `filling` module.

Members are identical if they have the same shape, which means that no plugin can distinguish them. Each row (candidate)
fits a fixed number of such members, independent of other rows, so a topology domain fits the sum over its rows. A few
passes over all candidates give that sum for every domain. Members are placed only in the chosen domain.

For example, members of 4 cpu meet a rack whose Nodes have 10, 8 and 3 cpu free. The rack takes 2 + 2 + 0 members.
"""

from typing import Final

import numpy as np
from typing_extensions import override

from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import ALL
from berth_server.groups.algorithm.batch_placer import NO_ROW, BatchPlacer
from berth_server.groups.algorithm.bounds import copies
from berth_server.groups.algorithm.domain_evaluator import DomainEvaluator, Subject
from berth_server.groups.algorithm.scores import Load
from berth_server.groups.algorithm.shapes import Shapes
from berth_server.groups.algorithm.shortfall import leaf_outcome
from berth_server.groups.model.outcome import Outcome, Refused
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

_FEW: Final = 8
"""Selecting one row by index costs as much as reading this many rows of a slice."""
_ONLY_SHAPE: Final = 0
"""The index of the members' single shape."""
# The last argument of `Subject.explain` says whether the member is the first that does not fit in its domain.
_FIRST_REFUSAL: Final = True
_LATER_REFUSAL: Final = False


class CountingEvaluator(DomainEvaluator):
    """The DomainEvaluator for members of one shape."""

    def __init__(self, subject: Subject) -> None:
        """`subject` has the PodGroup (`leaf`), its shapes, and the rows of each domain to try (`places`)."""
        self._subject = subject
        (self._shape,) = subject.shapes.distinct

    @override
    async def outcomes(self) -> list[tuple[Outcome, Load]]:
        """Return each domain's outcome, without placements, and the usage that the members would add there."""
        subject = self._subject
        leaf = self._subject.leaf
        cycle = self._shape.cycle
        pool_size = len(cycle.view.columns)
        rows_of_places = np.concatenate(list(subject.places.values()))
        # A gang that is tied to one rack needs only a few rows of a large pool.
        evaluated_rows = np.sort(rows_of_places) if len(rows_of_places) * _FEW < pool_size else ALL
        takes = np.zeros(pool_size, np.int64)  # how many members each row takes
        codes = np.zeros(pool_size, np.uint8)  # why each row rejects one more member
        takes[evaluated_rows] = room(subject.shapes, evaluated_rows)
        codes[evaluated_rows] = filter_after(subject.shapes, evaluated_rows, takes[evaluated_rows])
        outcomes = []
        for place, rows in subject.places.items():
            await subject.context.pause()
            fitting = min(int(takes[rows].sum()), len(leaf.pending))
            first_refusal: tuple[Refused, ...] = ()
            if fitting < len(leaf.pending):
                first_left_over = leaf.pending[fitting]
                explanation = subject.explain(cycle, rows, codes[rows], _FIRST_REFUSAL)
                first_refusal = (Refused(first_left_over, explanation),)
            outcome = leaf_outcome(leaf, place, fitting, self._refusals(fitting), first_refusal)
            load = Load()
            if outcome.fits and fitting:
                load.add(subject.context, cycle.item, fitting)
            outcomes.append((outcome, load))
        return outcomes

    @override
    async def completed(self, outcome: Outcome) -> Outcome:
        """Return the outcome of the chosen domain with all its placements and refusals."""
        subject = self._subject
        cycle = self._shape.cycle
        rows = subject.places[outcome.region]
        refusals = self._refusals(outcome.found)
        # The first refusal already has its explanation. All later refusals share a second one.
        explanation = subject.explain(cycle, rows, cycle.filter(rows), _LATER_REFUSAL) if refusals > 1 else None
        # If the group does not fit, only the number of members matters, not their rows.
        chosen = await self._place(rows, outcome.found) if outcome.fits else [0] * outcome.found
        row_of_member = chosen + [NO_ROW] * refusals
        return await subject.with_members(outcome, row_of_member, explanations={_ONLY_SHAPE: explanation})

    async def _place(self, rows: Rows, count: int) -> list[int]:
        """Return the row of each of the first `count` members, if they are placed on these `rows` of one domain."""
        self._subject.shapes.reset()
        grid = BatchPlacer(self._subject.context, [rows])
        chosen: list[int] = []
        for batch in grid.batches([_ONLY_SHAPE] * count):
            (rows_in_domain,) = await grid.place(self._shape, batch.stop - batch.start)
            chosen += rows_in_domain.tolist()
        return chosen

    def _refusals(self, placed: int) -> int:
        """Count the members that are tried and rejected after `placed` members have fit.

        The evaluation stops at the rejection that makes the minimum unreachable.
        """
        left_over = len(self._subject.leaf.pending) - placed
        may_fail = self._subject.slack  # the members beyond those that the minimum needs
        return min(left_over, may_fail + 1)


def room(shapes: Shapes, rows: Rows | slice) -> Int64s:
    """Return how many members of the single shape fit on each of `rows`, up to the number of members.

    This is a bisection on all rows at once. Each probe puts members on the rows and asks the filters for one more.
    """
    shapes.reset()
    member_count = len(shapes.of_member)
    by_capacity = copies(shapes.distinct[0].cycle, member_count)[rows]  # how many members the free capacity takes
    low = np.zeros(len(by_capacity), np.int64)
    high = np.full(len(by_capacity), member_count, np.int64)
    # `low` members are known to fit on each row, and more than `high` do not. Usually capacity alone decides, and the
    # first two probes settle the row. The third settles rows that take one member, as with a host port.
    probes = iter((by_capacity, by_capacity + 1, 2))
    while (unsettled := low < high).any():
        probe = next(probes, (low + high + 1) // 2)  # after these three, bisect
        middle = np.minimum(np.maximum(probe, low + 1), high)
        # `middle` members fit if the last of them passes the filters beside the others.
        fits = filter_after(shapes, rows, np.maximum(middle - 1, 0)) == 0
        low = np.where(fits, middle, low)
        high = np.where(fits | ~unsettled, high, middle - 1)
    return low


def filter_after(shapes: Shapes, rows: Rows | slice, counts: Int64s) -> Codes:
    """Put exactly `counts` members of the single shape on `rows`, and return the filter codes for one more member."""
    (shape,) = shapes.distinct
    shapes.reset()
    shape.add(rows, counts)
    return shape.cycle.filter(rows)
