"""Chooses among the regions, such as racks, in which a group has been tried.

Only regions in which the group reaches its minimum compete. Of these, the regions with the least drawbacks remain, and
their scores decide. The chosen outcome also gets a summary of every region, for explanations.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.scores import Load, best_of, score_regions
from berth_server.groups.model.outcome import Outcome, Region, Tried
from berth_server.groups.model.tree import Tree, seats

RegionResult = tuple[Outcome, Load]
"""The outcome of a group in one region, and the resource usage that its members would add there."""


class RegionDrawbacks(NamedTuple):
    """What counts against a region before its score does. Less is better, and the first field decides first."""

    refused_members: int
    """The number of members that would go to a candidate on which a bind has failed before."""
    steering_cost: int
    """How much the members would take from gangs that wait."""


async def choose_best_region(
    context: PlacementContext, group: Tree, results: Sequence[RegionResult], region_count: int
) -> Outcome:
    """Return the best outcome that fits, or the first outcome if none fits.

    `region_count` is the number of all regions of the group, including those that were skipped and have no result.
    """
    outcomes = [outcome for outcome, _load in results]
    fitting = [(outcome, load) for outcome, load in results if outcome.fits]
    if not fitting:
        first = outcomes[0]
        message = f"0/{region_count} placements are available, first placement status: {first.message}"
        return replace(first, message=message, tried=summarize_regions(outcomes))

    finalists = await _keep_least_drawbacks(context, fitting)
    if len(finalists) == 1:
        best, _load = finalists[0]
        return replace(best, tried=summarize_regions(outcomes))

    already_scheduled = len(seats(group))  # the members that are assigned or reserved
    member_counts = [already_scheduled + outcome.found for outcome, _load in finalists]
    load_by_region = {outcome.region: load for outcome, load in finalists}
    scores = await score_regions(context, member_counts, load_by_region)
    best, _load = finalists[best_of(scores)]
    score_by_region = dict(zip(load_by_region, scores, strict=True))
    return replace(best, tried=summarize_regions(outcomes, score_by_region))


async def _keep_least_drawbacks(context: PlacementContext, results: list[RegionResult]) -> list[RegionResult]:
    drawbacks = [await drawbacks_of(context, outcome) for outcome, _load in results]
    least = min(drawbacks)
    return [result for result, own in zip(results, drawbacks, strict=True) if own == least]


async def drawbacks_of(context: PlacementContext, outcome: Outcome) -> RegionDrawbacks:
    """Return the drawbacks of an outcome's placements. Steering costs count only in a pass that steers."""
    steering_cost = await context.steering_cost(outcome.placed, of_domain=True) if context.steers else 0
    return RegionDrawbacks(context.count_refused(outcome.placed), steering_cost)


def summarize_regions(
    outcomes: list[Outcome], score_by_region: Mapping[Region, int] | None = None
) -> tuple[Tried, ...]:
    """Return a summary of each outcome. `score_by_region` has the regions that were compared by score, if any."""
    scores = score_by_region or {}
    return tuple(_summarize(outcome, scores.get(outcome.region)) for outcome in outcomes)


def _summarize(outcome: Outcome, score: int | None) -> Tried:
    return Tried(
        region=outcome.region,
        verdict=outcome.verdict,
        placed=outcome.found,
        message=outcome.message,
        first=outcome.refused[0] if outcome.refused else None,
        blocker=outcome.blocker,
        score=score,
        children=outcome.children,
    )
