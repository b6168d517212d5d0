"""Evaluates a PodGroup in all its topology domains at once, with arrays.

The code calls the PodGroup a *leaf* of its tree, and each domain, such as a rack, a *region*. Members have the same
*shape* if no plugin can tell them apart. A *refusal* is a member that fits nowhere in a region.

Placing 1,000 members one by one in each of 100 racks would be too slow. So an evaluator first only counts the members
that fit in each region (`outcomes`). The caller chooses a region, and gets the list of placements for that region alone
(`completed`). The result equals that of placing the members one by one.

`CountingEvaluator` does this for a single shape, and `MixedEvaluator` for several, such as a launcher and its workers.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, Final, Protocol

import numpy as np
from numpy.typing import NDArray
from typing_extensions import override

from berth_server.framework.cycle import ALL
from berth_server.framework.extension_points import NO_ROW, Codes
from berth_server.groups.algorithm.batch_placer import BatchPlacer
from berth_server.groups.algorithm.context import PlacementContext, chunks
from berth_server.groups.algorithm.feasibility import leaf_outcome
from berth_server.groups.algorithm.filling import Explain
from berth_server.groups.algorithm.member_rows import count_copies_by_capacity
from berth_server.groups.algorithm.scores import Load
from berth_server.groups.algorithm.shapes import Shapes
from berth_server.groups.model.outcome import Outcome, Placed, Refused, Region
from berth_server.groups.model.tree import Leaf
from berth_server.objects.frozen import Frozen
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows


class LeafInRegions(Frozen):
    """The input of a DomainEvaluator."""

    context: PlacementContext
    leaf: Leaf
    shapes: Shapes
    regions: dict[Region, Rows]
    """The rows of `shapes.view` in each region. Regions are in name order."""
    explain: Explain
    """Says why a member fits none of some rows."""

    @property
    def allowed_refusals(self) -> int:
        """The number of members that may fail to fit while the group still reaches its minimum.

        One more failure ends the evaluation of that region.
        """
        return len(self.leaf.pending) - self.leaf.needed

    async def complete_outcome(self, outcome: Outcome, rows: Sequence[int], explanations: dict[int, Any]) -> Outcome:
        """Fill in an outcome's placements and refusals.

        `rows` holds the row of each member that was tried, or NO_ROW. `explanations` says, by shape index, why members
        of that shape were refused. The outcome already has its first refusal.
        """
        candidate_uids = self.shapes.view.columns.uids
        group_fits = outcome.fits
        placed: list[Placed] = []
        refused: list[Refused] = []
        for chunk in chunks(range(len(rows))):
            await self.context.pause()
            for index in chunk:
                member = self.leaf.pending[index]
                row = rows[index]
                if row == NO_ROW:
                    shape = self.shapes.of_member[index]
                    refused.append(Refused(member, explanations[shape]))
                elif group_fits:
                    placed.append(Placed(member, candidate_uids[row]))

        later_refusals = refused[1:]
        return replace(outcome, placed=tuple(placed), refused=(*outcome.refused, *later_refusals))


class DomainEvaluator(Protocol):
    """Evaluates one leaf in many regions.

    Both methods raise PluginError. They raise IncomparableError if the members must be tried one by one instead.
    """

    async def outcomes(self) -> list[tuple[Outcome, Load]]:
        """Return each region's outcome and added load. An outcome lists no placements and only the first refusal."""
        ...

    async def completed(self, outcome: Outcome) -> Outcome:
        """Return one of the `outcomes` with all its placements and refusals filled in."""
        ...


_COST_OF_INDEXING: Final = 8
"""Selecting one row by index costs as much as reading this many rows of a slice."""
_ONLY_SHAPE: Final = 0
"""The index of the members' single shape."""
_ANY_ROW: Final = 0
"""Stands for a member's row if the group does not fit. Then only the number of members matters."""
# The last argument of `LeafInRegions.explain` says whether the member is the first that does not fit in its region.
_FIRST_REFUSAL: Final = True
_LATER_REFUSAL: Final = False


