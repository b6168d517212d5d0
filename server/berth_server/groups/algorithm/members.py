"""Small steps that the algorithms share: where a member fits, what its claims get there, and placing members."""

from collections.abc import Sequence

from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import FEASIBLE
from berth_server.groups.algorithm.context import PlacementContext, chunks
from berth_server.groups.model.outcome import Placed
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.item import Item
from berth_server.state.view import Rows


def feasible_among(cycle: Cycle, rows: Rows) -> Rows:
    """Return those of `rows` on which the cycle's item fits."""
    feasible: Rows = rows[cycle.filter(rows) == FEASIBLE]
    return feasible


def uids_best_first(cycle: Cycle, feasible: Rows) -> list[str]:
    """Return the UIDs of the candidates of the feasible rows, the highest score first."""
    best_first = feasible[cycle.score(feasible).order()]
    uids = cycle.view.columns.uids
    return [uids[row] for row in best_first.tolist()]


def choose_claims(context: PlacementContext, item: Item, candidate: str) -> Assumptions:
    """Return the volumes and devices that the item would get on a candidate, or () if it does not fit there."""
    cycle = context.cycle(item)
    row = cycle.view.columns.row_of_uid.get(candidate)
    if row is None or cycle.filter_one(row) != FEASIBLE:
        return ()
    return cycle.reserve(row)  # this only chooses, and changes no state


async def place_all(context: PlacementContext, members: Sequence[Placed]) -> None:
    """Add decided placements to the trial, with pauses in between."""
    for chunk in chunks(members):
        await context.pause()
        for member in chunk:
            context.trial.place(member.item, member.candidate, member.assumed)
