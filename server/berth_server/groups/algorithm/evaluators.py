"""Evaluates a PodGroup in all its topology domains at once, with arrays.

The code calls the PodGroup a *leaf* of its tree, and each domain, such as a rack, a *region*. Members have the same
class if no plugin can tell them apart. A region rejects a member that fits on none of its candidates.

Placing 1,000 members one by one in each of 100 racks would be too slow. So an evaluator first only counts the members
that fit in each region (`outcomes`). The caller chooses a region, and gets the list of placements for that region alone
(`completed`). The result equals that of placing the members one by one.

`CountingEvaluator` does this for a single class, and `MixedEvaluator` for several, such as a launcher and its workers.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, Final, Protocol

import numpy as np
from numpy.typing import NDArray
from typing_extensions import override

from berth_server.framework.cycle import ALL
from berth_server.framework.extension_points import FEASIBLE, NO_ROW, Codes
from berth_server.framework.standing import capacity_for_one_item
from berth_server.groups.algorithm.batch_placer import BatchPlacer
from berth_server.groups.algorithm.context import PlacementContext, chunks
from berth_server.groups.algorithm.feasibility import leaf_outcome
from berth_server.groups.algorithm.filling import Explain
from berth_server.groups.algorithm.member_classes import MemberClasses
from berth_server.groups.algorithm.member_rows import count_copies_within
from berth_server.groups.algorithm.scores import Load
from berth_server.groups.model.outcome import Outcome, Placed, Region, RejectedMember
from berth_server.groups.model.tree import Leaf
from berth_server.objects.frozen import Frozen
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows


class LeafInRegions(Frozen):
    """The input of a DomainEvaluator."""

    context: PlacementContext
    leaf: Leaf
    classes: MemberClasses
    regions: dict[Region, Rows]
    """The rows of `classes.view` in each region. Regions are in name order."""
    explain: Explain
    """Says why a member fits none of some rows."""

    @property
    def allowed_rejections(self) -> int:
        """The number of members that may fail to fit while the group still reaches its minimum.

        One more failure ends the evaluation of that region.
        """
        return len(self.leaf.pending) - self.leaf.needed

    async def complete_outcome(self, outcome: Outcome, rows: Sequence[int], explanations: dict[int, Any]) -> Outcome:
        """Fill in an outcome's placements and rejections.

        `rows` holds the row of each member that was tried, or NO_ROW. `explanations` says, by class index, why members
        of that class were rejected. The outcome already has its first rejection.
        """
        candidate_uids = self.classes.view.columns.uids
        group_fits = outcome.fits
        placed: list[Placed] = []
        rejected: list[RejectedMember] = []
        for chunk in chunks(range(len(rows))):
            await self.context.pause()
            for index in chunk:
                member = self.leaf.pending[index]
                row = rows[index]
                if row == NO_ROW:
                    member_class = self.classes.of_member[index]
                    rejected.append(RejectedMember(member, explanations[member_class]))
                elif group_fits:
                    placed.append(Placed(member, candidate_uids[row]))

        later_rejections = rejected[1:]
        return replace(outcome, placed=tuple(placed), rejected=(*outcome.rejected, *later_rejections))


class DomainEvaluator(Protocol):
    """Evaluates one leaf in many regions.

    Both methods raise PluginError. They raise IncomparableError if the members must be tried one by one instead.
    """

    async def outcomes(self) -> list[tuple[Outcome, Load]]:
        """Return each region's outcome and added load. An outcome lists no placements and only the first rejection."""
        ...

    async def completed(self, outcome: Outcome) -> Outcome:
        """Return one of the `outcomes` with all its placements and rejections filled in."""
        ...


_COST_OF_INDEXING: Final = 8
"""Selecting one row by index costs as much as reading this many rows of a slice."""
_ONLY_CLASS: Final = 0
"""The index of the members' single class."""
_ANY_ROW: Final = 0
"""Stands for a member's row if the group does not fit. Then only the number of members matters."""
# The last argument of `LeafInRegions.explain` says whether the member is the first that does not fit in its region.
_FIRST_REJECTION: Final = True
_LATER_REJECTION: Final = False


