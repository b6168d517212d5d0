"""Adds surplus members to a placement of a tree's minimum, so that one decision places all members that fit.

`search` stops at the minimum, for example at 4 of 6 members. `evaluation` then takes the `remainder`, in which those 4
count as scheduled, places the other 2 greedily, and joins both outcomes with `merged`.
"""

from collections.abc import Mapping
from dataclasses import replace

from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.tree import Leaf, Tree


def remainder(outcome: Outcome) -> Tree:
    """Return the outcome's tree as it will be once the placed members are assigned."""
    return _with_members_scheduled(outcome.group, {id(member.item): member.candidate for member in outcome.placed})


def _with_members_scheduled(group: Tree, placed: Mapping[int, str]) -> Tree:
    """Move the placed members from `pending` to `seats`. `placed` maps the `id` of a member to its candidate's UID."""
    if not isinstance(group, Leaf):
        return replace(group, children=tuple(_with_members_scheduled(child, placed) for child in group.children))
    seats = (placed[id(item)] for item in group.pending if id(item) in placed)
    pending = tuple(item for item in group.pending if id(item) not in placed)
    # `required` has the pending members that must be placed, so those that are placed now drop out.
    required = group.required.intersection(item.uid for item in pending)
    return replace(group, pending=pending, seats=(*group.seats, *seats), required=required)


def merged(minimum: Outcome, surplus: Outcome) -> Outcome:
    """Combine the outcome of a tree's minimum with the outcome of its `remainder`."""
    if not minimum.fits:
        # The search has left this child out, so only the greedy pass has a result for it.
        return replace(surplus, group=minimum.group)
    if not surplus.fits:
        return minimum
    placed = minimum.placed + surplus.placed
    children = tuple(map(merged, minimum.children, surplus.children))
    return replace(minimum, found=len(placed), placed=placed, refused=surplus.refused, children=children)
