"""Spreads Runs by preferring the Runtime Pod (row) that would be least loaded with the Run on it.

Pods are compared by the utilization of their most utilized resource, then by the sum of the utilizations of all their
resources. As in kruntimes, scores are ranks and not ratios: two Pods at 50.0 % and 50.1 % score 100 and 0. Pods with
equal loads get equal scores.

`score` and `normalize` define the result, but must sort all rows. The methods from `measure` on are the shortcuts of
`framework.fast_paths`, which give the same winner without a sort. They work on the two arrays that `measure` returns,
with the largest utilization and the sum of utilizations of each row.

- `measure` computes them for many rows, and `measure_row` for a single one.
- `leader` picks the best row by this score alone, and `leader_beside` the best row if other scores are added.
- `comparables` gives them as integers, which can still be compared after the use of other rows has changed.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import ClassVar

import numpy as np
from numpy.typing import NDArray
from typing_extensions import override

from berth_server.framework.contracts import FEASIBLE, MAX_NODE_SCORE
from berth_server.framework.fast_paths import Comparable, RowArgmaxScore
from berth_server.kinds.run.plugins.float_loads import FloatLoadOrder
from berth_server.kinds.run.plugins.integer_loads import IntegerLoadOrder, load_scale
from berth_server.kinds.run.plugins.load_order import LoadOrder, Measures
from berth_server.kinds.run.plugins.rank_beside import best_beside
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_MILLION = 1_000_000
_MAX_RAW = 2**63 - 1


def load_order_of(view: View, requests: tuple[tuple[str, int], ...]) -> LoadOrder:
    """Compare loads as integers if the pool's capacities have a small common denominator, or else as floats."""
    pool_cache = view.pool.derived
    if "scale" not in pool_cache:
        pool_cache["scale"] = load_scale(view.columns)
    scale = pool_cache["scale"]
    if scale is None:
        return FloatLoadOrder(view, requests)
    return IntegerLoadOrder(view, requests, scale)


class LeastLoaded(Comparable, RowArgmaxScore):
    """Score: ranks Pods by (used + requested) / capacity, over all resources with a positive capacity."""

    NAME: ClassVar[str] = "LeastLoaded"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    DEFAULT_WEIGHT: ClassVar[int] = 1

    @override
    def prepare(self, item: Item, view: View) -> LoadOrder | None:
        """Set up the exact comparison of loads for this pool."""
        if not len(view.columns):
            return None
        return load_order_of(view, item.requests)

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the request vector."""
        return item.requests

    @override
    def score(self, prepared: LoadOrder, view: View, rows: Rows) -> Int64s:
        """Return dense ranks, with 0 for the least loaded row. Equal loads have equal ranks."""
        return prepared.ranks(rows)

    @override
    def normalize(self, raw_scores: Int64s) -> Int64s:
        """Convert ranks to scores. A row scores the percentage of the other rows whose load is no smaller.

        For example, three rows with different loads score 100, 50 and 0. A single row scores 100.
        """
        other_row_count = len(raw_scores) - 1
        if other_row_count == 0:
            return np.array([MAX_NODE_SCORE], np.int64)
        rows_ahead = np.searchsorted(np.sort(raw_scores), raw_scores, side="left")
        rows_behind = other_row_count - rows_ahead
        return (rows_behind * MAX_NODE_SCORE // other_row_count).astype(np.int64)

    @override
    def raw(self, prepared: LoadOrder, view: View, row: int) -> int:
        """Return the largest utilization in millionths, rounded down and capped at 2^63-1."""
        millionths = [units * _MILLION // capacity for units, capacity in prepared.exact_loads.utilizations(row)]
        return min(max(millionths, default=0), _MAX_RAW)

    @override
    def measure(self, prepared: LoadOrder, view: View, rows: Rows | slice, feasible: NDArray[np.bool_]) -> Measures:
        """Return each row's largest utilization and its sum of utilizations. Infeasible rows sort last."""
        return prepared.measure_feasible(rows, feasible)

    @override
    def measure_row(self, prepared: LoadOrder, view: View, row: int, code: int) -> Sequence[float]:
        return prepared.measure_row(row, feasible=code == FEASIBLE)

    @override
    def leader_beside(
        self, prepared: LoadOrder, view: View, measures: Measures, others: Int64s, weight: int
    ) -> int | None:
        """Return the position of the best row once the `others` scores are added, or None if that needs a sort."""
        loads = prepared.as_exact_integers(measures)
        return None if loads is None else best_beside(loads, others, weight)

    @override
    def comparables(self, prepared: LoadOrder, view: View, rows: Rows) -> list[Int64s] | None:
        """Return the loads as exact integers, or None if the pool's capacities or use are too large for that."""
        loads = prepared.as_exact_integers(prepared.measure(rows))
        return None if loads is None else list(loads)

    @override
    def leader(self, prepared: LoadOrder, view: View, measures: Measures) -> int:
        """Return the least loaded feasible row, or NO_ROW if no row is feasible."""
        return prepared.least_loaded(measures)
