"""Adds up the capacity of the kept places, as arrays that a filter can subtract from the free capacity of a pool.

Each array is int64[resources, candidates], with the shape and order of `Columns.used`.
"""

from collections.abc import Iterable
from typing import Final

import numpy as np

from berth_server.objects.item import Requests
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.kept_places import KeptRow, Standing
from berth_server.state.pool import Columns, Int64s

_MAX_KEPT: Final = MAX_UNITS - 1
"""Caps each sum, so that free capacity minus the sum still fits an int64."""


def zero_amounts(columns: Columns) -> Int64s:
    """Return a writable array in which nothing is kept."""
    return np.zeros(columns.used.shape, np.int64)


def sum_requests(columns: Columns, kept_rows: Iterable[KeptRow]) -> Int64s:
    """Add up the requests of waiting items on the rows that are kept for them. The result is read-only."""
    kept = zero_amounts(columns)
    for row, item in kept_rows:
        add_to_row(kept, columns, row, item.requests)
    kept.flags.writeable = False
    return kept


def sum_kept_capacity(columns: Columns, standings: Iterable[Standing]) -> Int64s:
    """Add up the capacity that these standing reservations keep on each row. The result is read-only."""
    kept = zero_amounts(columns)
    for standing in standings:
        for candidate_uid, requests in standing.kept.items():
            row = columns.row_of_uid.get(candidate_uid)
            if row is not None:
                add_to_row(kept, columns, row, requests)
    kept.flags.writeable = False
    return kept


def add_to_row(kept: Int64s, columns: Columns, row: int, requests: Requests) -> None:
    """Add requests to one row of `kept`. A resource that the pool does not have is left out."""
    for resource, amount in requests:
        index = columns.resources.get(resource)
        if index is not None:
            kept[index, row] = min(kept.item(index, row) + amount, _MAX_KEPT)
