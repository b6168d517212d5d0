"""Chooses the best of the regions (topology domains) in which a group has been tried.

Only regions in which the group reaches its minimum compete. Of these, the regions with the least drawbacks remain, and
their scores decide. The chosen outcome also gets a summary of every region, for explanations.

As in kube-scheduler, a region's score is the sum of two scores, which range from 0 to 100 and use integer division:

- PodGroupPodsCount: the group's members in the region, relative to the region with the most.
- NodeResourcesFit: the region's utilization with the members in it, averaged over their resources. For regions this
  always uses MostAllocated: it prefers the fuller region, so that whole regions stay free for later groups.

If a gang fits whole into a rack that gets 90 % full and into one that gets 40 % full, the racks score 190 and 140.
"""

from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec
import numpy as np

from berth_server.groups.algorithm.context import PlacementContext, chunks
from berth_server.groups.model.outcome import Outcome, Placed, Region, Tried
from berth_server.groups.model.tree import Tree, pending_members, seats
from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

MAX_SCORE: Final = 100
_SAFE_SUM: Final = 2**62
"""Sums below this bound cannot overflow int64."""


class _ScoredResource(NamedTuple):
    """A resource of one pool of candidates."""

    pool: PoolKey
    name: str
    """The name under which the candidates list their capacity."""
    usage_name: str
    """The name under which usage is summed up. It can differ: for Pods, cpu has a sum with default requests."""


class Load(Mutable):
    """The resource usage that the placed members add to a region."""

    amounts: dict[_ScoredResource, int] = msgspec.field(default_factory=dict)
    member_by_pool: dict[PoolKey, Item] = msgspec.field(default_factory=dict)
    """One member for each pool of candidates. The trial needs a member to return a view of that pool."""

    def add(self, context: PlacementContext, item: Item, times: int = 1) -> None:
        """Add the resource usage of `times` members like `item`."""
        self.member_by_pool.setdefault(item.pool, item)
        for share in context.kinds.of(item).eligibility.domain_usages(item):  # the item's usage of each scored resource
            resource = _ScoredResource(item.pool, share.resource, share.use)
            self.amounts[resource] = self.amounts.get(resource, 0) + share.amount * times


RegionResult = tuple[Outcome, Load]
"""The outcome of a group in one region, and the resource usage that its members would add there."""


class RegionDrawbacks(NamedTuple):
    """What counts against a region before its score does. Less is better, and the first field decides first."""

    refused_members: int
    """The number of members that would go to a candidate on which a bind has failed before."""
    members_left_out: int = 0
    """Counts only while last resorts are avoided. Otherwise a region could avoid them by taking fewer members."""
    last_resort_cost: int = 0
    steering_cost: int = 0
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
    if len(results) == 1:
        return results
    drawbacks = [await drawbacks_of(context, outcome) for outcome, _load in results]
    least = min(drawbacks)
    return [result for result, own in zip(results, drawbacks, strict=True) if own == least]


async def drawbacks_of(context: PlacementContext, outcome: Outcome) -> RegionDrawbacks:
    """Return the drawbacks of an outcome's placements. Only refusals count in a pass that does not steer."""
    refused = context.count_refused(outcome.placed)
    if not context.steers:
        return RegionDrawbacks(refused)
    left_out = len(pending_members(outcome.group)) - outcome.found if context.leaves_last_resorts else 0
    steering_cost = await context.steering_cost(outcome.placed, of_domain=True)
    return RegionDrawbacks(refused, left_out, await context.last_resort_cost(outcome.placed), steering_cost)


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
        first=outcome.rejected[0] if outcome.rejected else None,
        blocker=outcome.blocker,
        score=score,
        children=outcome.children,
    )


async def score_regions(
    context: PlacementContext, member_counts: Sequence[int], loads: Mapping[Region, Load]
) -> list[int]:
    """Return the score of each region. The members that make up `loads` must not be placed in the trial yet.

    `member_counts` holds the number of scheduled and newly placed members in each region, in the order of `loads`.
    """
    count_scores = _score_member_counts(member_counts)
    utilization_scores = await _score_utilization(context, loads)
    return [count + utilization for count, utilization in zip(count_scores, utilization_scores, strict=True)]


def best_of(scores: Sequence[int]) -> int:
    """Return the position of the first highest score."""
    return int(np.argmax(scores))


async def rank_regions(
    context: PlacementContext, members: Sequence[Item], regions: Sequence[Region], *, needs_all: bool
) -> list[Region] | None:
    """Sort regions by the score that each gets if it takes all members, best first.

    The caller can then stop at the first region that does take all members, because no later region can beat it.

    `needs_all` says that the group fits only with all its members. If it is False and the members use different
    resources, a region may score more with fewer members. Then no such order exists, and the result is None.
    """
    load = Load()
    resource_sets = set[Hashable]()
    for chunk in chunks(members):
        await context.pause()
        for item in chunk:
            load.add(context, item)
            resource_sets.add(_resources_used_by(context, item))
    if len(resource_sets) > 1 and not needs_all:
        return None

    # Every region is assumed to take all members, so only the utilization differs.
    scores = await _score_utilization(context, dict.fromkeys(regions, load))
    score_by_region = dict(zip(regions, scores, strict=True))
    return sorted(regions, key=lambda region: -score_by_region[region])