class CountingEvaluator(DomainEvaluator):
    """Evaluates a PodGroup of identical members by counting how many fit.

    Members are identical if they have the same shape, which means that no plugin can distinguish them. Each row
    (candidate) fits a fixed number of such members, independent of other rows, so a region fits the sum over
    its rows. A few passes over all candidates give that sum for every region. Members are placed only in the chosen
    region.

    For example, members of 4 cpu meet a rack whose Nodes have 10, 8 and 3 cpu free. The rack takes 2 + 2 + 0 members.

    All this happens in the shapes' private view of the pool. `outcomes` fills every row of it, so that a refusal is
    explained by a full region. `completed` then clears the rows, and places the members of the chosen region in order.
    """

    def __init__(self, subject: LeafInRegions) -> None:
        """`subject` has the PodGroup (`leaf`), its shapes, and the rows of each region to try (`regions`)."""
        self._subject = subject
        (self._shape,) = subject.shapes.distinct

    @override
    async def outcomes(self) -> list[tuple[Outcome, Load]]:
        """Return each region's outcome, without placements, and the usage that the members would add there."""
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
        """Return the rows of the regions if they are few, as for a gang that is tied to one rack, or else all rows."""
        rows_of_regions = np.concatenate(list(self._subject.regions.values()))
        if len(rows_of_regions) * _COST_OF_INDEXING < pool_size:
            return np.sort(rows_of_regions)
        return ALL

    def _outcome_of_domain(self, region: Region, fitting: int, codes_when_full: Codes) -> Outcome:
        """Return the outcome of a region that takes `fitting` members, with the refusal of the first one left over."""
        leaf = self._subject.leaf
        first_refusal: tuple[Refused, ...] = ()
        if fitting < len(leaf.pending):
            rows = self._subject.regions[region]
            explanation = self._subject.explain(self._shape.cycle, rows, codes_when_full[rows], _FIRST_REFUSAL)
            first_refusal = (Refused(leaf.pending[fitting], explanation),)
        return leaf_outcome(leaf, region, fitting, self._count_refusals(fitting), first_refusal)

    @override
    async def completed(self, outcome: Outcome) -> Outcome:
        """Return the outcome of the chosen region with all its placements and refusals."""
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
        """Return the row of each of the first `count` members, if they are placed on these `rows` of one region."""
        self._subject.shapes.clear_rows()
        placer = BatchPlacer(self._subject.context, [rows])
        chosen: list[int] = []
        for batch in placer.batches([_ONLY_SHAPE] * count):
            (rows_in_region,) = await placer.place(self._shape, batch.stop - batch.start)
            chosen += rows_in_region.tolist()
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


_MAX_CELLS: Final = 2**18
"""The size limit of one BatchPlacer grid, measured as regions * max(rows in the largest region, members)."""


