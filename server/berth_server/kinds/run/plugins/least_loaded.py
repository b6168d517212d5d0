"""Spreads Runs by preferring the Runtime Pod (row) that would be least loaded with the Run on it.

Pods are compared by the utilization of their most utilized resource, then by the sum of the utilizations of all their
resources. As in kruntimes, scores are ranks and not ratios: two Pods at 50.0 % and 50.1 % score 100 and 0. Pods with
equal loads get equal scores.

`score` and `normalize` define the result. The methods from `measure` on are the shortcuts of `framework.fast_paths`,
which find the best row (the "leader") without ranking all rows.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import Any, ClassVar

import numpy as np
from numpy.typing import NDArray
from typing_extensions import override

from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.framework.fast_paths import Comparable, RowArgmaxScore
from berth_server.kinds.run.plugins.load_order import LoadOrder
from berth_server.kinds.run.plugins.rank_beside import best_beside
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_MICRO = 1_000_000
_MAX_RAW = 2**63 - 1


class LeastLoaded(Comparable, RowArgmaxScore):
    """Score: ranks Pods by (used + requested) / capacity, over all resources with a positive capacity."""

    NAME: ClassVar[str] = "LeastLoaded"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    DEFAULT_WEIGHT: ClassVar[int] = 1

    @override
    def prepare(self, item: Item, view: View) -> LoadOrder | None:
        """Set up the exact comparison of loads for this pool."""
        return LoadOrder(view, item.requests) if len(view.columns) else None

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the request vector."""
        return item.requests

    @override
    def score(self, prepared: LoadOrder, view: View, rows: Rows) -> Int64s:
        """Return dense ranks, with 0 for the least loaded row. Equal loads have equal ranks."""
        return prepared.ranks(rows)

    @override
    def normalize(self, keys: Int64s) -> Int64s:
        """Convert ranks to scores. A single row scores 100.

        Otherwise a row scores (n-1-s) * 100 // (n-1), where n counts all rows and s counts those with a smaller load.
        """
        count = len(keys)
        if count == 1:
            return np.array([MAX_NODE_SCORE], np.int64)
        smaller_loads = np.searchsorted(np.sort(keys), keys, side="left")
        return ((count - 1 - smaller_loads) * MAX_NODE_SCORE // (count - 1)).astype(np.int64)

    @override
    def raw(self, prepared: LoadOrder, view: View, row: int) -> int:
        """Return the largest utilization in millionths, rounded down and capped at 2^63-1."""
        millionths = [units * _MICRO // capacity for units, capacity in prepared.utilizations(row)]
        return min(max(millionths, default=0), _MAX_RAW)

    @override
    def measure(
        self, prepared: LoadOrder, view: View, rows: Rows | slice, feasible: NDArray[np.bool_]
    ) -> Sequence[NDArray[Any]]:
        """Return each row's largest utilization and its sum of utilizations. Infeasible rows sort last."""
        return prepared.masked(rows, feasible)

    @override
    def measure_row(self, prepared: LoadOrder, view: View, row: int, code: int) -> Sequence[float]:
        # Like `measure`, for one row. The filters' `code` is 0 for a feasible row.
        return prepared.masked_row(row, feasible=not code)

    @override
    def leader_beside(
        self, prepared: LoadOrder, view: View, measures: Sequence[NDArray[Any]], others: Int64s, weight: int
    ) -> int | None:
        """Return the position of the best row once the `others` scores are added, or None if that needs a sort."""
        loads = prepared.integers(measures)
        return None if loads is None else best_beside(loads, others, weight)

    @override
    def comparables(self, prepared: LoadOrder, view: View, rows: Rows) -> list[Int64s] | None:
        """Return the loads as exact integers, or None if the pool's capacities or use are too large for that."""
        loads = prepared.integers(prepared.measure(rows))
        return None if loads is None else list(loads)

    @override
    def leader(self, prepared: LoadOrder, view: View, measures: Sequence[NDArray[Any]]) -> int:
        """Return the least loaded feasible row, or -1 if no row is feasible."""
        return prepared.first(measures)
