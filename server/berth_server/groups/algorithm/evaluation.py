"""Evaluates a tree of groups: tries each group in every allowed topology domain and chooses the best feasible domain.

A leaf is a PodGroup, and a *place* is a domain in which a group is tried. The *trial* records tentative placements on
top of the cluster state. They are all undone, so the decision exists only in the returned Outcome.

The first pass is greedy. From the root down, it does this for each group:

1. List the group's places within its parent's place, such as the racks of zone b.
2. If the members are nominated to one place and fit there, take that place.
3. Otherwise try all places. A leaf places its members, in all places at once if the members allow that. A composite
   evaluates its children in order, and each child sees the placements of its earlier siblings.
4. Among the places in which the group reaches its minimum, take the one with the best score.

If the tree does not fit, the `search` module tries other orders and candidates. If the tree fits but takes capacity
that another gang waits for, all this is repeated with steering, and the result that takes less of it wins.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.bounds import possible
from berth_server.groups.algorithm.context import CHUNK, PinnedError, PlacementContext, chunks
from berth_server.groups.algorithm.counting import CountingEvaluator
from berth_server.groups.algorithm.domain_evaluator import DomainEvaluator, MixedEvaluator, Subject
from berth_server.groups.algorithm.feasibility import (
    Prospect,
    is_all_or_nothing,
    is_finished,
    is_unresolvable,
    prospect,
)
from berth_server.groups.algorithm.filling import Explain, unexplained
from berth_server.groups.algorithm.scores import Load, best_first, best_of, load_of, scores
from berth_server.groups.algorithm.search import search as search_for
from berth_server.groups.algorithm.shapes import IncomparableError, shapes_of
from berth_server.groups.algorithm.sharing import fill_sharing
from berth_server.groups.algorithm.shortfall import failed, leaf_outcome, short
from berth_server.groups.algorithm.surplus import merged, remainder
from berth_server.groups.model.outcome import NOBODY, Outcome, OutcomeCode, Placed, Region, Tried
from berth_server.groups.model.tree import Composite, Leaf, Tree, leaves, seats

NOWHERE: Final = "no feasible placements found"
_EVERYWHERE: Final[Region] = ()
"""The region of all candidates. A region is a list of the topology labels that its candidates must have."""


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
        steer: Leave alone the capacity that other gangs wait for, as far as the members fit elsewhere.
    """
    await context.warm_up([item for leaf in leaves(root) for item in leaf.pending])
    outcome = await _evaluate_once(context, root, explain, search=search, skip=skip)
    if not steer:
        return outcome
    # Steering comes second, because a greedy pass that avoids some candidates can miss a placement that exists.
    try:
        cost = await context.steering_cost(outcome.placed)
        if not cost:
            return outcome
        context.steers = True
        steered = await _evaluate_once(context, root, explain, search=search, skip=skip)
        # The steered result wins if it places no fewer members, and takes less from the waiting gangs.
        is_better = len(steered.placed) >= len(outcome.placed) and await context.steering_cost(steered.placed) < cost
    except PluginError as error:
        return Outcome(root, OutcomeCode.ERROR, message=str(error))
    finally:
        context.steers = False
    return steered if is_better else outcome


async def _evaluate_once(
    context: PlacementContext, root: Tree, explain: Explain, *, search: bool, skip: bool
) -> Outcome:
    """Run the greedy pass, and the search if that fails."""
    mark = context.trial.mark()
    evaluation = _Evaluation(context, explain, skip=skip)
    try:
        outcome = await evaluation.root(root)
        if search and outcome.verdict is OutcomeCode.UNSCHEDULABLE:
            # The search returns a placement, or the reason why it has found none.
            searched = await search_for(context, root, places=evaluation.possible.get(id(root)))
            if isinstance(searched, Outcome):
                # The search stops at the minimum and leaves it in the trial, so a greedy pass can add the surplus.
                surplus = await evaluation.group(remainder(searched), _EVERYWHERE, keep=False)
                outcome = merged(searched, surplus)
            else:
                outcome = replace(outcome, search=searched)
    except (PinnedError, PluginError) as error:  # PinnedError: scheduled members already violate a topology constraint
        return Outcome(root, OutcomeCode.ERROR, message=str(error))
    finally:
        context.trial.undo(mark)
    outcome = replace(outcome, skipped=evaluation.has_skipped)
    if outcome.fits and not outcome.placed:
        # Only the root fails for placing no member. A child that needs no more members must not fail its parent.
        return _as_failure(outcome, OutcomeCode.UNSCHEDULABLE, NOBODY)
    return outcome


