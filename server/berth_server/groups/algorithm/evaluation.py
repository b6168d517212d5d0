"""Decides where the members of a tree of groups go, or why the tree does not fit.

An evaluation has up to three phases:

1. A greedy pass (`greedy`) tries each group in each allowed topology domain, and chooses the best domain.
2. If the tree does not fit, a search (`search`) tries other orders of the members and other candidates.
3. If the tree fits but takes last resorts, such as Runtime Pods on a cordoned Node, or capacity that another gang waits
   for, both phases are repeated with steering, which avoids these. The result that takes less of them wins.

All phases record their tentative placements in the context's trial, and undo them. So the decision exists only in the
returned Outcome.

A *trial* is a what-if overlay on the cluster's state. A *leaf* is a PodGroup. A *region* is a topology domain in which
a group is tried, such as rack b1 of zone b.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from functools import partial

from berth_server.framework.extension_points import PluginError
from berth_server.groups.algorithm.context import PinnedError, PlacementContext
from berth_server.groups.algorithm.feasibility import turn_into_failure
from berth_server.groups.algorithm.filling import Explain, unexplained
from berth_server.groups.algorithm.greedy import GreedyPass
from berth_server.groups.algorithm.search import search as search_for
from berth_server.groups.model.outcome import EVERYWHERE, NOBODY, Outcome, OutcomeCode, SearchEnd
from berth_server.groups.model.tree import Leaf, Tree, pending_members


async def evaluate(
    context: PlacementContext,
    root: Tree,
    explain: Explain = unexplained,
    *,
    search: bool = True,
    skip: bool = False,
    steer: bool = True,
) -> Outcome:
    """Evaluate a whole tree, and leave the trial unchanged.

    The evaluation yields to the event loop only when the context pauses, and then continues with the current state.

    Args:
        context: The cluster, the plugins and the trial.
        root: The tree to place.
        explain: Called for members that do not fit in a domain. Identical members may share one call.
        search: Whether to search for another placement if the greedy pass fails.
        skip: Do not place members one by one in domains that cannot win. The placements and the message are the same,
            but the outcome does not describe every domain.
        steer: Avoid domains with last resorts, and the capacity that other gangs wait for, if members fit elsewhere.
    """
    await context.warm_up(pending_members(root))
    evaluate_once = partial(_evaluate_once, context, root, explain, search=search, skip=skip)
    outcome = await evaluate_once()
    if not steer:
        return outcome

    # Steering comes second, because a greedy pass that avoids some candidates can miss a placement that exists.
    try:
        return await _improve_by_steering(context, outcome, evaluate_once)
    except PluginError as error:
        return Outcome(root, OutcomeCode.ERROR, message=str(error))
    finally:
        context.steers = context.leaves_last_resorts = False


async def _evaluate_once(
    context: PlacementContext, root: Tree, explain: Explain, *, search: bool, skip: bool
) -> Outcome:
    """Run the greedy pass, and the search if that fails."""
    trial_before = context.trial.mark()
    greedy = GreedyPass(context, explain, skip=skip)
    try:
        outcome = await greedy.evaluate_tree(root)
        if search and outcome.verdict is OutcomeCode.UNSCHEDULABLE:
            outcome = await _search_after_failure(context, root, greedy, outcome)
    except (PinnedError, PluginError) as error:  # PinnedError: scheduled members already violate a topology constraint
        return Outcome(root, OutcomeCode.ERROR, message=str(error))
    finally:
        context.trial.undo(trial_before)

    outcome = replace(outcome, skipped=greedy.has_skipped)
    if outcome.fits and not outcome.placed:
        # Only the root fails for placing no member. A child that needs no more members must not fail its parent.
        return turn_into_failure(outcome, NOBODY)  # the message "no pods were schedulable"
    return outcome


async def _search_after_failure(context: PlacementContext, root: Tree, greedy: GreedyPass, failure: Outcome) -> Outcome:
    """Return the placement that the search finds, or else the greedy pass's `failure` with how the search ended."""
    if greedy.has_counted(root):
        # No other order places more. That is worth a mention only if the members have rules among themselves.
        is_plain = context.is_independent(pending_members(root)[0])
        return replace(failure, search=SearchEnd.NOT_NEEDED if is_plain else SearchEnd.PROVEN)

    result = await search_for(context, root, regions=greedy.possible_regions_of(root))
    if isinstance(result, SearchEnd):
        return replace(failure, search=result)

    # The search stops at the minimum and leaves it in the trial, so a greedy pass can add the other members.
    surplus = await greedy.evaluate_group(unplaced_remainder(result), EVERYWHERE, keep_in_trial=False)
    return merge_outcomes(result, surplus)


async def _improve_by_steering(
    context: PlacementContext, unsteered: Outcome, evaluate_again: Callable[[], Awaitable[Outcome]]
) -> Outcome:
    """Return a steered outcome if it places no fewer members and has a lower cost, or else `unsteered`."""
    last_resort_cost = await context.last_resort_cost(unsteered.placed)
    if not last_resort_cost and not await context.steering_cost(unsteered.placed, enough=1):
        return unsteered

    context.steers = True
    context.leaves_last_resorts = last_resort_cost > 0
    steered = await evaluate_again()
    if len(steered.placed) < len(unsteered.placed):
        return unsteered
    # The choice of a topology domain ignores the members' scores, so it can lead them to tainted Nodes.
    taints = await context.count_avoided_taints(steered.placed)
    if taints and taints > await context.count_avoided_taints(unsteered.placed):
        return unsteered
    steering_cost = await context.steering_cost(steered.placed)
    steered_cost = await context.last_resort_cost(steered.placed), steering_cost
    unsteered_cost = last_resort_cost, await context.steering_cost(unsteered.placed, enough=steering_cost + 1)
    return steered if steered_cost < unsteered_cost else unsteered


def unplaced_remainder(outcome: Outcome) -> Tree:
    """Return the outcome's tree as it will be once the placed members are assigned.

    `search` stops at the minimum, for example at 4 of 6 members. The evaluation then takes the remainder of the tree,
    in which those 4 count as scheduled, places the other 2 greedily, and merges both outcomes.
    """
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
    return replace(minimum, found=len(placed), placed=placed, rejected=surplus.rejected, children=children)
