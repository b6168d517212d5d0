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


def cached(view: View, name: Hashable, stamp: object, compute: Callable[[], T]) -> T:
    """Return `compute()`, cached under `name`. It is computed again if `stamp` differs or a Node's labels change."""
    # The cache itself is a facet, so the view drops it when a Node's labels change.
    cache: dict[Hashable, tuple[object, Any]] = view.facet("storage", lambda _: {})
    value: T
    if name in cache:
        cached_stamp, value = cache[name]
        if cached_stamp == stamp:
            return value
    if len(cache) >= _MAX_CACHED:
        cache.clear()
    value = compute()
    cache[name] = stamp, value
    return value


def reaching(view: View, site: Site) -> Mask:
    """Return a new mask of the Nodes that a site selects. The site None selects all Nodes."""
    return np.ones(len(view.columns), np.bool_) if site is None else any_term(view, site)


def pairs(view: View, sites: Sequence[Site]) -> tuple[Rows, Rows]:
    """Return every pair of a site's index and one of its rows, as two arrays, ordered by site.

    If site 0 has the rows 2 and 5, and site 1 has row 3, the result is [0, 0, 1] and [2, 5, 3].
    """
    of_sites = [_rows(view, site) for site in sites]
    # The empty array is there because `concatenate` needs at least one. An empty list needs the unsafe cast.
    rows = np.concatenate([np.zeros(0, np.intp), *of_sites], dtype=np.intp, casting="unsafe")
    return np.repeat(np.arange(len(of_sites)), [len(site_rows) for site_rows in of_sites]), rows


def _rows(view: View, site: Site) -> Rows | list[int]:
    match site:
        case (NodeTerm(requirements=(NodeRequirement(key, NodeOperator.IN, (value,)),)),):
            # The site is a single `label in (value)`. Local volumes have thousands of such sites, so avoid a pass over
            # all Nodes for each.
            return view.facet(("rows by label", key), lambda nodes: _by_value(nodes, key)).get(value, [])
    return np.flatnonzero(reaching(view, site))


def _by_value(nodes: Sequence[Candidate], key: str) -> dict[str | None, list[int]]:
    """Return the rows of the Nodes, grouped by their value of the label `key`."""
    by_value: dict[str | None, list[int]] = {}
    for row, node in enumerate(nodes):
        by_value.setdefault((node.labels or {}).get(key), []).append(row)
    return by_value
