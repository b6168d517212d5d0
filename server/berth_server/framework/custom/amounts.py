"""Reads the amounts of capacity and usage that a custom plugin declares, from the columns of a pool.

The capacities come first, then the usages. A plugin with `Reads(candidate_capacity=["cpu"], candidate_used=["cpu"])`
gets two amounts for each candidate. A resource that a candidate does not have counts as 0.
"""

import numpy as np

from berth.plugins import Reads
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View


class AmountReader:
    """Reads the amounts for one plugin."""

    def __init__(self, reads: Reads, *, counts_nominees: bool) -> None:
        """With `counts_nominees`, usage includes the capacity that is kept for nominated items, as filters need."""
        self._capacity_resources = reads.candidate_capacity
        self._used_resources = reads.candidate_used
        self._counts_nominees = counts_nominees
        self.count = len(reads.candidate_capacity) + len(reads.candidate_used)
        """The number of amounts of each candidate."""

    def of_rows(self, view: View, rows: Rows | slice, row_count: int) -> Int64s:
        """Return the amounts of `rows` as int64[amounts, rows]."""
        columns = view.columns
        amounts = np.zeros((self.count, row_count), np.int64)
        for position, resource in enumerate(self._capacity_resources):
            index = columns.resources.get(resource)
            if index is not None:
                amounts[position] = np.maximum(columns.capacity[index][rows], 0)

        for position, resource in enumerate(self._used_resources, start=len(self._capacity_resources)):
            index = columns.resources.get(resource)
            if index is None:
                continue
            amounts[position] = view.used[index][rows]
            if self._counts_nominees and view.nominated is not None:
                most_without_overflow = MAX_UNITS - amounts[position]
                amounts[position] += np.minimum(view.nominated[index][rows], most_without_overflow)
        return amounts

    def of_row(self, view: View, row: int) -> tuple[int, ...]:
        """Like `of_rows` for one row, without numpy."""
        columns = view.columns
        amounts = []
        for resource in self._capacity_resources:
            index = columns.resources.get(resource)
            capacity = 0 if index is None else columns.capacity.item(index, row)
            amounts.append(max(capacity, 0))

        nominated = view.nominated if self._counts_nominees else None
        for resource in self._used_resources:
            index = columns.resources.get(resource)
            used = 0
            if index is not None:
                used = view.used.item(index, row)
                if nominated is not None:
                    used += nominated.item(index, row)
            amounts.append(min(used, MAX_UNITS))
        return tuple(amounts)
