"""Which of several feasible domains a group takes: PodGroupPodsCount and NodeResourcesFit, as kube-scheduler scores.

Both 0 to 100 with weight 1 each; every division is an integer division. NodeResourcesFit of a domain is always
MostAllocated: the fuller one is taken, and whole domains stay free for the next group.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from berth_server.groups.algorithm.context import PlacementContext, chunks
from berth_server.groups.model.outcome import Placed, Region
from berth_server.objects.candidate import PoolKey
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

MAX_SCORE: Final = 100
_SAFE: Final = 2**62


@dataclass(slots=True)
class Load:
    """How much the members placed in a domain add, by (pool, capacity resource, use resource); `one` member a pool."""

    amounts: dict[tuple[PoolKey, str, str], int] = field(default_factory=dict)
    one: dict[PoolKey, Item] = field(default_factory=dict)

    def add(self, context: PlacementContext, item: Item, times: int = 1) -> None:
        """Count a member, or so many alike."""
        self.one.setdefault(item.pool, item)
        for share in context.kinds.of(item).shares(item):
            key = (item.pool, share.resource, share.use)
            self.amounts[key] = self.amounts.get(key, 0) + share.amount * times


async def load_of(context: PlacementContext, placed: Sequence[Placed]) -> Load:
    """Sum up what members add."""
    load = Load()
    for some in chunks(placed):
        await context.pause()
        for each in some:
            load.add(context, each.item)
    return load


async def scores(context: PlacementContext, counts: Sequence[int], loads: Mapping[Region, Load]) -> list[int]:
    """Return the score of each domain, before any of the loads is in the trial.

    `counts`: members scheduled and placed there, in the order of `loads`.
    """
    most = max(counts, default=0)
    one = {pool: item for load in loads.values() for pool, item in load.one.items()}
    fullness: list[int] = []
    for some in chunks(list(loads.items())):
        await context.pause()
        views = {pool: context.trial.view(item) for pool, item in one.items()}
        fullness += _fullness(context, views, some)
    return [(count * MAX_SCORE // most if most else 0) + full for count, full in zip(counts, fullness, strict=True)]


def _fullness(
    context: PlacementContext, views: Mapping[PoolKey, View], loads: Sequence[tuple[Region, Load]]
) -> list[int]:
    """Return how full each domain would be, 0 to 100."""
    rows = {pool: [context.rows(view, region) for region, _ in loads] for pool, view in views.items()}
    totals = {
        (pool, resource, use): _totals(views[pool], rows[pool], resource, use)
        for pool, resource, use in {key for _, load in loads for key in load.amounts}
    }
    found = []
    for number, (_, load) in enumerate(loads):
        asked: dict[tuple[str, str], int] = {}
        have: dict[tuple[str, str], int] = {}
        for (pool, resource, use), amount in load.amounts.items():
            key, (capacity, used) = (pool.kind, resource), totals[pool, resource, use]
            asked[key] = asked.get(key, 0) + used[number] + amount
            have[key] = have.get(key, 0) + capacity[number]
        each = [min(asked[key], there) * MAX_SCORE // there for key, there in have.items() if there]
        found.append(sum(each) // len(each) if each else 0)
    return found


def _totals(view: View, domains: Sequence[Rows], resource: str, use: str) -> tuple[list[int], list[int]]:
    """Return the capacity and the use of each domain. A candidate without the resource adds to neither."""
    rows, resources = np.concatenate(domains), view.columns.resources
    edges, nothing = np.cumsum([0, *map(len, domains)]), np.zeros(len(rows), np.int64)
    capacity = view.columns.capacity[resources[resource]][rows] if resource in resources else nothing
    used = view.used[resources[use]][rows] if use in resources else nothing
    return _sums(capacity * (capacity > 0), edges), _sums(used * (capacity > 0), edges)


def _sums(values: Int64s, edges: Int64s) -> list[int]:
    """Return the exact sums of the stretches between edges."""
    fits = int(values.max(initial=0)) * len(values) < _SAFE
    running = np.concatenate(([0], values)).cumsum(dtype=np.int64 if fits else object)
    sums: list[int] = np.diff(running[edges]).tolist()
    return sums


def best_of(scored: Sequence[int]) -> int:
    """Return the position of the highest score, of several the first."""
    return int(np.argmax(scored))
