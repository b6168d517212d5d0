"""Evaluates a leaf in all its regions at once, with arrays.

Placing 1,000 members one by one in each of 100 racks would be too slow. So an evaluator first only counts the members
that fit in each region (`outcomes`). The caller chooses a region, and gets the list of placements for that region alone
(`completed`). The result equals that of placing the members one by one.

This module has the interface and the input of the two evaluators: `counting` for a single shape, and `mixed_evaluator`
for several, such as a launcher and its workers.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Protocol

from berth_server.framework.contracts import NO_ROW
from berth_server.groups.algorithm.context import PlacementContext, chunks
from berth_server.groups.algorithm.filling import Explain
from berth_server.groups.algorithm.scores import Load
from berth_server.groups.algorithm.shapes import Shapes
from berth_server.groups.model.outcome import Outcome, Placed, Refused, Region
from berth_server.groups.model.tree import Leaf
from berth_server.objects.frozen import Frozen
from berth_server.state.view import Rows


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
