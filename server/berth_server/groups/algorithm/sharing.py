"""Retries a PodGroup whose members share a claim, with other choices for that claim.

The first member that uses a shared claim chooses its devices or its volume, and so limits the others to the candidates
that can reach them. If the group does not fit there, each other choice that this member has is tried, best first.
"""

from collections.abc import Set as AbstractSet
from dataclasses import replace
from typing import Final

from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.feasibility import Prospect
from berth_server.groups.algorithm.filling import Explain, Filled, fill
from berth_server.groups.model.outcome import Region
from berth_server.groups.model.tree import Leaf
from berth_server.objects.assumptions import Assumptions, ClaimKey
from berth_server.objects.item import Item

STEPS: Final = 2000
"""The members that the retries may evaluate, apart from two for each member of the group."""


async def fill_sharing(context: PlacementContext, leaf: Leaf, region: Region, explain: Explain) -> Filled:
    """Like `fill`, with the retries. If all fail, the result is that of the first attempt."""
    mark = context.trial.mark()
    first = await fill(context, leaf, region, explain)
    if first.prospect is Prospect.ENOUGH or not first.refused or not any(member.assumed for member in first.placed):
        return first
    context.trial.undo(mark)
    # A claim is shared if a member that was refused would use it too. Evaluating that member alone reveals its claims.
    refused = first.refused[0].item
    somewhere = _best_first(context, refused, region)[:1]
    shared = {assumption.claim for uid in somewhere for assumption in _assumed(context, refused, uid)}
    chooser = next((member for member in first.placed if _choice(member.assumed, shared)), None)
    if chooser is None:
        return first
    # The chooser goes first, so that its candidate decides the claim. Candidates that give the same choice are skipped.
    reordered = replace(leaf, pending=(chooser.item, *(item for item in leaf.pending if item is not chooser.item)))
    tried = {(), _choice(chooser.assumed, shared)}
    steps = STEPS + 2 * len(leaf.pending)
    for uid in _best_first(context, chooser.item, region):
        await context.pause()
        choice = _choice(_assumed(context, chooser.item, uid), shared)
        if choice in tried:
            continue
        tried.add(choice)
        filled = await fill(context, reordered, region, explain, start=uid)
        if filled.prospect is Prospect.ENOUGH:
            return filled
        context.trial.undo(mark)
        steps -= len(filled.placed) + len(filled.refused)
        if steps < 0:
            break
    return first


def _best_first(context: PlacementContext, item: Item, region: Region) -> list[str]:
    cycle = context.cycle(item)
    rows = context.rows(cycle.view, region)
    feasible = rows[cycle.filter(rows) == 0]
    return [cycle.view.columns.uids[row] for row in feasible[cycle.score(feasible).order()].tolist()]


def _assumed(context: PlacementContext, item: Item, candidate: str) -> Assumptions:
    cycle = context.cycle(item)
    row = cycle.view.columns.row_of_uid.get(candidate)
    return () if row is None or cycle.filter_one(row) else cycle.reserve(row)


def _choice(assumed: Assumptions, shared: AbstractSet[ClaimKey]) -> Assumptions:
    return tuple(assumption for assumption in assumed if assumption.claim in shared)
