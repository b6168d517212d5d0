"""The capacity and usage arrays from which NodeResourcesFit and NodeResourcesBalancedAllocation compute their scores.

Both score the share of a Node's resources that is in use. `Capacities` serves the usual case of cpu and memory, in
float64 where that is exact. `ScoredResources` serves any other list of resources, in integers.

A row is one Node, and the pool is the set of all Nodes. As in kube-scheduler, a Node's score ignores any resource that
the Node does not have. Capacities rarely change, so values derived from them are cached in `Pool.derived`.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.kinds.pod.model.requests import ASSUMED_CPU, ASSUMED_MEMORY, CPU, EPHEMERAL_STORAGE, MEMORY, PODS
from berth_server.kinds.pod.plugins.arguments import WeightedResource
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.state.pool import Int64s, of_rows
from berth_server.state.view import Rows, View

Float64s = NDArray[np.float64]

CPU_AND_MEMORY: Final = (WeightedResource(CPU), WeightedResource(MEMORY))
"""The resources that count in scores by default. Scores have a faster path for them."""
_EXACT: Final = 2**44
"""Up to this amount (16 TiB in bytes), `floor(a * 100 / b)` in float64 equals the integer quotient. The true
quotient is at least 1 / 2^44 below the next integer, and the rounding error is smaller than that.
"""


class Capacities(Frozen):
    """The cpu and memory capacity of every Node."""

    amounts: Float64s
    """float64[2, N]: cpu and memory by row."""
    whole: Int64s
    """`amounts` as exact integers."""
    present: NDArray[np.bool_]
    """bool[2, N]: whether the row has the resource."""
    complete: bool
    """True if every row has both resources."""
    exact: bool
    """True if every amount is small enough for float64 quotients to be exact."""
    weights: Int64s
    """How many of the two resources each row has."""
    indexes: tuple[int, int]
    """The indexes of cpu and memory in `Columns.used`, or -1 if no Node has the resource."""
    assumed: tuple[int, int]
    """The indexes of ASSUMED_CPU and ASSUMED_MEMORY in `Columns.used`, or -1 if absent.

    These columns count a container that requests no cpu or memory with a default amount.
    """


def capacities(view: View) -> Capacities:
    """Return the cpu and memory capacities of the Nodes."""
    cached: Capacities | None = view.pool.derived.get("cpu and memory")
    if cached is None:
        cached = view.pool.derived["cpu and memory"] = _capacities(view)
    return cached


class _CachedRows(Mutable):
    """A cached array whose last axis is the rows, as of `position` in the pool's change log."""

    values: NDArray[Any]
    position: int


def by_use(view: View, name: str, compute: Callable[[View, Rows | slice], NDArray[Any]], rows: Rows | slice) -> Any:
    """Return the result of `compute` for `rows`. It is cached under `name` and recomputed only for changed rows.

    `compute` must depend only on capacity and usage, and return an array whose last axis is the rows. The result is
    read-only and valid until the next await.
    """
    if not view.shared:
        # This view has its own usage or nominations, as in a trial, so its result must not be cached for others.
        return compute(view, rows)
    pool = view.pool
    cached: _CachedRows | None = pool.derived.get(name)
    # `changed` lists the rows that have changed. It is None if the log no longer reaches back that far.
    changed = None if cached is None else pool.changed_since(cached.position)
    if cached is None or changed is None:
        cached = pool.derived[name] = _CachedRows(compute(view, slice(None)), pool.position())
    elif changed:
        first = changed[0]
        # A single row is the usual case, and a slice is faster than an index array.
        changed_rows = slice(first, first + 1) if len(changed) == 1 else np.array(sorted(set(changed)), np.intp)
        cached.values[..., changed_rows] = compute(view, changed_rows)
        cached.position = pool.position()
    return of_rows(cached.values, rows)


def used(view: View, indexes: tuple[int, int], rows: Rows | slice) -> Int64s:
    """Return the cpu and memory usage as int64[2, rows]. `indexes` are their indexes in `view.used`, or -1."""
    if min(indexes) >= 0:
        first, second = indexes
        if second == first + 1:
            # A slice avoids the copy that indexing with a list makes.
            return view.used[first : second + 1, rows]
        return view.used[list(indexes)][:, rows]
    whole = [view.used[index] if index >= 0 else np.zeros(len(view.columns), np.int64) for index in indexes]
    return np.array(whole)[:, rows]


