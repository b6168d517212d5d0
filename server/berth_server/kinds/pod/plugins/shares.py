"""What scores of Nodes compute with: cpu and memory that a Node has and that Pods on it use, as float64 where exact.

A Node that has none of a resource is left out of that resource's score, as kube-scheduler does. Capacities change
seldom, so what depends on them alone is kept in `Pool.derived`.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.kinds.pod.requests import ASSUMED_CPU, ASSUMED_MEMORY, CPU, MEMORY
from berth_server.state.pool import Int64s, of_rows
from berth_server.state.view import Rows, View

Float64s = NDArray[np.float64]

_EXACT: Final = 2**44
"""Up to here (16 TiB, in bytes) `floor` of a float64 quotient of two amounts, times 100, is the integer quotient: it
lies at least 1 / 2^44 below the next integer, and float64 rounds by less.
"""


@dataclass(frozen=True, slots=True)
class Capacities:
    """cpu and memory by row, float64[2, N]. `present`: bool[2, N]. `weights`: how many of the two a row has."""

    amounts: Float64s
    whole: Int64s
    """The same, exact."""
    present: NDArray[np.bool_]
    complete: bool
    """Every row has both."""
    exact: bool
    """Every amount is small enough for float64 quotients to be exact."""
    weights: Int64s
    indexes: tuple[int, int]
    assumed: tuple[int, int]
    """Where `Columns.used` has cpu and memory as requested, and as assumed; -1: nobody has it."""


def capacities(view: View) -> Capacities:
    """Return what the Nodes have."""
    found: Capacities | None = view.pool.derived.get("cpu and memory")
    if found is None:
        found = view.pool.derived["cpu and memory"] = _capacities(view)
    return found


@dataclass(slots=True)
class _Kept:
    """`values`: by row in the last axis. `position`: in the pool's log of changed rows."""

    values: NDArray[Any]
    position: int


def by_use(view: View, name: str, compute: Callable[[View, Rows | slice], NDArray[Any]], rows: Rows | slice) -> Any:
    """Return for `rows` what `compute` makes of capacity and use alone, computed anew only where use has changed.

    `compute` gives an array whose last axis is the rows. The answer is read-only, and live until the next await.
    """
    if not view.shared:
        return compute(view, rows)
    pool = view.pool
    kept: _Kept | None = pool.derived.get(name)
    changed = None if kept is None else pool.changed_since(kept.position)
    if kept is None or changed is None:
        kept = pool.derived[name] = _Kept(compute(view, slice(None)), pool.position())
    elif changed:
        some = np.array(sorted(set(changed)), np.intp)
        kept.values[..., some] = compute(view, some)
        kept.position = pool.position()
    return of_rows(kept.values, rows)


def used(view: View, indexes: tuple[int, int], rows: Rows | slice) -> Int64s:
    """Return int64[2, rows]: what is used of cpu and memory."""
    if min(indexes) >= 0:
        first, second = indexes
        if second == first + 1:
            return view.used[first : second + 1, rows]
        return view.used[list(indexes)][:, rows]
    whole = [view.used[index] if index >= 0 else np.zeros(len(view.columns), np.int64) for index in indexes]
    return np.array(whole)[:, rows]


def used_of(view: View, index: int, row: int) -> int:
    """Return what is used of one of them on one row."""
    return view.used.item(index, row) if index >= 0 else 0


def mean_score(of: Callable[[Int64s, Int64s], Int64s], asked: Int64s, have: Int64s) -> Int64s:
    """Return the mean, rounded down, of a score of each resource that a row has; 0 if it has neither.

    `of` is asked with what would be used and what there is, which is above 0.
    """
    present = have > 0
    scores = np.where(present, of(asked, np.where(present, have, 1)), 0)
    count = present.sum(axis=0)
    return np.where(count > 0, scores.sum(axis=0) // np.maximum(count, 1), 0).astype(np.int64)


def quotient(amounts: Int64s, whole: Int64s) -> Int64s:
    """Return amounts * 100 // whole without overflow, for amounts in 0..whole."""
    if int(whole.max(initial=0)) <= 2**63 // (MAX_NODE_SCORE + 1):
        return amounts * MAX_NODE_SCORE // whole
    exact = [int(amount) * MAX_NODE_SCORE // int(size) for amount, size in zip(amounts.flat, whole.flat, strict=True)]
    return np.array(exact, np.int64).reshape(amounts.shape)


def _capacities(view: View) -> Capacities:
    columns = view.columns
    index = tuple(columns.resources.get(name, -1) for name in (CPU, MEMORY))
    assumed = tuple(columns.resources.get(name, -1) for name in (ASSUMED_CPU, ASSUMED_MEMORY))
    size = len(columns)
    amounts = np.array([columns.capacity[each] if each >= 0 else np.zeros(size, np.int64) for each in index])
    present = amounts > 0
    return Capacities(
        amounts=np.maximum(amounts, 0).astype(np.float64),
        whole=np.maximum(amounts, 0),
        present=present,
        complete=bool(present.all()),
        exact=bool((amounts <= _EXACT).all()),
        weights=present.sum(axis=0),
        indexes=(index[0], index[1]),
        assumed=(assumed[0], assumed[1]),
    )