class CountingEvaluator(DomainEvaluator):
    """Evaluates a PodGroup of identical members by counting how many fit.

    Members are identical if they have the same class, which means that no plugin can distinguish them. Each row
    (candidate) fits a fixed number of such members, independent of other rows, so a region fits the sum over
    its rows. A few passes over all candidates give that sum for every region. Members are placed only in the chosen
    region.

    For example, members of 4 cpu meet a rack whose Nodes have 10, 8 and 3 cpu free. The rack takes 2 + 2 + 0 members.

    All this happens in the classes' private view of the pool. `outcomes` fills every row of it, so that a rejection is
    explained by a full region. `completed` then clears the rows, and places the members of the chosen region in order.
    """

    def __init__(self, subject: LeafInRegions) -> None:
        """`subject` has the PodGroup (`leaf`), its classes, and the rows of each region to try (`regions`)."""
        self._subject = subject
        (self._class,) = subject.classes.distinct
        self._members_per_row = np.zeros(len(subject.classes.view.columns), np.int64)
        """How many members each row takes, once `outcomes` has counted them."""

    @override
    async def outcomes(self) -> list[tuple[Outcome, Load]]:
        """Return each region's outcome, without placements, and the usage that the members would add there."""
        codes_when_full = self._fill_all_rows()
        outcomes = []
        for region, rows in self._subject.regions.items():
            await self._subject.context.pause()
            fitting = min(int(self._members_per_row[rows].sum()), len(self._subject.leaf.pending))
            outcome = self._outcome_of_domain(region, fitting, codes_when_full)
            load = Load()
            if outcome.fits and fitting:
                load.add(self._subject.context, self._class.cycle.item, fitting)
            outcomes.append((outcome, load))
        return outcomes

    def _fill_all_rows(self) -> Codes:
        """Fill the rows of the view, and note how many members each took. Return why each row rejects one more."""
        pool_size = len(self._members_per_row)
        rows = self._rows_to_evaluate(pool_size)
        codes_when_full = np.zeros(pool_size, np.uint8)
        self._members_per_row[rows], codes_when_full[rows] = fill_rows(self._subject.classes, rows)
        return codes_when_full

    def _rows_to_evaluate(self, pool_size: int) -> Rows | slice:
        """Return the rows of the regions if they are few, as for a gang that is tied to one rack, or else all rows."""
        rows_of_regions = np.concatenate(list(self._subject.regions.values()))
        if len(rows_of_regions) * _COST_OF_INDEXING < pool_size:
            return np.sort(rows_of_regions)
        return ALL

    def _outcome_of_domain(self, region: Region, fitting: int, codes_when_full: Codes) -> Outcome:
        """Return the outcome of a region that takes `fitting` members, and rejects the first one left over."""
        leaf = self._subject.leaf
        first_rejection: tuple[RejectedMember, ...] = ()
        if fitting < len(leaf.pending):
            rows = self._subject.regions[region]
            explanation = self._subject.explain(self._class.cycle, rows, codes_when_full[rows], _FIRST_REJECTION)
            first_rejection = (RejectedMember(leaf.pending[fitting], explanation),)
        return leaf_outcome(leaf, region, fitting, self._count_rejections(fitting), first_rejection)

    @override
    async def completed(self, outcome: Outcome) -> Outcome:
        """Return the outcome of the chosen region with all its placements and rejections."""
        subject = self._subject
        cycle = self._class.cycle
        rows = subject.regions[outcome.region]
        rejections = self._count_rejections(outcome.found)

        # The first rejection already has its explanation. All later rejections share a second one. It needs the full
        # rows that `outcomes` has left in the view, so it must be made before `_place` clears them.
        explanation = None
        if rejections > 1:
            explanation = subject.explain(cycle, rows, cycle.filter(rows), _LATER_REJECTION)

        if outcome.fits:
            rows_of_placed = await self._place(rows, outcome.found)
        else:
            rows_of_placed = [_ANY_ROW] * outcome.found
        row_of_member = rows_of_placed + [NO_ROW] * rejections
        return await subject.complete_outcome(outcome, row_of_member, explanations={_ONLY_CLASS: explanation})

    async def _place(self, rows: Rows, count: int) -> list[int]:
        """Return the row of each of the first `count` members, if they are placed on these `rows` of one region."""
        rows_with_room = rows[self._members_per_row[rows] > 0]
        # As in `Cycle.choose`, a single row needs no scores, unless a custom plugin could fail.
        if len(rows_with_room) == 1 and not self._class.cycle.profile.custom:
            return [int(rows_with_room[0])] * count

        self._subject.classes.clear_rows()
        placer = BatchPlacer(self._subject.context, [rows], int(self._members_per_row[rows].max(initial=1)))
        chosen: list[int] = []
        for batch in placer.batches([_ONLY_CLASS] * count):
            (rows_in_region,) = await placer.place(self._class, batch.stop - batch.start)
            chosen += rows_in_region.tolist()
        return chosen

    def _count_rejections(self, placed: int) -> int:
        """Count the members that are tried and rejected after `placed` members have fit.

        The evaluation stops at the rejection that makes the minimum unreachable.
        """
        left_over = len(self._subject.leaf.pending) - placed
        return min(left_over, self._subject.allowed_rejections + 1)


