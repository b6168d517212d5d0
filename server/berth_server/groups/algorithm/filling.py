"""How the members of one leaf are placed within one region: one after another, each where it is best for it alone.

Greedy, without going back and without another order, as kube-scheduler does it: what that guarantees, it guarantees
for members that are alike. It does not stop once enough are placed: as many go as fit.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.feasibility import Prospect, prospect
from berth_server.groups.model.outcome import Placed, Refused, Region
from berth_server.groups.model.tree import Leaf
from berth_server.state.view import Rows

Explain = Callable[[Cycle, Rows, Codes, bool], Any]
"""Says why none of `rows` takes the item of a cycle; the codes are theirs. True: it is the first one there."""


def unexplained(_cycle: Cycle, _rows: Rows, _codes: Codes, _first: bool) -> None:  # noqa: FBT001 -- see Explain
    """Explain nothing: for whoever wants the decision alone."""


@dataclass(slots=True)
class Filled:
    """What became of the members. What is placed is in the trial. `left`: how many were not tried."""

    prospect: Prospect
    placed: list[Placed] = field(default_factory=list)
    refused: list[Refused] = field(default_factory=list)
    left: int = 0


async def fill(context: PlacementContext, leaf: Leaf, region: Region, explain: Explain = unexplained) -> Filled:
    """Place the pending members in order, pausing between them. Raises PluginError; then some may be in the trial."""
    scheduled, remaining = len(leaf.seats), len(leaf.pending)
    filled = Filled(prospect(leaf.minimum, scheduled, remaining), left=remaining)
    for item in leaf.pending:
        if filled.prospect is Prospect.HOPELESS:
            break
        await context.pause()
        cycle = context.cycle(item)
        rows = context.rows(cycle.view, region)
        codes = cycle.filter(rows)
        row = _choose(context, cycle, rows, codes)
        if row >= 0:
            candidate = cycle.view.columns.uids[row]
            context.trial.place(item, candidate)
            filled.placed.append(Placed(item, candidate))
        else:
            filled.refused.append(Refused(item, explain(cycle, rows, codes, not filled.refused)))
        filled.left -= 1
        filled.prospect = prospect(leaf.minimum, scheduled + len(filled.placed), filled.left)
    if filled.prospect is Prospect.OPEN:
        filled.prospect = Prospect.HOPELESS
    return filled


def _choose(context: PlacementContext, cycle: Cycle, rows: Rows, codes: Codes) -> int:
    """Return the best row. One that room was made on for the item is taken, if it is among them and takes it."""
    feasible = rows[codes == 0]
    nominated = context.kinds.of(cycle.item).nominated(cycle.item)
    row = cycle.view.columns.row_of_name.get(nominated, -1) if nominated else -1
    if row >= 0 and (feasible == row).any():
        return row
    if len(rows) == len(cycle.view.columns):
        return cycle.choose(codes)
    return cycle.score(feasible).best()
