"""The capacity and usage of cpu and memory on all Nodes, for the fast paths of the two resource scores.

By default, NodeResourcesFit and NodeResourcesBalancedAllocation score only these two resources, and compute in float64.
`scored_resources` serves any other list of resources, in integers.

The arrays here have the shape [2, rows]: first the cpu of each Node, then its memory.
"""

from typing import Final

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.model.requests import ASSUMED_CPU, ASSUMED_MEMORY, CPU, MEMORY
from berth_server.kinds.pod.plugins.arguments import WeightedResource
from berth_server.objects.frozen import Frozen
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

Float64s = NDArray[np.float64]

CPU_AND_MEMORY: Final = (WeightedResource(CPU), WeightedResource(MEMORY))
"""The resources that count in scores by default."""
NO_COLUMN: Final = -1
"""In place of a resource's index in the matrices of capacity and usage: no Node has the resource."""
_MAX_EXACT_AMOUNT: Final = 2**44
"""Up to this amount (16 TiB in bytes), `floor(a * 100 / b)` in float64 equals the integer quotient.

The true quotient is at least 1 / 2^44 below the next integer, and the rounding error is smaller than that.
"""
_CACHE_KEY: Final = "cpu and memory"


class Capacities(Frozen):
    """The cpu and memory capacity of every Node."""

    amounts: Float64s
    """float64[2, rows]. An amount is 0 if the Node lacks the resource."""
    resources_per_node: Int64s
    """How many of the two resources each Node has."""
    every_node_has_both: bool
    is_float_exact: bool
    """True if every amount is small enough for float64 quotients to be exact."""
    columns: tuple[int, int]
    """The indexes of cpu and memory in `view.used`. Either can be NO_COLUMN."""
    assumed_columns: tuple[int, int]
    """Like `columns`, for the usage in which a container without a request counts with a default amount."""


def node_capacities(view: View) -> Capacities:
    """Return the cpu and memory capacities of the Nodes. They rarely change, so the pool caches them."""
    capacities: Capacities | None = view.pool.derived.get(_CACHE_KEY)
    if capacities is None:
        capacities = _read_capacities(view)
        view.pool.derived[_CACHE_KEY] = capacities
    return capacities


def _read_capacities(view: View) -> Capacities:
    column_of = view.columns.resources
    columns = column_of.get(CPU, NO_COLUMN), column_of.get(MEMORY, NO_COLUMN)
    assumed_columns = column_of.get(ASSUMED_CPU, NO_COLUMN), column_of.get(ASSUMED_MEMORY, NO_COLUMN)

    # In the matrix, a Node that lacks a resource has the capacity -1.
    amounts = np.maximum(_columns_or_zeros(view, view.columns.capacity, columns), 0)
    has_resource = amounts > 0
    return Capacities(
        amounts=amounts.astype(np.float64),
        resources_per_node=has_resource.sum(axis=0),
        every_node_has_both=bool(has_resource.all()),
        is_float_exact=bool((amounts <= _MAX_EXACT_AMOUNT).all()),
        columns=columns,
        assumed_columns=assumed_columns,
    )


def usage_on_rows(view: View, columns: tuple[int, int], rows: Rows | slice) -> Int64s:
    """Return the usage of cpu and memory as int64[2, rows]."""
    if NO_COLUMN in columns:
        return _columns_or_zeros(view, view.used, columns)[:, rows]

    cpu_column, memory_column = columns
    if memory_column == cpu_column + 1:
        # A slice avoids the copy that indexing with a list makes.
        return view.used[cpu_column : memory_column + 1, rows]
    return view.used[list(columns)][:, rows]


def usage_on_row(view: View, column: int, row: int) -> int:
    """Return the usage of one resource on one Node."""
    if column == NO_COLUMN:
        return 0
    return view.used.item(column, row)


def _columns_or_zeros(view: View, matrix: Int64s, columns: tuple[int, int]) -> Int64s:
    """Return the amounts of two resources on all Nodes, with zeros for NO_COLUMN."""
    zeros = np.zeros(len(view.columns), np.int64)
    return np.array([zeros if column == NO_COLUMN else matrix[column] for column in columns])