def _resources_used_by(context: PlacementContext, item: Item) -> Hashable:
    shares = context.kinds.of(item).eligibility.domain_usages(item)
    return item.pool, tuple(share.resource for share in shares)


async def load_of(context: PlacementContext, placed: Sequence[Placed]) -> Load:
    """Sum the resource usage of the placed members."""
    load = Load()
    for chunk in chunks(placed):
        await context.pause()
        for member in chunk:
            load.add(context, member.item)
    return load


class _RegionTotals(NamedTuple):
    """The sums of one resource over the candidates of each region. Both lists have one entry for each region."""

    capacity: list[int]
    used: list[int]


def _score_member_counts(member_counts: Sequence[int]) -> list[int]:
    most = max(member_counts, default=0)
    if most == 0:
        return [0] * len(member_counts)
    return [count * MAX_SCORE // most for count in member_counts]


async def _score_utilization(context: PlacementContext, loads: Mapping[Region, Load]) -> list[int]:
    """Return the utilization of each region with its load added, from 0 to 100."""
    member_by_pool: dict[PoolKey, Item] = {}
    for load in loads.values():
        member_by_pool.update(load.member_by_pool)

    scores = []
    for chunk in chunks(list(loads.items())):
        await context.pause()
        views = {pool: context.trial.view(item) for pool, item in member_by_pool.items()}  # a pause outdates views
        totals = _totals_by_resource(context, views, dict(chunk))
        for region_index, (_region, load) in enumerate(chunk):
            scores.append(_mean_utilization(load, totals, region_index))
    return scores


def _totals_by_resource(
    context: PlacementContext, views: Mapping[PoolKey, View], loads: Mapping[Region, Load]
) -> dict[_ScoredResource, _RegionTotals]:
    """Return the totals of the regions, for each resource that one of their loads uses."""
    rows_by_pool = {}
    for pool, view in views.items():
        rows_by_pool[pool] = [context.rows(view, region) for region in loads]
    resources = {resource for load in loads.values() for resource in load.amounts}
    return {
        resource: _sum_up_resource(views[resource.pool], rows_by_pool[resource.pool], resource)
        for resource in resources
    }


def _mean_utilization(load: Load, totals: Mapping[_ScoredResource, _RegionTotals], region_index: int) -> int:
    """Return the utilization of one region with its load added, averaged over the resources of the load."""
    # Pools of the same kind, such as those of two Runtimes, count together.
    used = defaultdict[tuple[str, str], int](int)
    capacities = defaultdict[tuple[str, str], int](int)
    for resource, added in load.amounts.items():
        kind_and_name = (resource.pool.kind, resource.name)
        used[kind_and_name] += totals[resource].used[region_index] + added
        capacities[kind_and_name] += totals[resource].capacity[region_index]

    utilizations = []
    for kind_and_name, capacity in capacities.items():
        if capacity:
            utilizations.append(min(used[kind_and_name], capacity) * MAX_SCORE // capacity)
    if not utilizations:
        return 0
    return sum(utilizations) // len(utilizations)


def _sum_up_resource(view: View, rows_of_regions: Sequence[Rows], resource: _ScoredResource) -> _RegionTotals:
    """Return each region's capacity and usage. Candidates without the resource are ignored."""
    rows = np.concatenate(rows_of_regions)
    edges = np.cumsum([0, *map(len, rows_of_regions)])  # where each region begins and ends in `rows`
    capacity = _read_column(view, view.columns.capacity, resource.name, rows)
    used = _read_column(view, view.used, resource.usage_name, rows)

    # The capacity is negative where a candidate does not list the resource.
    counted_capacity = np.maximum(capacity, 0)
    counted_usage = np.where(capacity > 0, used, 0)
    return _RegionTotals(_sum_between_edges(counted_capacity, edges), _sum_between_edges(counted_usage, edges))


def _read_column(view: View, table: Int64s, name: str, rows: Rows) -> Int64s:
    """Return a resource's amount on each row, from a table [resources, rows]. An unknown resource has zeros."""
    index = view.columns.resources.get(name)
    if index is None:
        return np.zeros(len(rows), np.int64)
    amounts: Int64s = table[index][rows]
    return amounts


def _sum_between_edges(values: Int64s, edges: Int64s) -> list[int]:
    """Return the sum of the values between each pair of adjacent edges, without overflow."""
    fits_int64 = int(values.max(initial=0)) * len(values) < _SAFE_SUM
    dtype = np.int64 if fits_int64 else object  # with `object`, numpy adds Python's integers, which have no limit
    running_sums = np.concatenate(([0], values)).cumsum(dtype=dtype)
    sums: list[int] = np.diff(running_sums[edges]).tolist()
    return sums
