"""Caches an array with a value for each Node, and computes only the changed Nodes again.

Placing a Pod changes the usage of a single Node. So before the next Pod, only that Node's row is computed again, and
not the rows of thousands of others. The pool's change log says which rows have changed.
"""

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.frozen import Mutable
from berth_server.state.pool import of_rows
from berth_server.state.view import Rows, View


class _CachedRows(Mutable):
    """An array whose last axis is the rows. It reflects the pool's change log up to `log_position`."""

    values: NDArray[Any]
    log_position: int


def cached_by_row(
    view: View, name: str, compute: Callable[[View, Rows | slice], NDArray[Any]], rows: Rows | slice
) -> Any:
    """Return `compute(view, rows)`, from the cache called `name`.

    `compute` must depend only on capacity and usage, and return an array whose last axis is the rows. The result is
    read-only and valid until the next await.
    """
    if not view.shared:
        # This view has its own usage or nominations, as in a trial, so its result must not be cached for others.
        return compute(view, rows)

    pool = view.pool
    cached: _CachedRows | None = pool.derived.get(name)
    changes = None if cached is None else pool.changed_since(cached.log_position)
    if cached is None or changes is None:
        # Either nothing is cached yet, or the log no longer reaches back that far.
        all_values = compute(view, slice(None))
        cached = _CachedRows(all_values, pool.position())
        pool.derived[name] = cached
    elif changes:
        changed_rows = _as_index(changes)
        cached.values[..., changed_rows] = compute(view, changed_rows)
        cached.log_position = pool.position()
    return of_rows(cached.values, rows)


def _as_index(rows: Sequence[int]) -> Rows | slice:
    """Return a numpy index that selects each of the rows once."""
    if len(rows) == 1:
        # This is the usual case, and a slice is faster than an index array.
        return slice(rows[0], rows[0] + 1)
    return np.array(sorted(set(rows)), np.intp)
