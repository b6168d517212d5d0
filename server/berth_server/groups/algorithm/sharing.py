"""Retries a PodGroup whose members share a claim, with other choices for that claim.

The first member that uses a shared claim, the *chooser*, decides its devices or its volume. That limits the other
members to the candidates that can reach them. For example, the chooser picks a volume in zone a, but only zone b has
capacity for the whole gang. So if the group does not fit, each other choice that the chooser has is tried, best first.

The volumes and devices that a member would get are its *assumptions* (`assumed`).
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
"""The base of the retries' budget. A step is the evaluation of one member in one retry.

The budget grows with the group: all retries of a group of 100 pending members share STEPS + 2 * 100 steps.
"""


async def fill_sharing(context: PlacementContext, leaf: Leaf, region: Region, explain: Explain) -> Filled:
    """Like `filling.fill`, with the retries. If all retries fail, the result is that of the first try.

    If the group reaches its minimum, `context.trial` holds the returned placements. Otherwise it may not: the first
    try is undone as soon as a retry is considered.
    """
    mark = context.trial.mark()
    first_try = await fill(context, leaf, region, explain)
    if first_try.prospect is Prospect.ENOUGH:
        return first_try  # the group has reached its minimum
    if not first_try.refused:
        return first_try  # the group has too few members, which no other choice can change
    if not any(member.assumed for member in first_try.placed):
        return first_try  # no member has chosen a volume or a device
    context.trial.undo(mark)  # from here on, the trial holds nothing of `first_try`
    # A claim is shared if a member that was refused would use it too. Evaluating that member alone reveals its claims.
    refused = first_try.refused[0].item
    candidates_of_refused = _best_first(context, refused, region)
    if not candidates_of_refused:
        return first_try  # the refused member fits nowhere even alone
    shared = {assumption.claim for assumption in _assumed(context, refused, candidates_of_refused[0])}
    chooser = next((member for member in first_try.placed if _choice(member.assumed, shared)), None)
    if chooser is None:
        return first_try  # no placed member shares a claim with the refused one
    # The chooser goes first, so that its candidate decides the claim. Candidates that give the same choice are skipped.
    reordered = replace(leaf, pending=(chooser.item, *(item for item in leaf.pending if item is not chooser.item)))
    tried = {(), _choice(chooser.assumed, shared)}  # () is the choice on a candidate where the chooser no longer fits
    steps_left = STEPS + 2 * len(leaf.pending)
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
        steps_left -= len(filled.placed) + len(filled.refused)
        if steps_left < 0:
            break
    return first_try  # every retry has failed and is undone


def _best_first(context: PlacementContext, item: Item, region: Region) -> list[str]:
    """Return the UIDs of the candidates in the region on which the item fits, best first."""
    cycle = context.cycle(item)
    rows = context.rows(cycle.view, region)
    feasible = rows[cycle.filter(rows) == 0]
    return [cycle.view.columns.uids[row] for row in feasible[cycle.score(feasible).order()].tolist()]


def _assumed(context: PlacementContext, item: Item, candidate: str) -> Assumptions:
    """Return the volumes and devices that the item would get on a candidate, or () if it does not fit there."""
    cycle = context.cycle(item)
    row = cycle.view.columns.row_of_uid.get(candidate)
    if row is None or cycle.filter_one(row) != 0:
        return ()
    return cycle.reserve(row)  # this only chooses, and changes no state


def _choice(assumed: Assumptions, shared: AbstractSet[ClaimKey]) -> Assumptions:
    """Return the assumptions that concern the shared claims."""
    return tuple(assumption for assumption in assumed if assumption.claim in shared)
