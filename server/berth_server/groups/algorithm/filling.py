"""Places the members of one leaf (a PodGroup) in one region, one at a time, each on its own best candidate.

A region is the set of candidates in the topology domain that is being tried. The members are placed in a trial, a
tentative overlay on the cluster state.

As in kube-scheduler, the algorithm is greedy: it does not backtrack or try another order. It can therefore miss a valid
placement if the members differ. It continues past the minimum and places as many members as fit.

`fill` is one such pass. `fill_sharing` repeats it with other volumes or devices, if the members share a claim.
"""

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from dataclasses import replace
from typing import Any, Final

from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import NO_ROW, Codes
from berth_server.framework.score_overrides import choose_final_row
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.feasibility import Feasibility
from berth_server.groups.algorithm.likeness import MemberLikeness
from berth_server.groups.algorithm.members import choose_claims, feasible_among, uids_best_first
from berth_server.groups.model.outcome import Placed, Region, RejectedMember
from berth_server.groups.model.tree import Leaf
from berth_server.objects.assumptions import Assumptions, ClaimKey
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.view import Rows

Explain = Callable[[Cycle, Rows, Codes, bool], Any]
"""Explains why a cycle's item fits none of the rows (candidates), given their filter codes.

The last argument is True for the first member that does not fit in a region.
"""


class Filled(Mutable):
    """The result of `fill`."""

    feasibility: Feasibility
    """ENOUGH if the group has reached its minimum, and otherwise HOPELESS."""
    placed: list[Placed]
    """The members that fit. They are placed in the trial."""
    rejected: list[RejectedMember]


async def fill_sharing(context: PlacementContext, leaf: Leaf, region: Region, explain: Explain) -> Filled:
    """Place a PodGroup's members in a region, with retries. If all retries fail, the result is that of the first try.

    The first member that uses a shared claim, the *chooser*, decides its devices or its volume. That limits the other
    members to the candidates that can reach them. For example, the chooser picks a volume in zone a, but only zone b
    has capacity for the whole gang. So if the group does not fit, each other choice that the chooser has is tried, best
    first.

    If the group reaches its minimum, `context.trial` holds the returned placements. Otherwise it may not: the first
    try is undone as soon as a retry is considered.
    """
    trial_before = context.trial.mark()
    first_try = await fill(context, leaf, region, explain)
    if not _may_gain_from_retry(first_try):
        return first_try
    context.trial.undo(trial_before)

    # A claim is shared if a member that was rejected would use it too.
    shared_claims = _claims_of(context, first_try.rejected[0].item, region)
    chooser = _first_user_of(shared_claims, first_try.placed)
    if chooser is None:
        return first_try
    retry = await _try_other_choices(context, leaf, region, explain, chooser, shared_claims)
    return first_try if retry is None else retry


def unexplained(_cycle: Cycle, _rows: Rows, _codes: Codes, _first: bool) -> None:  # noqa: FBT001 -- see Explain
    """Explain nothing. For callers that need only the decision."""


async def fill(
    context: PlacementContext, leaf: Leaf, region: Region, explain: Explain = unexplained, first_candidate: str = ""
) -> Filled:
    """Place the pending members in order, pausing between them. Stop once the minimum is out of reach.

    The placements stay in the trial even if the group fails, and some may stay after a PluginError. If the UID of a
    `first_candidate` is given, the first member may only go there. That forces another choice of its devices.
    """
    placed: list[Placed] = []
    rejected: list[RejectedMember] = []
    spare_members = len(leaf.pending) - leaf.needed  # so many may be rejected without missing the minimum
    like_rejected: set[int] = set()
    for item in leaf.pending:
        if len(rejected) > spare_members:
            break
        if id(item) in like_rejected and item.uid not in leaf.required:
            rejected.append(RejectedMember(item, None))
            continue
        await context.pause()
        cycle = context.cycle(item)
        rows = context.rows(cycle.view, region)
        if first_candidate and item is leaf.pending[0]:
            rows = _limit_to_candidate(cycle, rows, first_candidate)
        codes = cycle.filter(rows)
        row = _choose_row(cycle, rows, codes)
        if row != NO_ROW:
            placed.append(_place_member(context, item, cycle, row))
            like_rejected.clear()
            continue

        is_first_rejection = not rejected
        rejected.append(RejectedMember(item, explain(cycle, rows, codes, is_first_rejection)))
        if item.uid in leaf.required:  # no other member can replace it, as with the master among workers
            return Filled(Feasibility.HOPELESS, placed, rejected)
        if is_first_rejection and spare_members > 1 and explain is unexplained and not first_candidate:
            like_rejected = _members_like(item, context, leaf)

    has_minimum = len(placed) >= leaf.needed
    return Filled(Feasibility.ENOUGH if has_minimum else Feasibility.HOPELESS, placed, rejected)


def _members_like(member: Item, context: PlacementContext, leaf: Leaf) -> set[int]:
    """Return the `id` of each member that fits nowhere either. A gang that gathers places may have dozens."""
    if any(map(context.has_own_preferences, leaf.pending)):
        return set()
    classes = (set(map(id, alike)) for alike in MemberLikeness(context, leaf.pending).classify(leaf.pending))
    return next(ids for ids in classes if id(member) in ids)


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
    # A nomination, steering or an earlier rejection can override the scores.
    return choose_final_row(cycle, top_scoring, feasible)


def _place_member(context: PlacementContext, item: Item, cycle: Cycle, row: int) -> Placed:
    candidate = cycle.view.columns.uids[row]
    assumed = cycle.reserve(row)  # chooses the member's volumes and devices
    context.trial.place(item, candidate, assumed)
    return Placed(item, candidate, assumed)


STEPS: Final = 2000
"""The base of the retries' budget. A step is the evaluation of one member in one retry.

The budget grows with the group: all retries of a group of 100 pending members share STEPS + 2 * 100 steps.
"""
_NO_CHOICE: Final[Assumptions] = ()
"""What the chooser gets on a candidate where it no longer fits."""


def _may_gain_from_retry(first_try: Filled) -> bool:
    if first_try.feasibility is Feasibility.ENOUGH:
        return False  # the group has reached its minimum
    if not first_try.rejected:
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
        if retry.feasibility is Feasibility.ENOUGH:
            return retry
        context.trial.undo(trial_before)
        steps_left -= len(retry.placed) + len(retry.rejected)
        if steps_left < 0:
            break
    return None


def _feasible_candidates(context: PlacementContext, item: Item, region: Region) -> list[str]:
    """Return the UIDs of the candidates in the region on which the item fits, best first."""
    cycle = context.cycle(item)
    rows = context.rows(cycle.view, region)
    return uids_best_first(cycle, feasible_among(cycle, rows))


def _choice_for(claims: AbstractSet[ClaimKey], assumed: Assumptions) -> Assumptions:
    """Return the assumptions that concern these claims.

    `assumed` has the volumes and devices that a member would get.
    """
    return tuple(assumption for assumption in assumed if assumption.claim in claims)
