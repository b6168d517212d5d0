"""The greedy pass: places a tree of groups from the root down, and never revises a choice.

The pass does this for each group:

1. List the group's regions within its parent's region, such as the racks of zone b.
2. If the members are nominated to one region and fit there, take that region.
3. Otherwise try all regions. A leaf places its members, in all regions at once if the members allow that. A composite
   evaluates its children in order, and each child sees the placements of its earlier siblings.
4. Among the regions in which the group reaches its minimum, take the best.

Placements go into a `Trial`, and are undone after each region so that the next region starts clean. Those of the best
region are put back if a later sibling must see them.

With `skip`, step 3 takes a shortcut where regions are tried one after another: it leaves out those that a count of
capacity rules out, tries the others best first, and stops at one that no later region can beat.
"""

from contextlib import suppress
from dataclasses import replace
from typing import Final

from berth_server.groups.algorithm.bounds import regions_worth_trying
from berth_server.groups.algorithm.context import CHUNK, PlacementContext
from berth_server.groups.algorithm.evaluators import CountingEvaluator, DomainEvaluator, LeafInRegions, MixedEvaluator
from berth_server.groups.algorithm.feasibility import (
    Feasibility,
    composite_failure,
    failed_outcome,
    feasibility,
    is_all_or_nothing,
    is_finished,
    is_unresolvable,
    leaf_outcome,
)
from berth_server.groups.algorithm.filling import Explain, fill_sharing, unexplained
from berth_server.groups.algorithm.member_classes import classes_of
from berth_server.groups.algorithm.members import place_all
from berth_server.groups.algorithm.scores import (
    RegionResult,
    choose_best_region,
    drawbacks_of,
    load_of,
    rank_regions,
    summarize_regions,
)
from berth_server.groups.algorithm.sort_keys import IncomparableError
from berth_server.groups.model.outcome import EVERYWHERE, Outcome, OutcomeCode, Region
from berth_server.groups.model.tree import Composite, Leaf, Tree, pending_members

_NO_REGION_MESSAGE: Final = "no feasible placements found"


