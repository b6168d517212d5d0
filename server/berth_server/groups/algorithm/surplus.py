"""Adds surplus members to a placement of a tree's minimum, so that one decision places all members that fit."""

from collections.abc import Mapping
from dataclasses import replace

from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.tree import Leaf, Tree


def remainder(outcome: Outcome) -> Tree:
    """Return the outcome's tree as it will be once the placed members are assigned."""
    return _seated(outcome.group, {id(member.item): member.candidate for member in outcome.placed})


def _seated(group: Tree, placed: Mapping[int, str]) -> Tree:
    if not isinstance(group, Leaf):
        return replace(group, children=tuple(_seated(child, placed) for child in group.children))
    seats = (placed[id(item)] for item in group.pending if id(item) in placed)
    pending = tuple(item for item in group.pending if id(item) not in placed)
    required = group.required.intersection(item.uid for item in pending)
    return replace(group, pending=pending, seats=(*group.seats, *seats), required=required)


def merged(minimum: Outcome, surplus: Outcome) -> Outcome:
    """Combine the outcome of a tree's minimum with the outcome of its `remainder`."""
    if not minimum.fits:
        return replace(surplus, group=minimum.group)
    if not surplus.fits:
        return minimum
    placed = minimum.placed + surplus.placed
    children = tuple(map(merged, minimum.children, surplus.children))
    return replace(minimum, found=len(placed), placed=placed, refused=surplus.refused, children=children)
