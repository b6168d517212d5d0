"""Filters and scores Nodes by a Pod's nodeSelector and node affinity."""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import ClassVar

import numpy as np

from berth_server.framework.contracts import MAX_NODE_SCORE, Codes
from berth_server.kinds.pod.model.node_masks import term_rows
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.flat import Flat
from berth_server.kinds.pod.plugins.hints import CHANGED
from berth_server.kinds.pod.plugins.nodes import Mask, selected
from berth_server.objects.item import Item
from berth_server.queue.events import QueueingHints
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View


@dataclass(frozen=True, slots=True)
class _Prepared:
    chosen: Mask
    weights: Int64s


class NodeAffinity(Flat):
    """Filter: nodeSelector and required node affinity. Score: the sum of the weights of the preferred terms."""

    NAME: ClassVar[str] = "NodeAffinity"
    ROW_LOCAL: ClassVar[bool] = True
    FIXED: ClassVar[bool] = True
    SCALED: ClassVar[bool] = True
    DEFAULT_WEIGHT: ClassVar[int] = 2
    REASONS: ClassVar[tuple[str, ...]] = ("NodeAffinity",)
    MESSAGES: ClassVar[tuple[str, ...]] = ("node(s) didn't match Pod's node affinity/selector",)
    HINTS: ClassVar[QueueingHints] = {"NodeAffinity": CHANGED}

    def prepare(self, item: Item, view: View) -> _Prepared | None:
        """Match every term."""
        needs = needs_of(item)
        if not needs.selector and needs.nodes is None and not needs.preferred_nodes:
            return None
        weights = np.zeros(len(view.columns), np.int64)
        for weight, term in needs.preferred_nodes:
            weights += weight * term_rows(view, term)
        return _Prepared(selected(view, needs), weights)

    def class_key(self, item: Item) -> Hashable:
        """Return the node selector and all node affinity terms."""
        needs = needs_of(item)
        return needs.selector, needs.nodes, needs.preferred_nodes

    def filter(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Codes:
        """See Filter."""
        del view
        return (~prepared.chosen[rows]).astype(np.uint8)

    def score(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Int64s:
        """Return the sum of weights."""
        del view
        return prepared.weights[rows]

    def normalize(self, keys: Int64s) -> Int64s:
        """Scale the sums so that the largest is 100, rounding down."""
        return self.scale(keys, 0, int(keys.max()))

    def scale(self, keys: Int64s, low: int, high: int) -> Int64s:
        """See IncrementalScore."""
        del low
        return keys * MAX_NODE_SCORE // high if high else keys

    def raw(self, prepared: _Prepared, view: View, row: int) -> int:
        """Return the sum of weights."""
        del view
        return int(prepared.weights[row])
