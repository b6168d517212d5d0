"""Prefers Nodes on which the Pod brings the utilizations of resources closer together, so that more Pods fit later.

This is kube-scheduler's NodeResourcesBalancedAllocation. A Node's *balance* is 100 * (1 - the standard deviation of its
utilizations), and the score is 50 + (50 + balance with the Pod - balance without it) / 2. For example, a Node at 75 %
of its cpu and 25 % of its memory has the balance 75. A Pod that brings both to 75 % raises that to 100, and scores 87.

The formula appears three times: for any resources, as a fast path for cpu and memory, and for a single Node.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import ClassVar

import numpy as np
from typing_extensions import override

from berth_server.framework.contracts import MAX_NODE_SCORE, ArgumentError
from berth_server.framework.fast_paths import RowScore
from berth_server.kinds.pod.model.requests import CPU, MEMORY
from berth_server.kinds.pod.plugins.arguments import WeightedResource, argument
from berth_server.kinds.pod.plugins.shares import (
    CPU_AND_MEMORY,
    Capacities,
    Float64s,
    ScoredResources,
    by_use,
    capacities,
    scored_resources,
    used,
    used_of,
)
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s, of_rows
from berth_server.state.view import Rows, View

_HALF = MAX_NODE_SCORE // 2


class NodeResourcesBalancedAllocation(RowScore):
    """Score: 75 if the Pod does not change the balance between the resources, and more if it improves the balance."""

    NAME: ClassVar[str] = "NodeResourcesBalancedAllocation"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {"resources": ()}
    DEFAULT_WEIGHT: ClassVar[int] = 1
    # The scores depend on resource usage (not FIXED), and are from 0 to 100 already (not SCALED).
    FIXED: ClassVar[bool] = False
    SCALED: ClassVar[bool] = False

    def __init__(self, resources: object = None) -> None:
        self._resources = argument("resources", resources or [], tuple[WeightedResource, ...]) or CPU_AND_MEMORY
        if any(resource.weight > 1 for resource in self._resources):
            raise ArgumentError("resources: all resources weigh the same here; remove the weights")
        if len({resource.name for resource in self._resources}) < len(self._resources):
            raise ArgumentError("resources: names a resource twice; remove one")

    @override
    def prepare(self, item: Item, view: View) -> Int64s | ScoredResources | None:
        """Return the Pod's requests, or None if it requests none of the resources.

        For the default resources, the result is cpu and memory as int64[2, 1], which selects the fast path.
        """
        amounts = dict(item.requests)
        if self._resources != CPU_AND_MEMORY:
            scored = scored_resources(self._resources, amounts, view, tallied_as={})
            return scored if scored.requested.any() else None
        cpu = amounts.get(CPU, 0)
        memory = amounts.get(MEMORY, 0)
        return np.array([[cpu], [memory]], np.int64) if cpu or memory else None

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the requests."""
        return item.requests

    @override
    def score(self, prepared: Int64s | ScoredResources, view: View, rows: Rows | slice) -> Int64s:
        """Score each row by how the Pod changes its balance."""
        if isinstance(prepared, ScoredResources):
            capacity = prepared.capacity(view, rows)
            before = prepared.used(view, rows)
            gain = _balance_of_many(before + prepared.requested, capacity) - _balance_of_many(before, capacity)
            return _HALF + (_HALF + gain) // 2
        node_capacity = capacities(view)
        # float64 represents any usage up to the capacity exactly. Higher usage may be rounded, which is harmless
        # because utilization is capped at 1.
        # `by_use` caches each row's value until the row's usage changes.
        now = by_use(view, "used", _used_now, rows) if node_capacity.exact else used(view, node_capacity.indexes, rows)
        # 50 + (50 + after - before) / 2, computed as (after + (150 - before)) / 2.
        score = _balance(now + prepared.astype(now.dtype), node_capacity, rows)
        score += by_use(view, "balance", _offset_now, rows)
        score >>= 1  # halve, rounding down
        return score

    @override
    def score_row(self, prepared: Int64s | ScoredResources, view: View, row: int) -> int:
        if isinstance(prepared, ScoredResources):
            return self.raw(prepared, view, row)
        node_capacity = capacities(view)
        cpu, memory = (used_of(view, index, row) for index in node_capacity.indexes)
        asked_cpu, asked_memory = prepared[:, 0].tolist()
        after = _balance_of_row(cpu + asked_cpu, memory + asked_memory, node_capacity, row)
        before = _balance_of_row(cpu, memory, node_capacity, row)
        return _HALF + (_HALF + after - before) // 2

    @override
    def normalize(self, keys: Int64s) -> Int64s:
        """Return `keys` unchanged, because `score` already returns values from 0 to 100."""
        return keys

    @override
    def scale(self, keys: Int64s, low: int, high: int) -> Int64s:
        return keys

    @override
    def raw(self, prepared: Int64s | ScoredResources, view: View, row: int) -> int:
        """Return the score."""
        return int(self.score(prepared, view, slice(row, row + 1))[0])


