"""Evaluates a PodGroup in all its topology domains at once. The result equals that of the `filling` module.

A leaf is a PodGroup, and a row is one candidate. A *place* is a topology domain in which the leaf may go, such as one
rack, and its type is `Region`. A shape is a set of members that no plugin can distinguish.

This module has the interface `DomainEvaluator`, and its implementation for groups with several shapes, such as a
launcher and its workers. `counting` has the implementation for a single shape.

`evaluation` first calls `outcomes`, which counts the members that fit in each place. It then chooses a place, and
calls `completed` to get the full list of placements for that place alone.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, Final, Protocol

import numpy as np
from typing_extensions import override

from berth_server.groups.algorithm.batch_placer import NO_ROW, BatchPlacer
from berth_server.groups.algorithm.context import PlacementContext, chunks
from berth_server.groups.algorithm.filling import Explain
from berth_server.groups.algorithm.scores import Load
from berth_server.groups.algorithm.shapes import Shapes
from berth_server.groups.algorithm.shortfall import leaf_outcome
from berth_server.groups.model.outcome import Outcome, Placed, Refused, Region
from berth_server.groups.model.tree import Leaf
from berth_server.objects.frozen import Frozen
from berth_server.state.view import Rows

_MAX_CELLS: Final = 2**18
"""The size limit of one BatchPlacer grid, measured as places * max(rows in the largest place, members)."""


class DomainEvaluator(Protocol):
    """Evaluates one leaf in many places.

    Both methods raise PluginError. They raise IncomparableError if the members must be tried one by one instead.
    """

    async def outcomes(self) -> list[tuple[Outcome, Load]]:
        """Return each place's outcome and added load. An outcome lists no placements and only the first refusal."""
        ...

    async def completed(self, outcome: Outcome) -> Outcome:
        """Return one of the `outcomes` with all its placements and refusals filled in."""
        ...


class Subject(Frozen):
    """The input of a DomainEvaluator."""

    context: PlacementContext
    leaf: Leaf
    shapes: Shapes
    places: dict[Region, Rows]
    """The rows of `shapes.view` in each place. Places are in name order."""
    explain: Explain
    """Says why a member fits none of some rows."""

    @property
    def slack(self) -> int:
        """The number of members that may fail to fit while the group still reaches its minimum.

        One more failure ends the evaluation of that place.
        """
        return len(self.leaf.pending) - self.leaf.needed

    async def with_members(self, outcome: Outcome, rows: Sequence[int], explanations: dict[int, Any]) -> Outcome:
        """Fill in an outcome's placements and refusals.

        `rows` holds the row of each member that was tried, or NO_ROW. `explanations` says, by shape index, why members
        of that shape were refused. The outcome already has its first refusal.
        """
        uids = self.shapes.view.columns.uids
        members = self.leaf.pending
        shapes = self.shapes.of_member
        placed: list[Placed] = []
        refused: list[Refused] = []
        for chunk in chunks(range(len(rows))):
            await self.context.pause()
            refused += [
                Refused(members[index], explanations[shapes[index]]) for index in chunk if rows[index] == NO_ROW
            ]
            if outcome.fits:
                placed += [Placed(members[index], uids[rows[index]]) for index in chunk if rows[index] != NO_ROW]
        later_refusals = refused[1:]
        return replace(outcome, placed=tuple(placed), refused=(*outcome.refused, *later_refusals))