class GreedyPass:
    """One pass over one tree.

    With `skip`, the pass saves time by leaving out the regions that cannot win.
    """

    def __init__(self, context: PlacementContext, explain: Explain, *, skip: bool) -> None:
        self._context = context
        self._explain = explain
        self._skip = skip
        self.has_skipped = False
        """Whether `skip` took effect, so that some regions may be left out or unexplained."""
        self._possible_regions_by_group_id: dict[int, list[Region]] = {}
        self._counted_leaf_ids: set[int] = set()

    def has_counted(self, group: Tree) -> bool:
        """Whether the group is a leaf of identical members, and the pass has counted exactly how many of them fit."""
        return id(group) in self._counted_leaf_ids

    def possible_regions_of(self, group: Tree) -> list[Region] | None:
        """Return the group's regions that a count of capacity has not ruled out, or None if the pass made no count."""
        return self._possible_regions_by_group_id.get(id(group))

    async def evaluate_tree(self, root: Tree) -> Outcome:
        """Evaluate a tree, and undo its placements in the trial."""
        trial_before = self._context.trial.mark()
        outcome = await self.evaluate_group(root, EVERYWHERE, keep_in_trial=False)
        await self._undo_trial(trial_before)
        return outcome

    async def evaluate_group(self, group: Tree, within: Region, *, keep_in_trial: bool) -> Outcome:
        """Evaluate one group in its regions inside `within`, and return the best outcome.

        With `keep_in_trial`, the placements are sure to stay in the trial, so that later siblings see them.
        """
        await self._context.pause()
        regions = self._context.regions_for(group, within)
        if not regions and is_finished(group):
            return await self._place_group(group, within)  # all its members have succeeded, so it needs no domain
        if not regions:
            return failed_outcome(group, _NO_REGION_MESSAGE)

        best = await self._try_nominated_region(group, regions)
        if best is None and isinstance(group, Leaf):
            best = await self._try_all_regions_at_once(group, regions)
        if best is None:
            # This is a composite, or a leaf whose members affect each other's filters.
            if not group.key:  # without a topology key, there is no other region
                return await self._place_group(group, within)
            results = await self._try_regions_one_by_one(group, regions)
            best = await choose_best_region(self._context, group, results, len(regions))

        if keep_in_trial:
            await place_all(self._context, best.placed)
        return best

    # --- three ways to try the regions of a group ---------------------------------------------------------------------

    async def _try_nominated_region(self, group: Tree, regions: list[Region]) -> Outcome | None:
        """Try a group in the region to which its members are nominated. Return None if it must be tried everywhere.

        If the group fits there, scores do not matter. For example, a preemption has emptied that rack for the group,
        and its victims would have gone in vain if the group then took a fuller rack.
        """
        if len(regions) == 1:
            return None
        region = self._context.nominated_region(group, regions)
        if region is None:
            return None

        outcome, _load = await self._try_and_undo(group, region)
        if not outcome.placed:
            return None
        if self._context.count_refused(outcome.placed):
            return None  # a member would go to a candidate on which its bind has failed
        return replace(outcome, tried=summarize_regions([outcome]))

    async def _try_all_regions_at_once(self, leaf: Leaf, regions: list[Region]) -> Outcome | None:
        """Evaluate a leaf with arrays, without the trial. Return None if its members must be tried one by one."""
        costly = await self._regions_that_counting_cannot_compare(leaf, regions)
        if len(costly) == len(regions):
            return None
        evaluator = await self._make_evaluator(leaf, regions)
        if evaluator is None:
            return None
        try:
            results = await evaluator.outcomes()
        except IncomparableError:  # the score of one candidate depends on the others
            return None
        if isinstance(evaluator, CountingEvaluator):
            self._counted_leaf_ids.add(id(leaf))

        for index, region in enumerate(regions):
            if region in costly:
                results[index] = await self._try_and_undo(leaf, region)
        if leaf.key:
            best = await choose_best_region(self._context, leaf, results, len(regions))
        else:
            best, _load = results[0]  # without a topology key, there is only one region
        if best.region in costly:
            return best

        # So far the members were only counted. Now find each member's candidate in the chosen region.
        try:
            return await evaluator.completed(best)
        except IncomparableError:
            # The counts are still valid, so keep the chosen region and place the members there one by one.
            outcome, _load = await self._try_and_undo(leaf, best.region)
            return replace(outcome, tried=best.tried)

    async def _regions_that_counting_cannot_compare(self, leaf: Leaf, regions: list[Region]) -> set[Region]:
        """The costs that steering compares depend on each member's candidate, which counting does not give."""
        if not (leaf.key and self._context.steers):
            return set()
        if self._skip:
            return set(regions)  # trying the most promising regions first ends sooner
        return await self._context.regions_with_costs(leaf.pending, regions)

    async def _make_evaluator(self, leaf: Leaf, regions: list[Region]) -> DomainEvaluator | None:
        """Return an evaluator for all regions at once, or None if the leaf allows none."""
        context = self._context
        if is_unresolvable(leaf):
            return None  # the leaf has too few members, so it fails without any filter
        classes = await classes_of(context, leaf.pending)  # the sets of members that the plugins treat alike
        if classes is None:
            return None

        rows_by_region = {region: context.rows(classes.view, region) for region in regions}
        subject = LeafInRegions(context, leaf, classes, rows_by_region, self._explain)
        if len(classes.distinct) == 1:
            return CountingEvaluator(subject)
        return MixedEvaluator(subject)

    async def _try_regions_one_by_one(self, group: Tree, regions: list[Region]) -> list[RegionResult]:
        """Try a group in one region after another. Return the results of those that were tried, in the given order."""
        if not self._skip or len(regions) == 1:
            return [await self._try_and_undo(group, region) for region in regions]

        results = await self._try_promising_regions(group, regions)
        if not any(outcome.fits for outcome, _load in results.values()):
            # A failure is reported with the explanations of its first region, so try that region with explanations.
            first_region = regions[0]
            results[first_region] = await self._try_and_undo(group, first_region)
        return [results[region] for region in regions if region in results]

    async def _try_promising_regions(self, group: Tree, regions: list[Region]) -> dict[Region, RegionResult]:
        """Try the regions that may have enough capacity, the most promising first, and stop at a sure winner."""
        context = self._context
        members = pending_members(group)
        possible_regions = await regions_worth_trying(context, group, regions)
        self._possible_regions_by_group_id[id(group)] = possible_regions
        ranked_regions = await rank_regions(context, members, possible_regions, needs_all=is_all_or_nothing(group))
        can_stop_early = ranked_regions is not None
        self.has_skipped = True

        without_explanations = GreedyPass(context, unexplained, skip=True)  # explanations are costly
        results: dict[Region, RegionResult] = {}
        for region in ranked_regions or possible_regions:
            outcome, load = await without_explanations._try_and_undo(group, region)
            results[region] = (outcome, load)
            if can_stop_early and await self._is_sure_winner(outcome, len(members)):
                break
        return results

    async def _is_sure_winner(self, outcome: Outcome, member_count: int) -> bool:
        """Whether no region that is ranked lower can beat this outcome.

        The ranking assumes that all members fit. Once that is true of a region, no later region can score higher.
        """
        if not outcome.fits or outcome.found != member_count:
            return False
        drawbacks = await drawbacks_of(self._context, outcome)
        return not any(drawbacks)

    # --- one group in one region --------------------------------------------------------------------------------------

    async def _try_and_undo(self, group: Tree, region: Region) -> RegionResult:
        """Try a group in one region, then undo its placements. Return the outcome and the load that it would add."""
        await self._context.pause()
        if self._context.steers and isinstance(group, Leaf):
            with suppress(IncomparableError):  # arrays give the same result faster, if the members allow them
                if evaluator := await self._make_evaluator(group, [region]):
                    ((outcome, load),) = await evaluator.outcomes()
                    return await evaluator.completed(outcome), load
        trial_before = self._context.trial.mark()
        outcome = await self._place_group(group, region)
        await self._undo_trial(trial_before)
        return outcome, await load_of(self._context, outcome.placed)

    async def _place_group(self, group: Tree, region: Region) -> Outcome:
        """Place a group in the trial. Its placements stay there only if it fits."""
        trial_before = self._context.trial.mark()
        if isinstance(group, Leaf):
            outcome = await self._place_leaf(group, region)
        else:
            outcome = await self._place_composite(group, region)
        if not outcome.fits:
            await self._undo_trial(trial_before)
        return outcome

    async def _place_leaf(self, leaf: Leaf, region: Region) -> Outcome:
        filled = await fill_sharing(self._context, leaf, region, self._explain)
        outcome = leaf_outcome(
            leaf, region, found=len(filled.placed), unschedulable=len(filled.rejected), rejected=tuple(filled.rejected)
        )
        if not outcome.fits:
            return outcome
        return replace(outcome, placed=tuple(filled.placed))

    async def _place_composite(self, group: Composite, region: Region) -> Outcome:
        """Evaluate the children in order, until all are tried or too few are left to reach the minimum."""
        fitting = 0
        untried = len(group.children)
        children: list[Outcome] = []
        for child in group.children:
            if feasibility(group.minimum, fitting, untried) is Feasibility.HOPELESS:
                break
            untried -= 1
            # Later siblings must see this child's placements. Those of the last child are not needed if the composite
            # has a topology key, because its placements are undone after each region.
            is_needed_later = untried > 0 or not group.key
            outcome = await self.evaluate_group(child, region, keep_in_trial=is_needed_later)
            children.append(outcome)
            if outcome.fits:
                fitting += 1

        if fitting < group.minimum:
            return composite_failure(group, region, children, untried)
        placed = tuple(member for child in children for member in child.placed)
        return Outcome(group, OutcomeCode.FITS, region, found=len(placed), placed=placed, children=tuple(children))

    async def _undo_trial(self, mark: int) -> None:
        """Undo the placements that were made since the trial had this mark."""
        trial = self._context.trial
        # Undoing a gang of thousands at once would stall the event loop.
        while trial.mark() > mark:
            one_chunk_back = trial.mark() - CHUNK
            trial.undo(max(one_chunk_back, mark))
            await self._context.pause()
