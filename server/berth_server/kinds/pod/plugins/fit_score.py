"""The score of NodeResourcesFit: rates the utilization that a Node would have with the Pod.

The default strategy, LeastAllocated, scores the mean percentage of cpu and memory that stays free: a Node with 50 % of
its cpu and 70 % of its memory left scores 60. It has a fast path in float64. All else is computed in integers.

For scores, a container that requests no cpu or memory is assumed to request a small default amount. Otherwise any
number of such Pods would go to the same Node.
"""

from typing import Final

import numpy as np

from berth_server.framework.contracts import MAX_NODE_SCORE, ArgumentError
from berth_server.kinds.pod.model.requests import ASSUMED_CPU, ASSUMED_MEMORY, CPU, MEMORY
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.arguments import ScoringStrategy, ShapePoint, score_table
from berth_server.kinds.pod.plugins.cpu_and_memory import (
    CPU_AND_MEMORY,
    Capacities,
    Float64s,
    node_capacities,
    usage_on_row,
    usage_on_rows,
)
from berth_server.kinds.pod.plugins.scored_resources import ScoredResources, select_scored_resources
from berth_server.kinds.pod.plugins.usage_cache import cached_by_row
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, Requests
from berth_server.state.pool import Int64s, of_rows
from berth_server.state.view import Rows, View

LEAST_ALLOCATED: Final = "LeastAllocated"
MOST_ALLOCATED: Final = "MostAllocated"
CAPACITY_RATIO: Final = "RequestedToCapacityRatio"

_ASSUMED_USAGE_NAMES: Final = {CPU: ASSUMED_CPU, MEMORY: ASSUMED_MEMORY}
"""The usage of cpu and memory is read from the columns that add up the assumed requests."""
_DEFAULT_SHAPE: Final = (ShapePoint(utilization=0, score=0), ShapePoint(utilization=100, score=10))
_MAX_SAFE_CAPACITY: Final = 2**63 // (MAX_NODE_SCORE + 1)
"""Up to this amount, a product with 100 fits an int64."""


class ScoredRequests(Frozen):
    """What a Pod counts as requesting in the score."""

    assumed: Int64s
    """int64[2, 1]: the assumed cpu and memory."""
    resources: ScoredResources | None
    """The resources to score. None for the default strategy, whose fast path does without them."""


class UtilizationScorer:
    """Scores Nodes from 0 to 100 by a profile's `scoringStrategy`."""

    def __init__(self, strategy: ScoringStrategy) -> None:
        ratio = strategy.requested_to_capacity_ratio
        if ratio is not None and strategy.type != CAPACITY_RATIO:
            raise ArgumentError(f"scoringStrategy.requestedToCapacityRatio: remove it, or set type to {CAPACITY_RATIO}")
        shape = _DEFAULT_SHAPE if ratio is None else ratio.shape
        self._score_by_utilization = score_table("scoringStrategy.requestedToCapacityRatio.shape", shape)

        self._strategy = strategy.type
        self._resources = strategy.resources or CPU_AND_MEMORY
        self._is_default = strategy.type == LEAST_ALLOCATED and self._resources == CPU_AND_MEMORY

    def prepare(self, item: Item, view: View) -> ScoredRequests:
        """Return what the Pod counts as requesting."""
        cpu, memory = needs_of(item).asked.assumed
        assumed = np.array([[cpu], [memory]], np.int64)
        if self._is_default:
            return ScoredRequests(assumed, resources=None)
        return ScoredRequests(assumed, self._select_resources(item.requests, cpu, memory, view))

    def score(self, requests: ScoredRequests, view: View, rows: Rows | slice) -> Int64s:
        """Return the score of each row."""
        capacities = node_capacities(view)
        if self._can_use_fast_path(capacities):
            return _mean_free_percentages(requests.assumed, capacities, view, rows)

        resources = requests.resources
        if resources is None:
            # The strategy is the default, but the Nodes rule out its fast path.
            cpu, memory = requests.assumed[:, 0].tolist()
            resources = self._select_resources((), cpu, memory, view)
        return self._weighted_mean(resources, view, rows)

    def score_row(self, requests: ScoredRequests, view: View, row: int) -> int:
        """Like `score`, for a single Node. The fast path then avoids the overhead of numpy."""
        capacities = node_capacities(view)
        if self._can_use_fast_path(capacities):
            return _mean_free_percentage_of_row(requests.assumed, capacities, view, row)
        return int(self.score(requests, view, slice(row, row + 1))[0])

    def _can_use_fast_path(self, capacities: Capacities) -> bool:
        return self._is_default and capacities.is_float_exact and capacities.every_node_has_both

    def _select_resources(self, requests: Requests, cpu: int, memory: int, view: View) -> ScoredResources:
        """Select the resources to score, with the assumed `cpu` and `memory` in place of the real requests."""
        amounts = dict(requests) | {CPU: cpu, MEMORY: memory}
        return select_scored_resources(self._resources, amounts, view, _ASSUMED_USAGE_NAMES)

    def _weighted_mean(self, resources: ScoredResources, view: View, rows: Rows | slice) -> Int64s:
        """Return the weighted mean of the scores of the resources, for any strategy."""
        capacity = resources.capacity(view, rows)
        scores = self._score_each_resource(resources.usage(view, rows) + resources.requested, capacity)

        weights = np.where(capacity > 0, resources.weights, 0)  # a resource that the Node lacks does not count
        if self._strategy == CAPACITY_RATIO:
            weights *= scores > 0  # kube-scheduler leaves out the resources that score 0
        weighted_sum = (scores * weights).sum(axis=0)
        total_weight = np.maximum(weights.sum(axis=0), 1)

        mean: Int64s
        if self._strategy == CAPACITY_RATIO:
            # kube-scheduler rounds this one strategy to the nearest integer, and the others down.
            mean = (2 * weighted_sum + total_weight) // (2 * total_weight)
        else:
            mean = weighted_sum // total_weight
        return mean

    def _score_each_resource(self, usage_with_pod: Int64s, capacity: Int64s) -> Int64s:
        """Return a score from 0 to 100 for each resource of each row."""
        total = np.maximum(capacity, 1)  # avoids a division by 0
        used = np.minimum(usage_with_pod, total)
        if self._strategy == LEAST_ALLOCATED:
            return _percentages(total - used, total)

        utilization = _percentages(used, total)
        if self._strategy == CAPACITY_RATIO:
            return self._score_by_utilization[utilization]
        return utilization


