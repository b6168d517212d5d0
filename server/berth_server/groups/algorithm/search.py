"""Searches for a placement of a tree's minimum after the greedy pass, in kube-scheduler's order, has failed.

For example, Nodes have 4 and 2 cpu free. The greedy pass puts a member of 2 cpu on the larger Node, and the next
member, of 4 cpu, fits nowhere. The search finds that they fit the other way round.

1. Enumerate the arrangements (`arrangements`). An arrangement selects the children that make up each composite's
   minimum, and a region for each selected group.
2. For each arrangement, place one member at a time, and backtrack at a dead end (`backtracking`).
3. Stop at the first placement of the minimum. The caller adds the surplus members afterwards.

The search does not try the different orders of a class of equal members.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from berth_server.groups.algorithm.arrangements import (
    ArrangementEnumerator,
    GroupArrangement,
    OutOfStepsError,
    SearchSteps,
    allowed_regions,
)
from berth_server.groups.algorithm.backtracking import Backtracker
from berth_server.groups.algorithm.bounds import classify, regions_worth_trying
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.feasibility import is_finished, is_unresolvable
from berth_server.groups.algorithm.shortfall import failed_outcome
from berth_server.groups.model.outcome import EVERYWHERE, Outcome, OutcomeCode, Placed, Region, SearchEnd
from berth_server.groups.model.tree import Leaf, Tree, leaves, pending_members
from berth_server.objects.item import Item

STEPS: Final = 1000
"""The limit on steps, to which two are added for each member. A step is one arrangement, or one run of the filters."""


async def search(context: PlacementContext, root: Tree, regions: Sequence[Region] | None = None) -> Outcome | SearchEnd:
    """Return a placement of the tree's minimum, or why there is none. The caller undoes the trial.

    `regions` are the root's regions that may have enough capacity, if the caller already has them. Raises PluginError.
    """
    members = pending_members(root)
    # Independent members can only take candidates away from each other. Affinity or spread can also add some.
    are_independent = all(context.is_independent(item) for item in members)
    labels_matter = not are_independent or _may_be_selected_by_labels(context, members)
    classes_by_leaf = {leaf.name: _split_into_classes(leaf, by_labels=labels_matter) for leaf in leaves(root)}
    if not members:
        return SearchEnd.NOT_NEEDED
    if are_independent and _is_one_simple_class(root, classes_by_leaf):
        return SearchEnd.NOT_NEEDED

    root_regions = await _regions_of_root(context, root, regions)
    steps = SearchSteps(STEPS + 2 * len(members))
    has_chosen_claims = False
    try:
        for arrangement in ArrangementEnumerator(context, steps).arrangements(root, root_regions):
            backtracker = Backtracker(context, arrangement, classes_by_leaf, steps, are_independent=are_independent)
            placed = await backtracker.place_minimum()
            if placed:
                return _outcome_of_arrangement(arrangement, placed)
            has_chosen_claims |= backtracker.has_chosen_claims
    except OutOfStepsError:
        return SearchEnd.OUT_OF_STEPS

    # Every arrangement was tried. That is no proof if another choice of volumes or devices could have helped.
    return SearchEnd.NOT_PROVEN if has_chosen_claims else SearchEnd.PROVEN


def _may_be_selected_by_labels(context: PlacementContext, members: Sequence[Item]) -> bool:
    """Whether a member or a placed item has an effect, such as an affinity, that could select members by their labels.

    Labels often differ in each Pod, as an index does. Comparing them without need would give every member its own
    class, and the search would try all their orders.
    """
    if any(item.effects for item in members):
        return True
    member_by_pool = {member.pool: member for member in members}
    views = (context.trial.view(member) for member in member_by_pool.values())
    return any(view.has_effects_anywhere for view in views)  # whether a placed item has an effect


def _split_into_classes(leaf: Leaf, *, by_labels: bool) -> list[list[Item]]:
    """Split a leaf's pending members into classes. Required members, which come first, share no class with the rest."""
    required = leaf.pending[: len(leaf.required)]
    others = leaf.pending[len(leaf.required) :]
    return classify(required, by_labels=by_labels) + classify(others, by_labels=by_labels)


def _is_one_simple_class(root: Tree, classes_by_leaf: Mapping[str, list[list[Item]]]) -> bool:
    """Whether the tree is one PodGroup of equal members. If they are independent too, the greedy pass was exact."""
    if not isinstance(root, Leaf) or len(classes_by_leaf[root.name]) != 1:
        return False
    # Several effects need a search: with two anti-affinity keys, one choice can block more candidates than another.
    return len(root.pending[0].effects) <= 1


async def _regions_of_root(context: PlacementContext, root: Tree, known: Sequence[Region] | None) -> Sequence[Region]:
    """Return the regions in which to search: those that the caller has `known`, if they are usable."""
    # `allowed_regions` has special rules for a root with too few members, and for one whose members have all succeeded.
    if known is None or is_unresolvable(root) or is_finished(root):
        return await regions_worth_trying(context, root, allowed_regions(context, root, EVERYWHERE))
    return known


def _outcome_of_arrangement(arrangement: GroupArrangement, all_placed: Sequence[Placed]) -> Outcome:
    """Describe a solved arrangement as the greedy pass would have, so that callers need not tell the two apart."""
    own_member_ids = {id(item) for leaf, _region in arrangement.leaves() for item in leaf.pending}
    placed = tuple(member for member in all_placed if id(member.item) in own_member_ids)
    children = _outcomes_of_children(arrangement, placed)
    return Outcome(
        arrangement.group, OutcomeCode.FITS, arrangement.region, found=len(placed), placed=placed, children=children
    )


def _outcomes_of_children(arrangement: GroupArrangement, placed: Sequence[Placed]) -> tuple[Outcome, ...]:
    """Return an outcome for each child of the arrangement's group, including those that were left out."""
    if isinstance(arrangement.group, Leaf):
        return ()
    arrangement_by_group_id = {id(child.group): child for child in arrangement.children}
    outcomes = []
    for child in arrangement.group.children:
        if id(child) in arrangement_by_group_id:
            outcomes.append(_outcome_of_arrangement(arrangement_by_group_id[id(child)], placed))
        else:
            outcomes.append(failed_outcome(child, "left out to fit its parent's minimum"))
    return tuple(outcomes)
