"""Finds the Nodes that can reach storage, and caches what is derived from them.

A `Site` is the node affinity of a volume or of a capacity report, such as "zone a". A row is the index of a Node.
"""

from collections.abc import Callable, Hashable, Sequence
from typing import Any, Final, TypeVar

import numpy as np

from berth_server.kinds.pod.model.node_masks import Mask, any_term
from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm
from berth_server.kinds.pod.volumes.index import Site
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


def rows_reaching_site(view: View, site: Site) -> Mask:
    """Return a new mask of the Nodes that a site selects. The site None selects all Nodes."""
    if site is None:
        return np.ones(len(view.columns), np.bool_)
    return any_term(view, site)


def site_row_pairs(view: View, sites: Sequence[Site]) -> tuple[Rows, Rows]:
    """Return every pair of a site's index and one of its rows, as two arrays, ordered by site.

    If site 0 has the rows 2 and 5, and site 1 has row 3, the result is [0, 0, 1] and [2, 5, 3].
    """
    rows_of_each_site = [_rows_of_site(view, site) for site in sites]
    row_counts = [len(site_rows) for site_rows in rows_of_each_site]
    site_indexes = np.repeat(np.arange(len(sites)), row_counts)

    # `concatenate` needs at least one array. It takes an empty list for floats, which need the "unsafe" cast.
    no_rows = np.zeros(0, np.intp)
    rows = np.concatenate([no_rows, *rows_of_each_site], dtype=np.intp, casting="unsafe")
    return site_indexes, rows


def _rows_of_site(view: View, site: Site) -> Rows | list[int]:
    match site:
        case (NodeTerm(requirements=(NodeRequirement(key, NodeOperator.IN, (value,)),)),):
            # The site requires a single value of a single label, such as one hostname. Local volumes have thousands of
            # such sites, so look the value up in a cached table, and avoid a pass over all Nodes for each.
            rows_by_value = view.facet(("rows by label", key), lambda nodes: _group_rows_by_label(nodes, key))
            return rows_by_value.get(value, [])
    return np.flatnonzero(rows_reaching_site(view, site))


def _group_rows_by_label(nodes: Sequence[Candidate], key: str) -> dict[str | None, list[int]]:
    """Return the rows of the Nodes, grouped by their value of the label `key`."""
    rows_by_value: dict[str | None, list[int]] = {}
    for row, node in enumerate(nodes):
        labels = node.labels or {}
        rows_by_value.setdefault(labels.get(key), []).append(row)
    return rows_by_value