class MixedEvaluator(DomainEvaluator):
    """The DomainEvaluator for several shapes. It tries every member in every region.

    What is left for one shape depends on where the others went, so counting is not enough. The evaluator takes these
    steps:

    1. Place the members in order, in many regions at a time, with a BatchPlacer. It adds their usage to the shapes'
       private view. No row is in two regions, so the regions do not disturb each other.
    2. When a region first refuses a shape, explain that at once, before later members change the view.
    3. Turn each region's rows into an outcome. A BatchPlacer goes on in a region that can no longer reach the minimum,
       so the members after the fatal refusal are cut off, as if they had never been tried.

    Refused members of the same shape share one explanation.
    """

    def __init__(self, subject: LeafInRegions) -> None:
        self._subject = subject
        self._shape_of_member = np.array(subject.shapes.of_member)
        """The shape index of each member."""
        self._member_rows: dict[Region, Rows] = {}
        """For each region, the row of each member, or NO_ROW if the member does not fit."""
        self._explanations: dict[Region, dict[int, Any]] = {region: {} for region in subject.regions}
        """For each region: the index of a shape -> why its members were refused there."""

    @override
    async def outcomes(self) -> list[tuple[Outcome, Load]]:
        for regions in self._split_regions_into_grids():
            await self._place_members(regions)

        results = []
        for region in self._subject.regions:
            await self._subject.context.pause()
            member_fits = self._rows_of_tried_members(region) != NO_ROW
            results.append((self._outcome_of(region, member_fits), self._load_of(member_fits)))
        return results

    @override
    async def completed(self, outcome: Outcome) -> Outcome:
        region = outcome.region
        rows = self._rows_of_tried_members(region).tolist()
        return await self._subject.complete_outcome(outcome, rows, self._explanations[region])

    def _split_regions_into_grids(self) -> Iterator[list[Region]]:
        """Split the regions into lists, each for the grid of one BatchPlacer.

        The grid of a BatchPlacer is as wide as its largest region, so regions of similar size go together.
        """
        rows_by_region = self._subject.regions
        largest_first = sorted(rows_by_region, key=lambda region: -len(rows_by_region[region]))
        while largest_first:
            most_rows = len(rows_by_region[largest_first[0]])
            cells_per_region = max(most_rows, len(self._shape_of_member))
            regions_per_grid = max(_MAX_CELLS // cells_per_region, 1)
            yield sorted(largest_first[:regions_per_grid])
            largest_first = largest_first[regions_per_grid:]

    async def _place_members(self, regions: Sequence[Region]) -> None:
        """Place the members in these regions, and record their rows. Stop once no region can reach the minimum."""
        subject = self._subject
        shapes = subject.shapes
        placer = BatchPlacer(subject.context, [subject.regions[region] for region in regions])
        # A batch is some consecutive members of one shape. Its rows are an array [regions, members of the batch].
        no_members = np.zeros((len(regions), 0), np.intp)  # lets `concatenate` work even without a batch
        rows_of_batches = [no_members]
        refusals = _RefusalCounts(len(regions), len(shapes.distinct), allowed=subject.allowed_refusals)

        for batch in placer.batches(shapes.of_member):
            shape = shapes.of_member[batch.start]
            rows = await placer.place(shapes.distinct[shape], batch.stop - batch.start)
            rows_of_batches.append(rows)
            fits_everywhere = rows.min() > NO_ROW  # NO_ROW is smaller than every row
            if fits_everywhere:
                continue
            for region_index in refusals.add_batch(shape, rows):
                await self._explain_refusal(regions[region_index], shape)
            if refusals.have_all_regions_failed():
                break

        rows_of_all_members = np.concatenate(rows_of_batches, axis=1)
        self._member_rows.update(zip(regions, rows_of_all_members, strict=True))

    async def _explain_refusal(self, region: Region, shape: int) -> None:
        subject = self._subject
        explanations = self._explanations[region]
        await subject.context.pause()
        cycle = subject.shapes.distinct[shape].cycle
        rows = subject.regions[region]
        is_first_refusal = not explanations
        explanations[shape] = subject.explain(cycle, rows, cycle.filter(rows), is_first_refusal)

    def _rows_of_tried_members(self, region: Region) -> Rows:
        """Return the row of each member, up to the refusal that makes the minimum unreachable."""
        rows = self._member_rows[region]
        allowed_refusals = self._subject.allowed_refusals
        refused_members = np.flatnonzero(rows == NO_ROW)
        if len(refused_members) <= allowed_refusals:
            return rows
        fatal_refusal = refused_members[allowed_refusals]
        return rows[: fatal_refusal + 1]

    def _outcome_of(self, region: Region, member_fits: NDArray[np.bool_]) -> Outcome:
        """Return the outcome of a region without its placements. `member_fits` has an entry for each tried member."""
        leaf = self._subject.leaf
        refused_members = np.flatnonzero(~member_fits)
        found = len(member_fits) - len(refused_members)
        if len(refused_members) == 0:
            return leaf_outcome(leaf, region, found, unschedulable=0)

        first_refused = int(refused_members[0])
        explanation = self._explanations[region][self._shape_of_member[first_refused]]
        first_refusal = Refused(leaf.pending[first_refused], explanation)
        return leaf_outcome(leaf, region, found, unschedulable=len(refused_members), refused=(first_refusal,))

    def _load_of(self, member_fits: NDArray[np.bool_]) -> Load:
        """Return the resource usage of the members that fit."""
        subject = self._subject
        shapes_of_tried = self._shape_of_member[: len(member_fits)]
        fitting_by_shape = np.bincount(shapes_of_tried[member_fits]).tolist()
        load = Load()
        for shape, count in enumerate(fitting_by_shape):
            if count:
                load.add(subject.context, subject.shapes.distinct[shape].cycle.item, count)
        return load


class _RefusalCounts:
    """Counts the members that each region has refused. A region has failed once it has refused more than `allowed`."""

    def __init__(self, region_count: int, shape_count: int, allowed: int) -> None:
        self._allowed = allowed
        self._refused = np.zeros(region_count, np.int64)
        self._is_unexplained = np.ones((shape_count, region_count), np.bool_)

    def add_batch(self, shape: int, rows: Rows) -> list[int]:
        """Count the refusals in a batch, and return the indexes of the regions that need an explanation now.

        These are the regions that refuse this shape for the first time, and that had not failed before.
        """
        refused_in_batch = (rows == NO_ROW).sum(axis=1)
        had_not_failed = self._refused <= self._allowed
        needs_explanation = (refused_in_batch > 0) & had_not_failed & self._is_unexplained[shape]
        self._is_unexplained[shape, needs_explanation] = False
        self._refused += refused_in_batch
        region_indexes: list[int] = np.flatnonzero(needs_explanation).tolist()
        return region_indexes

    def have_all_regions_failed(self) -> bool:
        return bool(self._refused.min() > self._allowed)
