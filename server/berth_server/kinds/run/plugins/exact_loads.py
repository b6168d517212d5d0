"""Compares the loads of Runtime Pods as Fractions, where int64 would overflow or floats are too close to tell apart.

A Pod that uses 1 of 2 `runs` and 1 of 3 GPUs has the load (1/2, 5/6). Fractions are slow, so a load is computed only
once for all Pods with the same use and capacity, such as the idle Pods of a Deployment.
"""

from fractions import Fraction
from itertools import pairwise

import numpy as np
from numpy.typing import NDArray

from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

Load = tuple[Fraction, Fraction]


class ExactLoads:
    """The loads that the rows of a pool would have with one Run's requests added."""

    __slots__ = ("_capacity", "_requested", "_used")

    def __init__(self, capacity: Int64s, used: Int64s, requested: list[int]) -> None:
        """`capacity` and `used` are indexed by resource and row, and `requested` by resource."""
        self._capacity = capacity
        self._used = used
        self._requested = requested

    def utilizations(self, row: int) -> list[tuple[int, int]]:
        """Return (use including the requests, capacity) for each resource for which the row has capacity."""
        utilizations = []
        for resource, requested in enumerate(self._requested):
            capacity = self._capacity.item(resource, row)
            if capacity > 0:
                utilizations.append((self._used.item(resource, row) + requested, capacity))
        return utilizations

    def load_of(self, row: int) -> Load:
        """Return the load of one row."""
        ratios = [Fraction(units, capacity) for units, capacity in self.utilizations(row)]
        return max(ratios, default=Fraction(0)), sum(ratios, Fraction(0))

    def least_loaded(self, rows: Rows) -> int:
        """Return the first of these rows that has the smallest load."""
        if len(rows) == 1 or self._are_identical(rows):
            return int(rows[0])
        loads = self._loads_of(rows)
        return int(rows[loads.index(min(loads))])

    def sort(self, rows: Rows) -> tuple[Rows, NDArray[np.bool_]]:
        """Return the indexes that sort `rows` by load, and whether each sorted load differs from the next."""
        if self._are_identical(rows):
            return np.arange(len(rows)), np.zeros(len(rows) - 1, np.bool_)
        loads = self._loads_of(rows)
        order = sorted(range(len(rows)), key=lambda index: loads[index])
        differs_from_next = [loads[index] != loads[next_index] for index, next_index in pairwise(order)]
        return np.array(order, np.intp), np.array(differs_from_next, np.bool_)

    def _are_identical(self, rows: Rows) -> bool:
        """Whether all rows have the same use and capacity, and therefore the same load."""
        amounts = self._use_and_capacity(rows)
        return bool((amounts == amounts[0]).all())

    def _loads_of(self, rows: Rows) -> list[Load]:
        """Return the load of each row. Rows with equal use and capacity share one computation."""
        known_loads: dict[bytes, Load] = {}
        loads = []
        for row, amounts in zip(rows.tolist(), self._use_and_capacity(rows), strict=True):
            key = amounts.tobytes()
            if key not in known_loads:
                known_loads[key] = self.load_of(row)
            loads.append(known_loads[key])
        return loads

    def _use_and_capacity(self, rows: Rows) -> Int64s:
        """Return one line for each of `rows`, with its use of every resource and then its capacities."""
        stacked = np.vstack((self._used[:, rows], self._capacity[:, rows]))
        return np.ascontiguousarray(stacked.T)