class _Evaluation:
    """The greedy pass over one tree, from its root down."""

    def __init__(self, context: PlacementContext, explain: Explain, *, skip: bool) -> None:
        self._context = context
        self._explain = explain
        self._skip = skip
        self.has_skipped = False
        """Whether `skip` took effect, so that some places may be left out or unexplained."""
        self.possible: dict[int, list[Region]] = {}
        """The places that counting has not ruled out, by the `id` of a group."""

    async def root(self, root: Tree) -> Outcome:
        """Evaluate a tree, and undo its placements in the trial."""
        mark = self._context.trial.mark()
        outcome = await self.group(root, _EVERYWHERE, keep=False)
        await self._undo(mark)
        return outcome

    async def group(self, group: Tree, region: Region, *, keep: bool = True) -> Outcome:
        """Evaluate one group in its places within a region, and return the best outcome.

        With `keep`, the placements stay in the trial, so that later siblings see them.
        """
        await self._context.pause()
        places = self._context.placements(group, region)
        if not places and is_finished(group):
            return await self._within(group, region)  # all its members have succeeded, so it needs no domain
        if not places:
            return failed(group, NOWHERE)
        best = await self._in_nominated_place(group, places)
        if best is None and isinstance(group, Leaf):
            best = await self._in_all_places(group, places)
        if best is None:
            # A composite, or members that affect each other's filters, must be tried in the trial, place by place.
            if not group.key:  # without a topology key, the region is the only place
                return await self._within(group, region)
            best = await self._best_outcome(group, await self._one_by_one(group, places), len(places))
        if keep:
            for chunk in chunks(best.placed):
                await self._context.pause()
                for member in chunk:
                    self._context.trial.place(member.item, member.candidate, member.assumed)
        return best

    async def _in_nominated_place(self, group: Tree, places: list[Region]) -> Outcome | None:
        """Try a group in the domain to which its members are nominated. Return None if it must be tried everywhere.

        If the group fits there, scores do not matter. For example, a preemption has emptied that rack for the group,
        and its victims would have gone in vain if the group then took a fuller rack.
        """
        place = self._context.nominated(group, places) if len(places) > 1 else None
        if place is None:
            return None
        outcome, _ = await self._tentative(group, place)
        if not outcome.placed or self._context.count_refused(outcome.placed):
            return None  # nothing fits there, or a member would go to a candidate on which its bind has failed
        return replace(outcome, tried=_tried_records([outcome], points={}))

    async def _in_all_places(self, leaf: Leaf, places: list[Region]) -> Outcome | None:
        """Evaluate a leaf in all places at once, without the trial. Return None if members must be tried one by one."""
        context = self._context
        if leaf.key and context.steers:
            return None  # steering compares domains by each member's candidate, which counting does not give
        # A shape is a set of members that the plugins treat alike. A leaf with too few members needs no shapes.
        shapes = None if is_unresolvable(leaf) else await shapes_of(context, leaf.pending)
        if shapes is None:
            return None
        rows = {place: context.rows(shapes.view, place) for place in places}
        subject = Subject(context, leaf, shapes, rows, self._explain)
        evaluator: DomainEvaluator = (
            CountingEvaluator(subject) if len(shapes.distinct) == 1 else MixedEvaluator(subject)
        )
        try:
            outcomes = await evaluator.outcomes()
        except IncomparableError:  # the score of one candidate depends on the others
            return None
        if leaf.key:
            best = await self._best_outcome(leaf, outcomes, len(places))
        else:
            best, _ = outcomes[0]  # without a topology key, there is only one place
        try:
            return await evaluator.completed(best)
        except IncomparableError:
            # The counts are still valid, so keep the chosen place and place the members there one by one.
            outcome, _ = await self._tentative(leaf, best.region)
            return replace(outcome, tried=best.tried)

    async def _one_by_one(self, group: Tree, places: list[Region]) -> list[tuple[Outcome, Load]]:
        """Try a group in each place, and return the outcome and the added load of the places that were tried.

        With `skip`, leave out the places that counting rules out, try the most promising first, and stop at a winner.
        """
        if not self._skip or len(places) == 1:
            return [await self._tentative(group, place) for place in places]
        members = [item for leaf in leaves(group) for item in leaf.pending]
        possible_places = self.possible[id(group)] = await possible(self._context, group, places)
        # `ranked` is None if the places have no order that allows stopping early.
        ranked = await best_first(self._context, members, possible_places, is_whole=is_all_or_nothing(group))
        # Explanations are costly, and only those of the first place are reported.
        self.has_skipped = True
        without_explanations = _Evaluation(self._context, unexplained, skip=True)
        by_place: dict[Region, tuple[Outcome, Load]] = {}
        for place in ranked or possible_places:
            by_place[place] = await without_explanations._tentative(group, place)
            outcome, _ = by_place[place]
            # The ranking assumes that all members fit. Once that is true of a place, no later one can score higher.
            is_complete = outcome.fits and outcome.found == len(members)
            if ranked and is_complete and not any(await self._drawbacks(outcome)):
                break
        if not any(outcome.fits for outcome, _ in by_place.values()):
            # A failure is described and explained by its first place.
            by_place[places[0]] = await self._tentative(group, places[0])
        return [by_place[place] for place in places if place in by_place]

    async def _tentative(self, group: Tree, place: Region) -> tuple[Outcome, Load]:
        """Try a group in one place, then undo its placements. Return the outcome and the load that it would add."""
        await self._context.pause()
        mark = self._context.trial.mark()
        outcome = await self._within(group, place)
        await self._undo(mark)
        return outcome, await load_of(self._context, outcome.placed)

    async def _undo(self, mark: int) -> None:
        trial = self._context.trial
        # Undoing a gang of thousands at once would stall the event loop.
        while trial.mark() > mark:
            trial.undo(max(trial.mark() - CHUNK, mark))
            await self._context.pause()

    async def _drawbacks(self, outcome: Outcome) -> tuple[int, int]:
        """Return what counts against a place before its score does. The smallest pair is best.

        The pair is the number of members on candidates that have refused them before, and the cost of steering.
        """
        context = self._context
        cost = await context.steering_cost(outcome.placed) if context.steers else 0
        return context.count_refused(outcome.placed), cost

    async def _best_outcome(self, group: Tree, results: Sequence[tuple[Outcome, Load]], place_count: int) -> Outcome:
        """Return the best feasible outcome, or the first if none is feasible, with a record of all places tried.

        The places with the least drawbacks are compared by their scores.
        """
        outcomes = [outcome for outcome, _ in results]
        feasible = [index for index, outcome in enumerate(outcomes) if outcome.fits]
        if not feasible:
            first = outcomes[0]
            message = f"0/{place_count} placements are available, first placement status: {first.message}"
            return replace(first, message=message, tried=_tried_records(outcomes, points={}))
        drawbacks = [await self._drawbacks(outcomes[index]) for index in feasible]
        least = min(drawbacks)
        feasible = [index for index, drawback in zip(feasible, drawbacks, strict=True) if drawback == least]
        if len(feasible) == 1:
            return replace(outcomes[feasible[0]], tried=_tried_records(outcomes, points={}))
        scheduled = len(seats(group))  # the members that are assigned or reserved already
        finalists = [results[index] for index in feasible]
        points = await scores(
            self._context,
            [scheduled + outcome.found for outcome, _ in finalists],
            {outcome.region: load for outcome, load in finalists},
        )
        best = outcomes[feasible[best_of(points)]]
        return replace(best, tried=_tried_records(outcomes, dict(zip(feasible, points, strict=True))))

    async def _within(self, group: Tree, region: Region) -> Outcome:
        """Evaluate one group in one place. Its placements stay in the trial only if it fits."""
        mark = self._context.trial.mark()
        outcome = await (self._leaf(group, region) if isinstance(group, Leaf) else self._composite(group, region))
        if not outcome.fits:
            await self._undo(mark)
        return outcome

    async def _leaf(self, leaf: Leaf, region: Region) -> Outcome:
        filled = await fill_sharing(self._context, leaf, region, self._explain)
        outcome = leaf_outcome(leaf, region, len(filled.placed), len(filled.refused), tuple(filled.refused))
        return replace(outcome, placed=tuple(filled.placed)) if outcome.fits else outcome

    async def _composite(self, group: Composite, region: Region) -> Outcome:
        """Evaluate the children in order, until all are tried or too few are left to reach the minimum."""
        succeeded = 0
        left = len(group.children)
        children: list[Outcome] = []
        so_far = prospect(group.minimum, succeeded, left)  # whether the minimum is reached, or can still be
        for child in group.children:
            if so_far is Prospect.HOPELESS:
                break
            # Later siblings must see this child's placements. Those of the last child are not needed if the composite
            # has a topology key, because its placements are undone after each place.
            outcome = await self.group(child, region, keep=left > 1 or not group.key)
            children.append(outcome)
            left -= 1
            succeeded += outcome.fits
            so_far = prospect(group.minimum, succeeded, left)
        if so_far is not Prospect.ENOUGH:
            return _composite_failure(group, region, children, left)
        placed: tuple[Placed, ...] = tuple(member for child in children for member in child.placed)
        return Outcome(group, OutcomeCode.FITS, region, found=len(placed), placed=placed, children=tuple(children))


