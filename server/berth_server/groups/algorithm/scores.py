"""Scores the feasible domains of a group with kube-scheduler's PodGroupPodsCount and NodeResourcesFit.

A domain's score is the sum of two scores, which range from 0 to 100 and use integer division:

- PodGroupPodsCount: the group's members in the domain, relative to the domain with the most.
- NodeResourcesFit: the domain's utilization with the members in it, averaged over their resources. For domains this
  always uses MostAllocated: it prefers the fuller domain, so that whole domains stay free for later groups.

If a gang fits whole into a rack that gets 90 % full and into one that gets 40 % full, the racks score 190 and 140.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import Final

import msgspec
import numpy as np

from berth_server.groups.algorithm.context import PlacementContext, chunks
from berth_server.groups.model.outcome import Placed, Region
from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

MAX_SCORE: Final = 100
_SAFE: Final = 2**62
"""Sums below this bound cannot overflow int64."""


class Load(Mutable):
    """The resource usage that the placed members add to a topology domain."""

    amounts: dict[tuple[PoolKey, str, str], int] = msgspec.field(default_factory=dict)
    """The amounts by (pool, resource whose capacity counts, resource under which use is recorded).

    The two names can differ. For Pods, the use of cpu is a separate sum, with defaults for missing requests.
    """
    member_by_pool: dict[PoolKey, Item] = msgspec.field(default_factory=dict)
    """One member for each pool of candidates. The trial needs a member to return a view of that pool."""

    def add(self, context: PlacementContext, item: Item, times: int = 1) -> None:
        """Add the resource usage of `times` members like `item`."""
        self.member_by_pool.setdefault(item.pool, item)
        for share in context.kinds.of(item).eligibility.shares(item):
            key = (item.pool, share.resource, share.use)
            self.amounts[key] = self.amounts.get(key, 0) + share.amount * times


async def load_of(context: PlacementContext, placed: Sequence[Placed]) -> Load:
    """Sum the resource usage of the placed members."""
    load = Load()
    for chunk in chunks(placed):
        await context.pause()
        for member in chunk:
            load.add(context, member.item)
    return load


async def scores(context: PlacementContext, counts: Sequence[int], loads: Mapping[Region, Load]) -> list[int]:
    """Return the score of each domain. The members that make up `loads` must not be placed in the trial yet.

    `counts` holds the number of scheduled and newly placed members in each domain, in the order of `loads`.
    """
    most = max(counts, default=0)
    member_by_pool = {pool: item for load in loads.values() for pool, item in load.member_by_pool.items()}
    fullness: list[int] = []
    for chunk in chunks(list(loads.items())):
        await context.pause()
        views = {pool: context.trial.view(item) for pool, item in member_by_pool.items()}
        fullness += _fullness(context, views, chunk)
    count_scores = [count * MAX_SCORE // most if most else 0 for count in counts]
    return [count_score + full for count_score, full in zip(count_scores, fullness, strict=True)]


async def best_first(
    context: PlacementContext, members: Sequence[Item], places: Sequence[Region], *, is_whole: bool
) -> list[Region] | None:
    """Sort places (domains) by the score that each gets if it takes all members, best first.

    The caller can then stop at the first place that does take all members, because no later place can beat it.

    `is_whole` says that the group fits only with all its members. If it is False and the members use different
    resources, a place may score more with fewer members. Then no such order exists, and the result is None.
    """
    load = Load()
    resource_sets = set[Hashable]()
    for chunk in chunks(members):
        await context.pause()
        for item in chunk:
            load.add(context, item)
            shares = context.kinds.of(item).eligibility.shares(item)  # the item's usage of each scored resource
            resource_sets.add((item.pool, *(share.resource for share in shares)))
    if len(resource_sets) > 1 and not is_whole:
        return None
    equal_counts = [1] * len(places)  # every place is assumed to take all members, so only its utilization differs
    points = await scores(context, equal_counts, dict.fromkeys(places, load))
    return [places[index] for index in sorted(range(len(places)), key=lambda index: -points[index])]


def _fullness(
    context: PlacementContext, views: Mapping[PoolKey, View], loads: Sequence[tuple[Region, Load]]
) -> list[int]:
    """Return the utilization of each domain with its load added, from 0 to 100."""
    rows = {pool: [context.rows(view, region) for region, _ in loads] for pool, view in views.items()}
    totals = {
        (pool, resource, use): _totals(views[pool], rows[pool], resource, use)
        for pool, resource, use in {key for _, load in loads for key in load.amounts}
    }
    results = []
    for index, (_, load) in enumerate(loads):
        use_by_resource: dict[tuple[str, str], int] = {}
        capacity_by_resource: dict[tuple[str, str], int] = {}
        for (pool, resource, use), amount in load.amounts.items():
            key = (pool.kind, resource)
            capacity, used = totals[pool, resource, use]  # each has one entry for each domain
            use_by_resource[key] = use_by_resource.get(key, 0) + used[index] + amount
            capacity_by_resource[key] = capacity_by_resource.get(key, 0) + capacity[index]
        utilizations = [
            min(use_by_resource[key], total) * MAX_SCORE // total
            for key, total in capacity_by_resource.items()
            if total
        ]
        results.append(sum(utilizations) // len(utilizations) if utilizations else 0)
    return results


def _totals(view: View, domains: Sequence[Rows], resource: str, use: str) -> tuple[list[int], list[int]]:
    """Return each domain's capacity of `resource` and usage of `use`. Candidates without `resource` are ignored."""
    rows = np.concatenate(domains)
    resources = view.columns.resources
    edges = np.cumsum([0, *map(len, domains)])  # where each domain begins and ends in `rows`
    nothing = np.zeros(len(rows), np.int64)
    capacity = view.columns.capacity[resources[resource]][rows] if resource in resources else nothing
    used = view.used[resources[use]][rows] if use in resources else nothing
    # The capacity is negative where a candidate does not list the resource.
    return _sums(np.maximum(capacity, 0), edges), _sums(np.where(capacity > 0, used, 0), edges)


def _sums(values: Int64s, edges: Int64s) -> list[int]:
    """Return the sum of the values between each pair of adjacent edges, without overflow."""
    fits_int64 = int(values.max(initial=0)) * len(values) < _SAFE
    # With the type `object`, numpy adds Python's integers, which have no limit.
    running = np.concatenate(([0], values)).cumsum(dtype=np.int64 if fits_int64 else object)
    sums: list[int] = np.diff(running[edges]).tolist()
    return sums


def best_of(scored: Sequence[int]) -> int:
    """Return the position of the first highest score."""
    return int(np.argmax(scored))
