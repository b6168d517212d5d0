"""Places the members of one leaf (a PodGroup) in one region, one at a time, each on its own best candidate.

A region is the set of candidates in the topology domain that is being tried. The members are placed in a trial, a
tentative overlay on the cluster state.

As in kube-scheduler, the algorithm is greedy: it does not backtrack or try another order. It can therefore miss a valid
placement if the members differ. It continues past the minimum and places as many members as fit.
"""

from collections.abc import Callable
from typing import Any

from berth_server.framework.choice import choose_final_row
from berth_server.framework.contracts import NO_ROW, Codes
from berth_server.framework.cycle import Cycle
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.feasibility import Prospect
from berth_server.groups.model.outcome import Placed, Refused, Region
from berth_server.groups.model.tree import Leaf
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.view import Rows

Explain = Callable[[Cycle, Rows, Codes, bool], Any]
"""Explains why a cycle's item fits none of the rows (candidates), given their filter codes.

The last argument is True for the first member that does not fit in a region.
"""


def unexplained(_cycle: Cycle, _rows: Rows, _codes: Codes, _first: bool) -> None:  # noqa: FBT001 -- see Explain
    """Explain nothing. For callers that need only the decision."""


class Filled(Mutable):
    """The result of `fill`."""

    prospect: Prospect
    """ENOUGH if the group has reached its minimum, and otherwise HOPELESS."""
    placed: list[Placed]
    """The members that fit. They are placed in the trial."""
    refused: list[Refused]


async def fill(
    context: PlacementContext, leaf: Leaf, region: Region, explain: Explain = unexplained, first_candidate: str = ""
) -> Filled:
    """Place the pending members in order, pausing between them. Stop once the minimum is out of reach.

    The placements stay in the trial even if the group fails, and some may stay after a PluginError. If the UID of a
    `first_candidate` is given, the first member may only go there. That forces another choice of its devices.
    """
    placed: list[Placed] = []
    refused: list[Refused] = []
    spare_members = len(leaf.pending) - leaf.needed  # so many may be refused without missing the minimum
    for item in leaf.pending:
        if len(refused) > spare_members:
            break
        await context.pause()
        cycle = context.cycle(item)
        rows = context.rows(cycle.view, region)
        if first_candidate and item is leaf.pending[0]:
            rows = _limit_to_candidate(cycle, rows, first_candidate)
        codes = cycle.filter(rows)
        row = _choose_row(cycle, rows, codes)
        if row != NO_ROW:
            placed.append(_place_member(context, item, cycle, row))
            continue

        is_first_refusal = not refused
        refused.append(Refused(item, explain(cycle, rows, codes, is_first_refusal)))
        if item.uid in leaf.required:  # no other member can replace it, as with the master among workers
            return Filled(Prospect.HOPELESS, placed, refused)

    has_minimum = len(placed) >= leaf.needed
    return Filled(Prospect.ENOUGH if has_minimum else Prospect.HOPELESS, placed, refused)


def _limit_to_candidate(cycle: Cycle, rows: Rows, candidate: str) -> Rows:
    """Return only the row of this candidate, or no row if the candidate is gone or is not among `rows`."""
    row = cycle.view.columns.row_of_uid.get(candidate, NO_ROW)
    only_row: Rows = rows[rows == row]
    return only_row


def _choose_row(cycle: Cycle, rows: Rows, codes: Codes) -> int:
    """Return the row among `rows` that the item goes to, or NO_ROW if none is feasible."""
    feasible = rows[codes == 0]
    is_whole_pool = len(rows) == len(cycle.view.columns)  # `choose` has shortcuts, but needs a code for every row
    top_scoring = cycle.choose(codes) if is_whole_pool else cycle.score(feasible).best()
    # A nomination, steering or an earlier refusal can override the scores.
    return choose_final_row(cycle, top_scoring, feasible)


def _place_member(context: PlacementContext, item: Item, cycle: Cycle, row: int) -> Placed:
    candidate = cycle.view.columns.uids[row]
    assumed = cycle.reserve(row)  # chooses the member's volumes and devices
    context.trial.place(item, candidate, assumed)
    return Placed(item, candidate, assumed)
