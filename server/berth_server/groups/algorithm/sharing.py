"""Retries a PodGroup whose members share a claim, with other choices for that claim.

The first member that uses a shared claim, the *chooser*, decides its devices or its volume. That limits the other
members to the candidates that can reach them. For example, the chooser picks a volume in zone a, but only zone b has
capacity for the whole gang. So if the group does not fit, each other choice that the chooser has is tried, best first.

`assumed` has the volumes and devices that a member would get.
"""

from collections.abc import Set as AbstractSet
from dataclasses import replace
from typing import Final

from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.feasibility import Prospect
from berth_server.groups.algorithm.filling import Explain, Filled, fill
from berth_server.groups.algorithm.members import choose_claims, feasible_among, uids_best_first
from berth_server.groups.model.outcome import Placed, Region
from berth_server.groups.model.tree import Leaf
from berth_server.objects.assumptions import Assumptions, ClaimKey
from berth_server.objects.item import Item

STEPS: Final = 2000
"""The base of the retries' budget. A step is the evaluation of one member in one retry.

The budget grows with the group: all retries of a group of 100 pending members share STEPS + 2 * 100 steps.
"""
_NO_CHOICE: Final[Assumptions] = ()
"""What the chooser gets on a candidate where it no longer fits."""


async def fill_sharing(context: PlacementContext, leaf: Leaf, region: Region, explain: Explain) -> Filled:
    """Place a PodGroup's members in a region, with retries. If all retries fail, the result is that of the first try.

    If the group reaches its minimum, `context.trial` holds the returned placements. Otherwise it may not: the first
    try is undone as soon as a retry is considered.
    """
    trial_before = context.trial.mark()
    first_try = await fill(context, leaf, region, explain)
    if not _may_gain_from_retry(first_try):
        return first_try
    context.trial.undo(trial_before)

    # A claim is shared if a member that was refused would use it too.
    shared_claims = _claims_of(context, first_try.refused[0].item, region)
    chooser = _first_user_of(shared_claims, first_try.placed)
    if chooser is None:
        return first_try
    retry = await _try_other_choices(context, leaf, region, explain, chooser, shared_claims)
    return first_try if retry is None else retry


def _may_gain_from_retry(first_try: Filled) -> bool:
    if first_try.prospect is Prospect.ENOUGH:
        return False  # the group has reached its minimum
    if not first_try.refused:
        return False  # the group has too few members, which no other choice can change
    return any(member.assumed for member in first_try.placed)  # whether a volume or a device was chosen at all


def _claims_of(context: PlacementContext, item: Item, region: Region) -> set[ClaimKey]:
    """Return the claims for which a member chooses if it is placed alone. There are none if it fits nowhere."""
    candidates = _feasible_candidates(context, item, region)
    if not candidates:
        return set()
    return {assumption.claim for assumption in choose_claims(context, item, candidates[0])}


def _first_user_of(claims: AbstractSet[ClaimKey], placed: list[Placed]) -> Placed | None:
    for member in placed:
        if _choice_for(claims, member.assumed):
            return member
    return None


async def _try_other_choices(
    context: PlacementContext,
    leaf: Leaf,
    region: Region,
    explain: Explain,
    chooser: Placed,
    shared_claims: AbstractSet[ClaimKey],
) -> Filled | None:
    """Return the first retry that reaches the minimum. Return None, with all retries undone, if none does."""
    # The chooser goes first, so that its candidate decides the claim.
    other_members = [item for item in leaf.pending if item is not chooser.item]
    reordered = replace(leaf, pending=(chooser.item, *other_members))
    tried_choices = {_NO_CHOICE, _choice_for(shared_claims, chooser.assumed)}
    steps_left = STEPS + 2 * len(leaf.pending)
    trial_before = context.trial.mark()

    for candidate in _feasible_candidates(context, chooser.item, region):
        await context.pause()
        choice = _choice_for(shared_claims, choose_claims(context, chooser.item, candidate))
        if choice in tried_choices:
            continue
        tried_choices.add(choice)

        retry = await fill(context, reordered, region, explain, first_candidate=candidate)
        if retry.prospect is Prospect.ENOUGH:
            return retry
        context.trial.undo(trial_before)
        steps_left -= len(retry.placed) + len(retry.refused)
        if steps_left < 0:
            break
    return None


def _feasible_candidates(context: PlacementContext, item: Item, region: Region) -> list[str]:
    """Return the UIDs of the candidates in the region on which the item fits, best first."""
    cycle = context.cycle(item)
    rows = context.rows(cycle.view, region)
    return uids_best_first(cycle, feasible_among(cycle, rows))


def _choice_for(claims: AbstractSet[ClaimKey], assumed: Assumptions) -> Assumptions:
    """Return the assumptions that concern these claims."""
    return tuple(assumption for assumption in assumed if assumption.claim in claims)
