"""Adds surplus members to a placement of a tree's minimum, so that one decision places all members that fit.

`search` stops at the minimum, for example at 4 of 6 members. `evaluation` then takes the remainder of the tree, in
which those 4 count as scheduled, places the other 2 greedily, and merges both outcomes.
"""

from collections.abc import Mapping
from dataclasses import replace

from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.tree import Leaf, Tree


def unplaced_remainder(outcome: Outcome) -> Tree:
    """Return the outcome's tree as it will be once the placed members are assigned."""
    candidate_by_member_id = {id(member.item): member.candidate for member in outcome.placed}
    return _mark_as_scheduled(outcome.group, candidate_by_member_id)


def _mark_as_scheduled(group: Tree, candidate_by_member_id: Mapping[int, str]) -> Tree:
    """Return a copy of the group in which the given members are no longer pending, but seated on their candidates."""
    if not isinstance(group, Leaf):
        children = tuple(_mark_as_scheduled(child, candidate_by_member_id) for child in group.children)
        return replace(group, children=children)

    seats = list(group.seats)
    still_pending = []
    for item in group.pending:
        if id(item) in candidate_by_member_id:
            seats.append(candidate_by_member_id[id(item)])
        else:
            still_pending.append(item)
    # `required` names pending members that must be placed, so those that are placed now drop out.
    still_required = group.required.intersection(item.uid for item in still_pending)
    return replace(group, pending=tuple(still_pending), seats=tuple(seats), required=still_required)


def merge_outcomes(minimum: Outcome, surplus: Outcome) -> Outcome:
    """Combine the outcome of a tree's minimum with the outcome of its remainder."""
    if not minimum.fits:
        # The search has left this child out, so only the greedy pass has a result for it.
        return replace(surplus, group=minimum.group)
    if not surplus.fits:
        return minimum
    placed = minimum.placed + surplus.placed
    children = tuple(map(merge_outcomes, minimum.children, surplus.children))
    return replace(minimum, found=len(placed), placed=placed, refused=surplus.refused, children=children)
