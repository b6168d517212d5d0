"""Keeps the unnormalized scores of all rows, so that the class cache can normalize them again without scoring again.

The *bounds* of a plugin are its smallest and largest raw score among the feasible rows. A *scaled* score is normalized
by its bounds, so its value on one row depends on which other rows are feasible. The raw scores of any other plugin are
already final.
"""

from collections.abc import Container, Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import Codes, Prepared, Score
from berth_server.framework.cycle_state import call_on_feasible_rows, guarded
from berth_server.framework.fast_paths import IncrementalScore
from berth_server.objects.frozen import Mutable
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

ActiveScore = tuple[IncrementalScore, int, Prepared]
"""A score plugin that applies to the class, its weight, and its prepared value."""
Bounds = tuple[int, int]
"""The smallest and the largest raw score."""
_NO_BOUNDS: Final = (0, 0)
"""The placeholder for a score that is not scaled, or that has no bounds because no row is feasible."""


class RawScores(Mutable):
    """Some score plugins with their raw scores. `scores`, `raw_scores` and every list of bounds have the same order."""

    scores: list[ActiveScore]
    raw_scores: list[Int64s]
    """For each plugin, the raw score of every row."""
    has_scaled_score: bool

    def update(self, view: View, rows: Rows | slice, codes: Codes, custom: Container[str]) -> None:
        """Score `rows` again. `codes` has their filter results, and `custom` the names of the custom plugins."""
        for (plugin, _, prepared), raw_scores in zip(self.scores, self.raw_scores, strict=True):
            raw_scores[rows] = _score_rows(plugin, prepared, view, rows, codes, custom)

    def find_bounds(self, is_feasible: NDArray[np.bool_], feasible_count: int) -> list[Bounds]:
        """Return the bounds of each score."""
        are_all_feasible = feasible_count == len(is_feasible)
        bounds: list[Bounds] = []
        for (plugin, _, _), raw_scores in zip(self.scores, self.raw_scores, strict=True):
            if plugin.SCALED and feasible_count > 0:
                bounds.append(_bounds_of(raw_scores, is_feasible, are_all_feasible=are_all_feasible))
            else:
                bounds.append(_NO_BOUNDS)
        return bounds

    def may_move_bounds(self, bounds: Sequence[Bounds], row: int, *, is_now_feasible: bool) -> bool:
        """Whether any of the bounds may change because `row` has become feasible, or has ceased to be.

        If no row is feasible, `bounds` are still those of the last feasible row. A row that becomes feasible with the
        same raw score then moves no bound.
        """
        for (plugin, _, _), raw_scores, (low, high) in zip(self.scores, self.raw_scores, bounds, strict=True):
            if not plugin.SCALED:
                continue
            raw_score = raw_scores.item(row)
            if is_now_feasible:
                bounds_stay = low <= raw_score <= high
            else:
                # The row may have been the only one with an extreme raw score, unless all raw scores are equal.
                are_all_equal = low == high
                bounds_stay = are_all_equal or low < raw_score < high
            if not bounds_stay:
                return True
        return False

    def weighted_sum(self, bounds: Sequence[Bounds], rows: Rows | slice) -> Any:
        """Normalize the raw scores of `rows`, and return each row's weighted sum, or 0 without any plugin."""
        total = None
        for (plugin, weight, _), raw_scores, (low, high) in zip(self.scores, self.raw_scores, bounds, strict=True):
            normalized = guarded(plugin.NAME, plugin.scale, raw_scores[rows], low, high)
            weighted = normalized if weight == 1 else normalized * weight
            total = weighted if total is None else total + weighted
        return 0 if total is None else total


def score_all_rows(scores: list[ActiveScore], view: View, codes: Codes, custom: Container[str]) -> RawScores:
    """Run the score plugins on the whole pool. The arrays in the result may be the plugins' own."""
    if len(view.columns):
        raw_scores = [_score_rows(plugin, prepared, view, slice(None), codes, custom) for plugin, _, prepared in scores]
    else:
        raw_scores = [np.zeros(0, np.int64) for _ in scores]
    has_scaled_score = any(plugin.SCALED for plugin, _, _ in scores)
    return RawScores(scores, raw_scores, has_scaled_score)


def _score_rows(plugin: Score, prepared: Prepared, view: View, rows: Any, codes: Codes, custom: Container[str]) -> Any:
    """Return one plugin's raw scores for `rows`. A custom plugin sees only the feasible ones."""
    if plugin.NAME in custom:
        return call_on_feasible_rows(plugin.score, prepared, view, rows, codes)
    return guarded(plugin.NAME, plugin.score, prepared, view, rows)


def _bounds_of(raw_scores: Int64s, is_feasible: NDArray[np.bool_], *, are_all_feasible: bool) -> Bounds:
    """Return the smallest and the largest raw score of the feasible rows. At least one row must be feasible."""
    low = raw_scores.item(raw_scores.argmin())
    high = raw_scores.item(raw_scores.argmax())
    if are_all_feasible or low == high:
        return low, high
    feasible_scores = raw_scores[is_feasible]
    return int(feasible_scores.min()), int(feasible_scores.max())