def used_of(view: View, index: int, row: int) -> int:
    """Return the usage of one resource on one row, or 0 if `index` is -1."""
    return view.used.item(index, row) if index >= 0 else 0


class ScoredResources(Frozen):
    """The resources that count in a score of one Pod, in the order of the profile."""

    capacity_indexes: list[int]
    """The index of each resource in the capacity matrix, or -1 if it has no column."""
    used_indexes: list[int]
    """The index of each resource in the usage matrix, or -1 if it has no column."""
    requested: Int64s
    """int64[resources, 1]: what the Pod requests."""
    weights: Int64s
    """int64[resources, 1]: each resource's weight in the profile."""

    def capacity(self, view: View, rows: Rows | slice) -> Int64s:
        """Return the capacity as int64[resources, rows]. It is 0 where a Node lacks the resource."""
        return np.maximum(_select_resources(view.columns.capacity, self.capacity_indexes, rows), 0)

    def used(self, view: View, rows: Rows | slice) -> Int64s:
        """Return the usage without the Pod, as int64[resources, rows]."""
        return _select_resources(view.used, self.used_indexes, rows)


def scored_resources(
    resources: Sequence[WeightedResource], requests: Mapping[str, int], view: View, tallied_as: Mapping[str, str]
) -> ScoredResources:
    """Select those of the profile's `resources` that count for a Pod with these requests.

    `tallied_as` maps a resource to another column from which its usage is read, such as CPU to ASSUMED_CPU.
    """
    # As in kube-scheduler, three resources always count, `pods` never does, and any other only if the Pod requests it.
    # So a Pod without GPUs is not drawn to, or kept from, the Nodes whose GPUs are in use.
    counted = [
        resource
        for resource in resources
        if resource.name in (CPU, MEMORY, EPHEMERAL_STORAGE) or (resource.name != PODS and resource.name in requests)
    ]
    names = [resource.name for resource in counted]
    indexes = view.columns.resources
    weights = [resource.weight or 1 for resource in counted]  # as in kube-scheduler, 0 counts as 1
    return ScoredResources(
        [indexes.get(name, -1) for name in names],
        [indexes.get(tallied_as.get(name, name), -1) for name in names],
        np.array([requests.get(name, 0) for name in names], np.int64).reshape(-1, 1),
        np.array(weights, np.int64).reshape(-1, 1),
    )


def _select_resources(matrix: Int64s, indexes: Sequence[int], rows: Rows | slice) -> Int64s:
    """Return `matrix[indexes, rows]`, with zeros for an index of -1."""
    of_these_rows = of_rows(matrix, rows)
    lines = np.zeros((len(indexes), of_these_rows.shape[-1]), np.int64)
    for line, index in zip(lines, indexes, strict=True):
        if index >= 0:
            line[:] = of_these_rows[index]
    return lines


def quotient(amounts: Int64s, whole: Int64s) -> Int64s:
    """Return amounts * 100 // whole without overflow, for amounts in 0..whole."""
    if int(whole.max(initial=0)) <= 2**63 // (MAX_NODE_SCORE + 1):
        return amounts * MAX_NODE_SCORE // whole
    # The product could overflow int64, so use Python's integers.
    exact = [int(amount) * MAX_NODE_SCORE // int(size) for amount, size in zip(amounts.flat, whole.flat, strict=True)]
    return np.array(exact, np.int64).reshape(amounts.shape)


def _capacities(view: View) -> Capacities:
    columns = view.columns
    index = columns.resources.get(CPU, -1), columns.resources.get(MEMORY, -1)
    assumed = columns.resources.get(ASSUMED_CPU, -1), columns.resources.get(ASSUMED_MEMORY, -1)
    size = len(columns)
    amounts = np.array([columns.capacity[column] if column >= 0 else np.zeros(size, np.int64) for column in index])
    # A Node that lacks a resource has the capacity -1, which `np.maximum` below turns into 0.
    present = amounts > 0
    return Capacities(
        amounts=np.maximum(amounts, 0).astype(np.float64),
        whole=np.maximum(amounts, 0),
        present=present,
        complete=bool(present.all()),
        exact=bool((amounts <= _EXACT).all()),
        weights=present.sum(axis=0),
        indexes=index,
        assumed=assumed,
    )
