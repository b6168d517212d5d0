"""Compares the loads of Runtime Pods exactly, with numpy, for the score LeastLoaded.

A row is one Runtime Pod, and the pool is all Pods that a Run can use. Array shapes are written with R for the number of
resources and N for the number of rows.

A load is the pair (largest utilization, sum of utilizations) over the resources for which the Pod has capacity. A Pod
that uses 1 of 2 `runs` and 1 of 3 GPUs has the load (1/2, 5/6). Floats could split equal loads or merge different ones,
and Fractions are slow. So there are two methods:

- If the pool's capacities have a small enough common denominator, the ratios become exact int64 values. With the
  denominator 6, the load above is (3, 5).
- Otherwise float64 orders the rows. Loads within 1e-12 of each other are then *settled*: compared as Fractions, which
  are computed once for each distinct row.
"""

import math
from collections.abc import Sequence
from fractions import Fraction
from itertools import pairwise
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.frozen import Frozen
from berth_server.objects.quantity import MAX_REQUEST, MAX_UNITS
from berth_server.state.pool import Columns, Int64s, of_rows
from berth_server.state.view import Rows, View

_DENOMINATOR_BOUND: Final = 2**50
_TOO_FULL: Final = 2**62
"""Marks a load that overflows int64, on an extremely overcommitted Pod. Such loads are compared as Fractions."""
_INFEASIBLE: Final = 2**63 - 1
"""The load of an infeasible row, which sorts after every other load."""
_NEAR: Final = 1e-12
"""The relative tolerance. It is far above the float64 rounding error, which is below 1e-15 per resource."""

Load = tuple[Fraction, Fraction]


class _Scale(Frozen):
    """Converts utilization ratios to integers: ratio * common denominator = units * factor."""

    factor: Int64s
    """int64[R, N]: the factor for each resource and row, or 0 if the row has no capacity."""
    limit: Int64s
    """int64[R, N]: the largest number of units for which the sum of `units * factor` over all resources stays within
    2^62. A load above the limit is larger than any load within the limit, on any row.
    """
    limit_of_all: Int64s
    """int64[R]: the smallest limit of each resource over all rows."""


