"""Orders the loads of Runtime Pods as floats, for a pool whose capacities have no small common denominator.

Rounding can split equal loads or merge different ones. So rows whose largest utilizations are nearly equal are compared
again as Fractions.
"""

import math
from typing import Any, ClassVar, Final

import numpy as np
from numpy.typing import NDArray
from typing_extensions import override

from berth_server.framework.contracts import NO_ROW
from berth_server.kinds.run.plugins.load_order import LoadOrder, Measures, NeighbourComparison
from berth_server.state.pool import of_rows
from berth_server.state.view import Rows

_RELATIVE_TOLERANCE: Final = 1e-12
"""This is far above the rounding error of float64, which is below 1e-15 for each resource."""


class FloatLoadOrder(LoadOrder):
    """Measures utilizations as float64."""

    __slots__ = ()

    INFEASIBLE: ClassVar[float] = math.inf

    @override
    def measure(self, rows: Rows | slice) -> Measures:
        units = self._add_requests(of_rows(self._used, rows))
        capacity = self._capacity[:, rows]
        # A resource for which a row has no capacity keeps the utilization 0.
        utilizations = np.divide(units, capacity, out=np.zeros(units.shape), where=capacity > 0)
        return [utilizations.max(axis=0, initial=0.0), utilizations.sum(axis=0)]

    @override
    def measure_row(self, row: int, *, feasible: bool) -> tuple[float, float]:
        largest, totals = self.measure(slice(row, row + 1))
        if not feasible:
            return self.INFEASIBLE, float(totals[0])
        return float(largest[0]), float(totals[0])

    @override
    def as_exact_integers(self, measures: Measures) -> None:
        return None

    @override
    def least_loaded(self, measures: Measures) -> int:
        largest, _totals = measures
        if not len(largest):
            return NO_ROW
        minimum = largest.item(largest.argmin())
        if minimum == self.INFEASIBLE:
            return NO_ROW
        rows_near_minimum = np.flatnonzero(largest <= minimum * (1 + _RELATIVE_TOLERANCE))
        return self.exact_loads.least_loaded(rows_near_minimum)

    @override
    def _compare_neighbours(self, sorted_largest: NDArray[Any], sorted_totals: NDArray[Any]) -> NeighbourComparison:
        gaps = np.diff(sorted_largest)
        is_near = gaps <= sorted_largest[1:] * _RELATIVE_TOLERANCE
        return NeighbourComparison(differs=~is_near, is_uncertain=is_near)