class MixedEvaluator(DomainEvaluator):
    """The DomainEvaluator for several shapes. It tries every member in every place.

    Refused members of the same shape share one explanation.
    """

    def __init__(self, subject: Subject) -> None:
        self._subject = subject
        self._shape_of_member = np.array(subject.shapes.of_member)
        """The shape index of each member."""
        self._chosen: dict[Region, Rows] = {}
        """For each place, the row of each member, or NO_ROW if the member does not fit."""
        self._explanations: dict[Region, dict[int, Any]] = {place: {} for place in subject.places}
        """For each place: the index of a shape -> why its members were refused there."""

    @override
    async def outcomes(self) -> list[tuple[Outcome, Load]]:
        for places in self._grids():
            await self._fill(places)
        results = []
        for place in self._subject.places:
            await self._subject.context.pause()
            results.append(self._outcome(place))
        return results

    @override
    async def completed(self, outcome: Outcome) -> Outcome:
        place = outcome.region
        return await self._subject.with_members(outcome, self._tried(place).tolist(), self._explanations[place])

    def _grids(self) -> Iterator[list[Region]]:
        """Split the places into lists, each for the grid of one BatchPlacer.

        The grid of a BatchPlacer is as wide as its largest place, so places of similar size go together.
        """
        rows = self._subject.places
        largest_first = sorted(rows, key=lambda place: -len(rows[place]))
        while largest_first:
            most_rows = len(rows[largest_first[0]])
            cells_per_place = max(most_rows, len(self._shape_of_member))
            places_per_grid = max(_MAX_CELLS // cells_per_place, 1)
            yield sorted(largest_first[:places_per_grid])
            largest_first = largest_first[places_per_grid:]

    async def _fill(self, places: Sequence[Region]) -> None:
        """Place the members in these places, and record their rows. Stop once no place can reach the minimum."""
        subject = self._subject
        shapes = self._subject.shapes
        grid = BatchPlacer(subject.context, [subject.places[place] for place in places])
        # A batch is some consecutive members of one shape. `chosen` gets one array [places, members] for each batch.
        # The empty first one lets `concatenate` work without a batch.
        chosen = [np.zeros((len(places), 0), np.intp)]
        refused_so_far = np.zeros(len(places), np.int64)
        unexplained = np.ones((len(shapes.distinct), len(places)), np.bool_)
        for batch in grid.batches(shapes.of_member):
            shape = shapes.of_member[batch.start]
            rows_of_batch = await grid.place(shapes.distinct[shape], batch.stop - batch.start)
            chosen.append(rows_of_batch)
            if rows_of_batch.min() > NO_ROW:  # NO_ROW is smaller than every row
                continue  # the whole batch fits in every place
            refused_in_batch = (rows_of_batch == NO_ROW).sum(axis=1)  # a count for each place
            # Explain a shape's first refusal in a place, unless that place had already failed.
            needs_explanation = (refused_in_batch > 0) & (refused_so_far <= subject.slack) & unexplained[shape]
            for place_index in np.flatnonzero(needs_explanation).tolist():
                unexplained[shape, place_index] = False
                await self._explain(places[place_index], shape)
            refused_so_far += refused_in_batch
            if refused_so_far.min() > subject.slack:
                break
        self._chosen.update(zip(places, np.concatenate(chosen, axis=1), strict=True))

    async def _explain(self, place: Region, shape: int) -> None:
        subject = self._subject
        explanations = self._explanations[place]
        await subject.context.pause()
        cycle = subject.shapes.distinct[shape].cycle
        rows = subject.places[place]
        is_first_refusal = not explanations
        explanations[shape] = subject.explain(cycle, rows, cycle.filter(rows), is_first_refusal)

    def _tried(self, place: Region) -> Rows:
        """Return the row of each member, up to the refusal that makes the minimum unreachable."""
        rows = self._chosen[place]
        slack = self._subject.slack
        refused = np.flatnonzero(rows == NO_ROW)
        if len(refused) <= slack:
            return rows
        fatal_refusal = refused[slack]
        return rows[: fatal_refusal + 1]

    def _outcome(self, place: Region) -> tuple[Outcome, Load]:
        """Return the outcome of one place without its placements, and the load that the members add to it."""
        subject = self._subject
        leaf = self._subject.leaf
        fits = self._tried(place) != NO_ROW
        refused = np.flatnonzero(~fits)
        first_refusal = tuple(  # empty if every member fits
            Refused(leaf.pending[index], self._explanations[place][self._shape_of_member[index]])
            for index in refused[:1].tolist()
        )
        load = Load()
        shapes_of_tried = self._shape_of_member[: len(fits)]  # `fits` ends at the last member that was tried
        shapes_of_fitting = shapes_of_tried[fits]
        for shape, count in enumerate(np.bincount(shapes_of_fitting).tolist()):
            if count:
                load.add(subject.context, subject.shapes.distinct[shape].cycle.item, count)
        found = len(fits) - len(refused)
        return leaf_outcome(leaf, place, found, unschedulable=len(refused), refused=first_refusal), load