class LoadOrder:
    """Orders the rows of one view by the load that they would have with the requests added."""

    __slots__ = ("_asked", "_columns", "_scale", "_used")

    def __init__(self, view: View, requests: tuple[tuple[str, int], ...]) -> None:
        self._columns = view.columns
        self._used = view.used
        self._asked = [0] * len(view.columns.resources)
        """The requested amount of each resource, in the order of the pool's resources."""
        for resource, amount in requests:
            index = view.columns.resources.get(resource)
            if index is not None:
                # A request above 2^62 fits no row, and the load of an infeasible row does not matter.
                self._asked[index] = min(amount, MAX_UNITS)
        if "scale" not in view.pool.derived:
            view.pool.derived["scale"] = _scale(view.columns)
        self._scale: _Scale | None = view.pool.derived["scale"]
        """None if the pool has no small common denominator, so that loads are measured as floats."""

    def measure(self, rows: Rows | slice) -> list[NDArray[Any]]:
        """Return two arrays: each row's largest utilization and its sum of utilizations.

        They are exact int64 values if the pool's capacities have a small enough common denominator, else float64.
        """
        used = of_rows(self._used, rows)
        # Try the fast path for integers first. It needs at least one row and one resource.
        if self._scale is not None and used.size and (loads := self._within_limits(used, self._scale, rows)):
            return loads
        asked = np.array(self._asked, np.int64)[:, np.newaxis]
        units = np.minimum(used, MAX_REQUEST - asked) + asked  # `used + asked`, capped at the largest int64
        if self._scale is None:
            capacity = self._columns.capacity[:, rows]
            ratios = np.divide(units, capacity, out=np.zeros(units.shape), where=capacity > 0)
            return [ratios.max(axis=0, initial=0.0), ratios.sum(axis=0)]
        # Some product may overflow. Leave those out, and mark their rows, unless the row has no such resource.
        beyond = units > self._scale.limit[:, rows]
        ratios = np.where(beyond, 0, units) * self._scale.factor[:, rows]
        is_too_full = (beyond & (self._scale.factor[:, rows] > 0)).any(axis=0)
        return [
            np.where(is_too_full, _TOO_FULL, ratios.max(axis=0, initial=0)),
            np.where(is_too_full, _TOO_FULL, ratios.sum(axis=0)),
        ]

    def _within_limits(self, used: Int64s, scale: _Scale, rows: Rows | slice) -> list[Int64s] | None:
        """Like `measure`, for the usual case. Return None if a product may overflow int64.

        This handles one resource at a time, to stay in the CPU cache.
        """
        factor = of_rows(scale.factor, rows)
        keys: list[Int64s] = []  # the largest ratio and the sum of ratios of each row, over the resources so far
        for index, asked in enumerate(self._asked):
            # Here and elsewhere, `item(argmax())` is a faster `max()`.
            if used.item(index, used[index].argmax()) + asked > scale.limit_of_all.item(index):
                return None
            ratios = used[index] + asked
            ratios *= factor[index]
            if keys:
                np.maximum(keys[0], ratios, out=keys[0])
                keys[1] += ratios
            else:
                keys = [ratios, ratios.copy()]
        return keys

    def integers(self, measures: Sequence[NDArray[Any]]) -> tuple[Int64s, Int64s] | None:
        """Return the result of `measure` if it consists of exact integers, else None."""
        if self._scale is None:
            return None
        largest, total = measures
        return None if len(largest) and largest.item(largest.argmax()) == _TOO_FULL else (largest, total)

    def masked(self, rows: Rows | slice, feasible: NDArray[np.bool_]) -> list[NDArray[Any]]:
        """Return the result of `measure`, but give infeasible rows a load above all others."""
        largest, total = self.measure(rows)
        if np.count_nonzero(feasible) < len(feasible):
            largest = np.where(feasible, largest, np.inf if self._scale is None else _INFEASIBLE)
        return [largest, total]

    def masked_row(self, row: int, *, feasible: bool) -> tuple[float, float]:
        """Return the values that `masked` would return for one row."""
        if self._scale is None:
            largest, total = self.measure(slice(row, row + 1))
            return (float(largest[0]) if feasible else math.inf), float(total[0])
        scale = self._scale
        largest_ratio = 0
        sum_of_ratios = 0
        is_too_full = False
        for index, asked in enumerate(self._asked):
            units = self._used.item(index, row) + asked
            factor = scale.factor.item(index, row)
            if units <= scale.limit.item(index, row):
                largest_ratio = max(largest_ratio, units * factor)
                sum_of_ratios += units * factor
            elif factor:  # the factor is 0 if the row has no such resource
                is_too_full = True
        if is_too_full:
            largest_ratio = sum_of_ratios = _TOO_FULL
        return (largest_ratio if feasible else _INFEASIBLE), sum_of_ratios

    def first(self, masked: Sequence[NDArray[Any]]) -> int:
        """Given a result of `masked`, return the first feasible row with the smallest load, or -1 if there is none."""
        largest, total = masked
        if not len(largest):
            return -1
        leader = int(largest.argmin())
        least = largest.item(leader)
        if self._scale is None:
            if least == np.inf:
                return -1
            return self._settle_first(np.flatnonzero(largest <= least * (1 + _NEAR)))
        if least == _INFEASIBLE:
            return -1
        (ties,) = (largest == least).nonzero()
        if least == _TOO_FULL:
            return self._settle_first(ties)
        # The sum of utilizations breaks a tie in the largest.
        return int(ties.item(total[ties].argmin())) if len(ties) > 1 else leader

    def ranks(self, rows: Rows) -> Int64s:
        """Return dense ranks, 0 for the smallest load; rows share a rank exactly when their loads are equal."""
        largest, total = self.measure(rows)
        # Sorting twice by one key is several times faster than numpy's lexsort by two.
        keys = _dense_ranks(largest) * len(rows) + _dense_ranks(total)
        if self.integers((largest, total)) is not None:
            return _dense_ranks(keys)
        # The order is only approximate. Between each two neighbours in it, `is_step` says that the rank rises, and
        # `joined` says that the measures cannot tell the two apart. Each stretch of joined rows is settled exactly.
        order = keys.argsort()
        largest = largest[order]
        total = total[order]
        if self._scale is not None:
            is_step = (np.diff(largest) != 0) | (np.diff(total) != 0)
            unsettled = largest[1:] == _TOO_FULL
            joined = unsettled & (largest[:-1] == _TOO_FULL)
        else:
            is_step = np.ones(max(len(rows) - 1, 0), np.bool_)
            joined = np.diff(largest) <= largest[1:] * _NEAR
        for start, end in _linked_ranges(joined):
            order[start:end], is_step[start : end - 1] = self._settle(rows, order[start:end])
        ranks = np.empty(len(rows), np.int64)
        if len(rows):
            ranks[order] = np.concatenate(([0], np.cumsum(is_step)))  # a rank is the number of steps before the row
        return ranks

    def utilizations(self, row: int) -> list[tuple[int, int]]:
        """Return (use including the requests, capacity) for each resource for which the row has capacity."""
        return [
            (self._used.item(index, row) + asked, capacity)
            for index, asked in enumerate(self._asked)
            if (capacity := self._columns.capacity.item(index, row)) > 0
        ]

    def exact(self, row: int) -> Load:
        """Return the load of one row as Fractions."""
        ratios = [Fraction(units, capacity) for units, capacity in self.utilizations(row)]
        return max(ratios, default=Fraction(0)), sum(ratios, Fraction(0))

    def _settle_first(self, near: Rows) -> int:
        """Return the first row with the smallest exact load, among rows that the measures cannot tell apart."""
        if len(near) == 1 or self._alike(near):
            return int(near[0])
        loads = self._loads(near)
        return int(near[min(range(len(near)), key=loads.__getitem__)])

    def _settle(self, rows: Rows, positions: Rows) -> tuple[Rows, NDArray[np.bool_]]:
        """Sort `positions` (indexes into `rows`) by exact load, and mark where a load differs from the previous one."""
        if self._alike(rows[positions]):
            return positions, np.zeros(len(positions) - 1, np.bool_)
        loads = self._loads(rows[positions])
        order = sorted(range(len(positions)), key=loads.__getitem__)
        steps = [loads[after] != loads[before] for before, after in pairwise(order)]
        return positions[order], np.array(steps, np.bool_)

    def _alike(self, rows: Rows) -> bool:
        """Whether all rows have the same usage and capacity, and therefore the same load."""
        pattern = self._patterns(rows)
        return bool((pattern == pattern[0]).all())

    def _loads(self, rows: Rows) -> list[Load]:
        """Return the exact load of each row. Rows with equal use and capacity share one computation."""
        known: dict[bytes, Load] = {}
        loads = []
        for row, pattern in zip(rows.tolist(), self._patterns(rows), strict=True):
            key = pattern.tobytes()
            if key not in known:
                known[key] = self.exact(row)
            loads.append(known[key])
        return loads

    def _patterns(self, rows: Rows) -> Int64s:
        """Return int64[N, 2R]: for each row, its use and then its capacity of every resource."""
        return np.ascontiguousarray(np.vstack((self._used[:, rows], self._columns.capacity[:, rows])).T)


