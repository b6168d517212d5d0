"""Places the members of one leaf (a PodGroup) in one region, one at a time, each on its own best candidate.

A region is the set of candidates in the topology domain that is being tried. The members are placed in a trial, a
tentative overlay on the cluster state.

As in kube-scheduler, the algorithm is greedy: it does not backtrack or try another order. It can therefore miss a valid
placement if the members differ. It continues past the minimum and places as many members as fit.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import msgspec

from berth_server.framework.choice import chosen
from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.feasibility import Prospect, prospect
from berth_server.groups.model.outcome import Placed, Refused, Region
from berth_server.groups.model.tree import Leaf
from berth_server.objects.frozen import Mutable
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
    placed: list[Placed] = msgspec.field(default_factory=list)
    """The members that fit. They are placed in the trial."""
    refused: list[Refused] = msgspec.field(default_factory=list)
    left: int = 0
    """The number of members that were not tried."""


async def fill(
    context: PlacementContext, leaf: Leaf, region: Region, explain: Explain = unexplained, start: str = ""
) -> Filled:
    """Place the pending members in order, pausing between them. Stop once the minimum is out of reach.

    The placements stay in the trial even if the group fails, and some may stay after a PluginError. `start` is the UID
    of the only candidate to try for the first member; `sharing` uses it to force another choice of devices.
    """
    scheduled = leaf.minimum - leaf.needed  # the part of the minimum that needs no pending member
    remaining = len(leaf.pending)
    filled = Filled(prospect(leaf.minimum, scheduled, remaining), left=remaining)
    for item in leaf.pending:
        if filled.prospect is Prospect.HOPELESS:
            break
        await context.pause()
        cycle = context.cycle(item)
        rows = context.rows(cycle.view, region)
        if start and item is leaf.pending[0]:
            start_row = cycle.view.columns.row_of_uid.get(start, -1)  # -1 matches no row, if the candidate is gone
            rows = rows[rows == start_row]
        codes = cycle.filter(rows)
        row = _choose(cycle, rows, codes)
        if row >= 0:
            candidate = cycle.view.columns.uids[row]
            assumed = cycle.reserve(row)  # chooses the member's volumes and devices
            context.trial.place(item, candidate, assumed)
            filled.placed.append(Placed(item, candidate, assumed))
        else:
            is_first_refusal = not filled.refused
            filled.refused.append(Refused(item, explain(cycle, rows, codes, is_first_refusal)))
            if item.uid in leaf.required:  # no other member can replace it, as with the master among workers
                return replace(filled, prospect=Prospect.HOPELESS, left=filled.left - 1)
        filled.left -= 1
        filled.prospect = prospect(leaf.minimum, scheduled + len(filled.placed), filled.left)
    if filled.prospect is Prospect.OPEN:  # no member is left to try
        filled.prospect = Prospect.HOPELESS
    return filled


def _choose(cycle: Cycle, rows: Rows, codes: Codes) -> int:
    """Return the row among `rows` that the item goes to, or -1 if none is feasible."""
    feasible = rows[codes == 0]
    is_whole_pool = len(rows) == len(cycle.view.columns)  # `choose` has shortcuts, but needs a code for every row
    best = cycle.choose(codes) if is_whole_pool else cycle.score(feasible).best()
    return chosen(cycle, best, feasible)  # a nomination, steering or an earlier refusal can override the scores
