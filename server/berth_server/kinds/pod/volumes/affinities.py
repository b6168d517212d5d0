"""Finds the Nodes that can reach storage, and caches what is derived from them.

A `VolumeAffinity` is the node affinity of a volume or of a capacity report, such as "zone a". A row is the index of a
Node.
"""

from collections.abc import Callable, Hashable, Sequence
from typing import Any, Final, TypeVar

import numpy as np

from berth_server.kinds.pod.model.node_selectors import Mask, NodeOperator, NodeRequirement, NodeTerm, any_term
from berth_server.kinds.pod.volumes.index import VolumeAffinity
from berth_server.objects.candidate import Candidate
from berth_server.state.view import Rows, View

T = TypeVar("T")
_MAX_CACHED: Final = 256


def cached(view: View, name: Hashable, version: object, compute: Callable[[], T]) -> T:
    """Return `compute()`, cached under `name`. It is computed again if `version` differs or a Node's labels change."""
    # The cache itself is a facet, so the view drops it when a Node's labels change.
    cache: dict[Hashable, tuple[object, Any]] = view.facet("storage", lambda _: {})
    value: T
    if name in cache:
        cached_version, value = cache[name]
        if cached_version == version:
            return value
    if len(cache) >= _MAX_CACHED:
        cache.clear()
    value = compute()
    cache[name] = version, value
    return value


def rows_matching_affinity(view: View, affinity: VolumeAffinity) -> Mask:
    """Return a new mask of the Nodes that an affinity selects. The affinity None selects all Nodes."""
    if affinity is None:
        return np.ones(len(view.columns), np.bool_)
    return any_term(view, affinity)


def affinity_row_pairs(view: View, affinities: Sequence[VolumeAffinity]) -> tuple[Rows, Rows]:
    """Return every pair of an affinity's index and one of its rows, as two arrays, ordered by affinity.

    If affinity 0 has the rows 2 and 5, and affinity 1 has row 3, the result is [0, 0, 1] and [2, 5, 3].
    """
    rows_of_each_affinity = [_rows_of_affinity(view, affinity) for affinity in affinities]
    row_counts = [len(affinity_rows) for affinity_rows in rows_of_each_affinity]
    affinity_indexes = np.repeat(np.arange(len(affinities)), row_counts)

    # `concatenate` needs at least one array. It takes an empty list for floats, which need the "unsafe" cast.
    no_rows = np.zeros(0, np.intp)
    rows = np.concatenate([no_rows, *rows_of_each_affinity], dtype=np.intp, casting="unsafe")
    return affinity_indexes, rows


def _rows_of_affinity(view: View, affinity: VolumeAffinity) -> Rows | list[int]:
    match affinity:
        case (NodeTerm(requirements=(NodeRequirement(key, NodeOperator.IN, (value,)),)),):
            # The affinity requires a single value of a single label, such as one hostname. Local volumes have thousands
            # of such affinities, so look the value up in a cached table, and avoid a pass over all Nodes for each.
            rows_by_value = view.facet(("rows by label", key), lambda nodes: _group_rows_by_label(nodes, key))
            return rows_by_value.get(value, [])
    return np.flatnonzero(rows_matching_affinity(view, affinity))


def _group_rows_by_label(nodes: Sequence[Candidate], key: str) -> dict[str | None, list[int]]:
    """Return the rows of the Nodes, grouped by their value of the label `key`."""
    rows_by_value: dict[str | None, list[int]] = {}
    for row, node in enumerate(nodes):
        labels = node.labels or {}
        rows_by_value.setdefault(labels.get(key), []).append(row)
    return rows_by_value