def _percentages(parts: Int64s, totals: Int64s) -> Int64s:
    """Return `parts * 100 // totals` without overflow. No part is above its total."""
    if int(totals.max(initial=0)) <= _MAX_SAFE_CAPACITY:
        return parts * MAX_NODE_SCORE // totals

    # Python's integers cannot overflow.
    exact = [int(part) * MAX_NODE_SCORE // int(total) for part, total in zip(parts.flat, totals.flat, strict=True)]
    return np.array(exact, np.int64).reshape(parts.shape)


def _mean_free_percentages(assumed: Int64s, capacities: Capacities, view: View, rows: Rows | slice) -> Int64s:
    """Return for each row the mean of the percentages of cpu and memory that stay free with the Pod."""
    # `free` starts as amounts. The steps turn it into percentages in place, which saves arrays.
    free = cached_by_row(view, "left as assumed", _free_cpu_and_memory, rows) - assumed.astype(np.float64)
    np.maximum(free, 0.0, out=free)  # an overcommitted Node scores 0, not a negative number
    free *= MAX_NODE_SCORE
    free /= of_rows(capacities.amounts, rows)

    percentages: Int64s = free.astype(np.int64)
    mean: Int64s = (percentages[0] + percentages[1]) >> 1  # a shift is faster than `// 2`
    return mean


def _mean_free_percentage_of_row(assumed: Int64s, capacities: Capacities, view: View, row: int) -> int:
    """Like `_mean_free_percentages`, for one row. Both use the same float64 operations, so that they round alike."""
    row_capacities: list[float] = capacities.amounts[:, row].tolist()
    requests: list[int] = assumed[:, 0].tolist()

    sum_of_percentages = 0
    for capacity, column, request in zip(row_capacities, capacities.assumed_columns, requests, strict=True):
        usage_with_pod = usage_on_row(view, column, row) + request
        free = max(capacity - usage_with_pod, 0.0)
        sum_of_percentages += int(free * MAX_NODE_SCORE / capacity)
    return sum_of_percentages // 2


def _free_cpu_and_memory(view: View, rows: Rows | slice) -> Float64s:
    """Return capacity minus assumed usage as float64[2, rows]. It is negative on an overcommitted Node."""
    capacities = node_capacities(view)
    return capacities.amounts[:, rows] - usage_on_rows(view, capacities.assumed_columns, rows)