def fill_rows(classes: MemberClasses, rows: Rows | slice) -> tuple[Int64s, Codes]:
    """Put as many members of the single class on each of `rows` as fit there, up to the number of members.

    Return how many each row has taken, and the code with which it rejects one more. This is a bisection on all rows at
    once. Each probe puts members on the rows, and asks the filters for one more.
    """
    classes.clear_rows()
    cycle = classes.distinct[0].cycle
    member_count = len(classes.of_member)
    capacity = capacity_for_one_item(cycle.profile, cycle.item, cycle.view)
    by_capacity = count_copies_within(cycle, capacity, member_count)[rows]
    # `low` members are known to fit on each row, and more than `high` do not.
    low = np.zeros(len(by_capacity), np.int64)
    high = np.full(len(by_capacity), member_count, np.int64)
    guess = by_capacity - 1
    probes = 0
    while True:
        probes += 1
        placed = np.maximum(np.minimum(guess, high - 1), low)  # a row whose count is known gets that many
        classes.set_members_on_rows(rows, placed)
        codes = cycle.filter(rows)
        takes_another = (codes == FEASIBLE) & (low < high)
        low = np.where(takes_another, placed + 1, low)
        high = np.where(takes_another, high, placed)
        if (low == high).all() and (placed == low).all():
            return placed, codes
        # Usually a row takes what its capacity allows, or none, as with a taint, and the second probe shows that. The
        # third decides the rows that take one member, as with a host port. After these three, bisect.
        guess = low if probes < 3 else (low + high) // 2


_MAX_CELLS: Final = 2**18
"""The size limit of one BatchPlacer grid, measured as regions * max(rows in the largest region, members)."""


