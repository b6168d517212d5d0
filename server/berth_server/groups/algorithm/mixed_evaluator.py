"""Evaluates a PodGroup whose members differ, such as a launcher and its workers, in all topology domains at once.

What is left for one shape depends on where the others went, so counting is not enough. The evaluator takes these steps:

1. Place the members in order, in many regions at a time, with a BatchPlacer. It adds their usage to the shapes' private
   view. No row is in two regions, so the regions do not disturb each other.
2. When a region first refuses a shape, explain that at once, before later members change the view.
3. Turn each region's rows into an outcome. A BatchPlacer goes on in a region that can no longer reach the minimum, so
   the members after the fatal refusal are cut off, as if they had never been tried.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from typing_extensions import override

from berth_server.framework.contracts import NO_ROW
from berth_server.groups.algorithm.batch_placer import BatchPlacer
from berth_server.groups.algorithm.domain_evaluator import DomainEvaluator, LeafInRegions
from berth_server.groups.algorithm.scores import Load
from berth_server.groups.algorithm.shortfall import leaf_outcome
from berth_server.groups.model.outcome import Outcome, Refused, Region
from berth_server.state.view import Rows

_MAX_CELLS: Final = 2**18
"""The size limit of one BatchPlacer grid, measured as regions * max(rows in the largest region, members)."""


class MixedEvaluator(DomainEvaluator):
    """The DomainEvaluator for several shapes. It tries every member in every region.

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