def _tried_records(outcomes: list[Outcome], points: Mapping[int, int]) -> tuple[Tried, ...]:
    """Summarize the outcome of each place. `points` has the scores of the compared places, by index in `outcomes`."""
    return tuple(
        Tried(
            region=outcome.region,
            verdict=outcome.verdict,
            placed=outcome.found,
            message=outcome.message,
            first=outcome.refused[0] if outcome.refused else None,
            blocker=outcome.blocker,
            score=points.get(number),
            children=outcome.children,
        )
        for number, outcome in enumerate(outcomes)
    )


def _as_failure(outcome: Outcome, verdict: OutcomeCode, message: str) -> Outcome:
    """Turn the outcome of a group that fits into a failure without placements, and do the same for its children."""
    children = tuple(_as_failure(child, verdict, message) if child.fits else child for child in outcome.children)
    return replace(outcome, verdict=verdict, message=message, placed=(), children=children)


def _composite_failure(group: Composite, region: Region, children: list[Outcome], left: int) -> Outcome:
    """Return the outcome of a composite of which too few children fit. `left` children were not tried."""
    succeeded = sum(child.fits for child in children)
    message = short(group.minimum, scheduled=succeeded, unschedulable=len(children) - succeeded, left=left)
    message_for_children = f'ancestor composite pod group "{group.name}" is unschedulable'
    outcome = failed(
        group,
        message,
        region,
        found=sum(child.found for child in children),
        children=tuple(
            _as_failure(child, OutcomeCode.UNSCHEDULABLE, message_for_children) if child.fits else child
            for child in children
        ),
    )
    first_failed = next((child for child in children if not child.fits), None)
    if first_failed is None:
        return outcome
    # `blocker` names the first leaf that failed: a leaf below the failed child, or that child itself.
    return replace(outcome, refused=first_failed.refused, blocker=first_failed.blocker or first_failed.group.name)
