"""Scores Runtime Pods (rows) by a Run's preferred affinity and anti-affinity.

A Pod satisfies an affinity term if a matching Run is on it, and an anti-affinity term if none is. For example, Pods
whose satisfied terms have the weights 80, 20 and 0 in sum score 100, 25 and 0.
"""

from collections.abc import Hashable
from typing import ClassVar

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import MAX_NODE_SCORE, ScorePlugin, WordedScore
from berth_server.kinds.run.spec import parsed
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View


class PreferredRunAffinity(ScorePlugin, WordedScore):
    """Score: the sum of the weights of the satisfied terms, relative to the largest sum among the feasible Pods."""

    NAME: ClassVar[str] = "PreferredRunAffinity"

    @override
    def prepare(self, item: Item, view: View) -> Int64s | None:
        return preferred_weights(item, view)

    @override
    def class_key(self, item: Item) -> Hashable:
        spec = parsed(item)
        return spec.preferred_affinity, spec.preferred_anti

    @override
    def score(self, prepared: Int64s, view: View, rows: Rows) -> Int64s:
        if len(rows) == len(prepared):
            return prepared  # `rows` is ascending, so it selects the whole array, which needs no copy
        return prepared[rows]

    @override
    def normalize(self, raw_scores: Int64s) -> Int64s:
        """Scale the sums so that the largest is 100, rounding down. All scores are 0 if no term is satisfied."""
        largest = raw_scores.item(raw_scores.argmax())  # half the cost of max()
        if not largest:
            return raw_scores
        scores = raw_scores * MAX_NODE_SCORE
        scores //= largest
        return scores

    @override
    def raw(self, prepared: Int64s, view: View, row: int) -> int:
        """Return the sum of weights."""
        return int(prepared[row])

    @override
    def measured(self, prepared: Int64s, view: View, row: int) -> str:
        return f"meets preferences of weight {self.raw(prepared, view, row)}"


def preferred_weights(item: Item, view: View) -> Int64s | None:
    """Sum the weights of the satisfied terms for each row. Return None if the Run has no preferred terms."""
    spec = parsed(item)
    if not spec.has_preferences:
        return None

    weight_sums = np.zeros(len(view.columns), np.int64)
    for weight, selector in spec.preferred_affinity:
        has_matching_run = view.counts(selector, item.namespace) > 0
        weight_sums += weight * has_matching_run
    for weight, selector in spec.preferred_anti:
        has_no_matching_run = view.counts(selector, item.namespace) == 0
        weight_sums += weight * has_no_matching_run
    return weight_sums