class MixedEvaluator(DomainEvaluator):
    """The DomainEvaluator for several classes. It tries every member in every region.

    What is left for one class depends on where the others went, so counting is not enough. The evaluator takes these
    steps:

    1. Place the members in order, in many regions at a time, with a BatchPlacer. It adds their usage to the classes'
       private view. No row is in two regions, so the regions do not disturb each other.
    2. When a region first rejects a class, explain that at once, before later members change the view.
    3. Turn each region's rows into an outcome. A BatchPlacer goes on in a region that can no longer reach the minimum,
       so the members after the fatal rejection are cut off, as if they had never been tried.

    Rejected members of the same class share one explanation.
    """

    def __init__(self, subject: LeafInRegions) -> None:
        self._subject = subject
        self._class_of_member = np.array(subject.classes.of_member)
        """The class index of each member."""
        self._member_rows: dict[Region, Rows] = {}
        """For each region, the row of each member, or NO_ROW if the member does not fit."""
        self._explanations: dict[Region, dict[int, Any]] = {region: {} for region in subject.regions}
        """For each region: the index of a class -> why its members were rejected there."""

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
            cells_per_region = max(most_rows, len(self._class_of_member))
            regions_per_grid = max(_MAX_CELLS // cells_per_region, 1)
            yield sorted(largest_first[:regions_per_grid])
            largest_first = largest_first[regions_per_grid:]

    async def _place_members(self, regions: Sequence[Region]) -> None:
        """Place the members in these regions, and record their rows. Stop once no region can reach the minimum."""
        subject = self._subject
        classes = subject.classes
        placer = BatchPlacer(subject.context, [subject.regions[region] for region in regions])
        # A batch is some consecutive members of one class. Its rows are an array [regions, members of the batch].
        no_members = np.zeros((len(regions), 0), np.intp)  # lets `concatenate` work even without a batch
        rows_of_batches = [no_members]
        rejections = _RejectionCounts(len(regions), len(classes.distinct), allowed=subject.allowed_rejections)

        for batch in placer.batches(classes.of_member):
            member_class = classes.of_member[batch.start]
            rows = await placer.place(classes.distinct[member_class], batch.stop - batch.start)
            rows_of_batches.append(rows)
            fits_everywhere = rows.min() > NO_ROW  # NO_ROW is smaller than every row
            if fits_everywhere:
                continue
            for region_index in rejections.add_batch(member_class, rows):
                await self._explain_rejection(regions[region_index], member_class)
            if rejections.have_all_regions_failed():
                break

        rows_of_all_members = np.concatenate(rows_of_batches, axis=1)
        self._member_rows.update(zip(regions, rows_of_all_members, strict=True))

    async def _explain_rejection(self, region: Region, member_class: int) -> None:
        subject = self._subject
        explanations = self._explanations[region]
        await subject.context.pause()
        cycle = subject.classes.distinct[member_class].cycle
        rows = subject.regions[region]
        is_first_rejection = not explanations
        explanations[member_class] = subject.explain(cycle, rows, cycle.filter(rows), is_first_rejection)

    def _rows_of_tried_members(self, region: Region) -> Rows:
        """Return the row of each member, up to the rejection that makes the minimum unreachable."""
        rows = self._member_rows[region]
        allowed_rejections = self._subject.allowed_rejections
        rejected_members = np.flatnonzero(rows == NO_ROW)
        if len(rejected_members) <= allowed_rejections:
            return rows
        fatal_rejection = rejected_members[allowed_rejections]
        return rows[: fatal_rejection + 1]

    def _outcome_of(self, region: Region, member_fits: NDArray[np.bool_]) -> Outcome:
        """Return the outcome of a region without its placements. `member_fits` has an entry for each tried member."""
        leaf = self._subject.leaf
        rejected_members = np.flatnonzero(~member_fits)
        found = len(member_fits) - len(rejected_members)
        if len(rejected_members) == 0:
            return leaf_outcome(leaf, region, found, unschedulable=0)

        first_rejected = int(rejected_members[0])
        explanation = self._explanations[region][self._class_of_member[first_rejected]]
        first_rejection = RejectedMember(leaf.pending[first_rejected], explanation)
        return leaf_outcome(leaf, region, found, unschedulable=len(rejected_members), rejected=(first_rejection,))

    def _load_of(self, member_fits: NDArray[np.bool_]) -> Load:
        """Return the resource usage of the members that fit."""
        subject = self._subject
        classes_of_tried = self._class_of_member[: len(member_fits)]
        fitting_by_class = np.bincount(classes_of_tried[member_fits]).tolist()
        load = Load()
        for member_class, count in enumerate(fitting_by_class):
            if count:
                load.add(subject.context, subject.classes.distinct[member_class].cycle.item, count)
        return load


class _RejectionCounts:
    """Counts the members that each region has rejected. It has failed once it has rejected more than `allowed`."""

    def __init__(self, region_count: int, class_count: int, allowed: int) -> None:
        self._allowed = allowed
        self._rejected = np.zeros(region_count, np.int64)
        self._is_unexplained = np.ones((class_count, region_count), np.bool_)

    def add_batch(self, member_class: int, rows: Rows) -> list[int]:
        """Count the rejections in a batch, and return the indexes of the regions that need an explanation now.

        These are the regions that reject this class for the first time, and that had not failed before.
        """
        rejected_in_batch = (rows == NO_ROW).sum(axis=1)
        had_not_failed = self._rejected <= self._allowed
        needs_explanation = (rejected_in_batch > 0) & had_not_failed & self._is_unexplained[member_class]
        self._is_unexplained[member_class, needs_explanation] = False
        self._rejected += rejected_in_batch
        region_indexes: list[int] = np.flatnonzero(needs_explanation).tolist()
        return region_indexes

    def have_all_regions_failed(self) -> bool:
        return bool(self._rejected.min() > self._allowed)