def _balance_of_many(taken: Int64s, capacity: Int64s) -> Int64s:
    """Compute `_balance` for any resources. Those that a Node lacks do not count."""
    present = capacity > 0
    count = np.maximum(present.sum(axis=0), 1)
    shares = np.minimum(np.divide(taken, capacity, out=np.zeros(taken.shape), where=present), 1.0)
    mean = shares.sum(axis=0) / count
    deviation = np.sqrt((np.square(shares - mean) * present).sum(axis=0) / count)
    # kube-scheduler has its own formula for two resources, which can round differently.
    of_two = (shares.max(axis=0) - shares.min(axis=0, initial=1.0, where=present)) / 2
    score: Int64s = ((1.0 - np.where(count == 2, of_two, deviation)) * MAX_NODE_SCORE).astype(np.int64)
    return score


def _balance_of_row(cpu: int, memory: int, node_capacity: Capacities, row: int) -> int:
    """Compute `_balance` for one row, with the same float64 operations."""
    cpu_capacity, memory_capacity = node_capacity.amounts[:, row].tolist()
    if not cpu_capacity or not memory_capacity:
        return MAX_NODE_SCORE
    deviation = abs((min(cpu / cpu_capacity, 1.0) - min(memory / memory_capacity, 1.0)) / 2)
    return int((1.0 - deviation) * MAX_NODE_SCORE)


def _used_now(view: View, rows: Rows | slice) -> Float64s:
    return used(view, capacities(view).indexes, rows).astype(np.float64)


def _offset_now(view: View, rows: Rows | slice) -> Int64s:
    """Return 150 minus each row's current balance: the part of the score that does not depend on the Pod."""
    node_capacity = capacities(view)
    return 3 * _HALF - _balance(used(view, node_capacity.indexes, rows), node_capacity, rows)


def _balance(taken: Int64s | Float64s, node_capacity: Capacities, rows: Rows | slice) -> Int64s:
    """Return (1 - standard deviation of the two utilizations) * 100, with kube-scheduler's float64 operations."""
    amounts = of_rows(node_capacity.amounts, rows)
    if node_capacity.complete:  # every Node has both cpu and memory
        # The standard deviation of two values is half their difference.
        shares: Float64s = taken / amounts
        np.minimum(shares, 1.0, out=shares)
        deviation = shares[0] - shares[1]
        deviation *= 0.5
        np.abs(deviation, out=deviation)
    else:
        shares = np.minimum(np.divide(taken, amounts, out=np.zeros(taken.shape), where=amounts > 0), 1.0)
        # `weights` counts how many of the two resources a Node has. With fewer than two, nothing is out of balance.
        deviation = np.where(node_capacity.weights[rows] > 1, np.abs((shares[0] - shares[1]) / 2), 0.0)
    # Turn the deviation into the balance in place, to save two arrays.
    np.subtract(1.0, deviation, out=deviation)
    deviation *= MAX_NODE_SCORE
    score: Int64s = deviation.astype(np.int64)
    return score