def _dense_ranks(values: NDArray[Any]) -> Int64s:
    """Return the rank of each value, with 0 for the smallest. Equal values have equal ranks."""
    order = values.argsort()
    ascending = values[order]
    ranks = np.zeros(len(values), np.int64)
    ranks[order[1:]] = (ascending[1:] != ascending[:-1]).cumsum()
    return ranks


def _scale(columns: Columns) -> _Scale | None:
    """Return the integer scale of the pool, or None if the capacities' least common multiple is too large."""
    denominator = 1
    for of_resource in columns.capacity:
        # Avoid np.unique: its first call imports numpy.ma, which blocks the event loop for 50 ms.
        for capacity in sorted(set(of_resource[of_resource > 0].tolist())):
            denominator = math.lcm(denominator, capacity)
            if denominator > _DENOMINATOR_BOUND:
                return None
    positive = columns.capacity > 0
    factor = np.floor_divide(denominator, columns.capacity, out=np.zeros_like(columns.capacity), where=positive)
    resources = max(len(columns.resources), 1)
    limit = 2**62 // (resources * np.maximum(factor, 1))
    return _Scale(factor, limit, limit.min(axis=1, initial=2**62))


def _linked_ranges(joined: NDArray[np.bool_]) -> list[tuple[int, int]]:
    """Return the ranges [start, end) of linked positions, where `joined[i]` links position i to i + 1."""
    # The positions at which a stretch of True begins and ends, in turn: [False, True, True] gives [1, 3].
    edges = np.flatnonzero(np.diff(np.concatenate(([False], joined, [False])).astype(np.int8)))
    return [(int(start), int(end) + 1) for start, end in edges.reshape(-1, 2)]
