"""Keeps the unnormalized scores of all rows, so that the class cache can normalize them again without scoring again.

A *key* is a row's unnormalized score from one plugin. The *bounds* of a score are its smallest and largest key among
the feasible rows. A *scaled* score is normalized by its bounds, so its value on one row depends on which other rows are
feasible. The keys of any other score are already final.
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
"""The smallest and the largest key."""
_NO_BOUNDS: Final = (0, 0)
"""The placeholder for a score that is not scaled, or that has no bounds because no row is feasible."""


class ScoreKeys(Mutable):
    """Some score plugins with their keys. `scores`, `keys` and every list of bounds have the same order."""

    scores: list[ActiveScore]
    keys: list[Int64s]
    """For each score, the key of every row."""
    has_scaled_score: bool

    def update(self, view: View, rows: Rows | slice, codes: Codes, custom: Container[str]) -> None:
        """Score `rows` again. `codes` has their filter results, and `custom` the names of the custom plugins."""
        for (plugin, _, prepared), keys in zip(self.scores, self.keys, strict=True):
            keys[rows] = _score_rows(plugin, prepared, view, rows, codes, custom)

    def find_bounds(self, is_feasible: NDArray[np.bool_], feasible_count: int) -> list[Bounds]:
        """Return the bounds of each score."""
        are_all_feasible = feasible_count == len(is_feasible)
        bounds: list[Bounds] = []
        for (plugin, _, _), keys in zip(self.scores, self.keys, strict=True):
            if plugin.SCALED and feasible_count > 0:
                bounds.append(_bounds_of(keys, is_feasible, are_all_feasible=are_all_feasible))
            else:
                bounds.append(_NO_BOUNDS)
        return bounds

    def may_move_bounds(self, bounds: Sequence[Bounds], row: int, *, is_now_feasible: bool) -> bool:
        """Whether any of the bounds may change because `row` has become feasible, or has ceased to be.

        If no row is feasible, `bounds` are still those of the last feasible row. A row that becomes feasible with the
        same key then moves no bound.
        """
        for (plugin, _, _), keys, (low, high) in zip(self.scores, self.keys, bounds, strict=True):
            if not plugin.SCALED:
                continue
            key = keys.item(row)
            if is_now_feasible:
                bounds_stay = low <= key <= high
            else:
                # The row may have been the only one with an extreme key, unless all keys are equal.
                are_all_keys_equal = low == high
                bounds_stay = are_all_keys_equal or low < key < high
            if not bounds_stay:
                return True
        return False

    def weighted_sum(self, bounds: Sequence[Bounds], rows: Rows | slice) -> Any:
        """Normalize the keys of `rows`, and return each row's weighted sum. Without scores, return the number 0."""
        total = None
        for (plugin, weight, _), keys, (low, high) in zip(self.scores, self.keys, bounds, strict=True):
            normalized = guarded(plugin.NAME, plugin.scale, keys[rows], low, high)
            weighted = normalized if weight == 1 else normalized * weight
            total = weighted if total is None else total + weighted
        return 0 if total is None else total


def score_all_rows(scores: list[ActiveScore], view: View, codes: Codes, custom: Container[str]) -> ScoreKeys:
    """Run the score plugins on the whole pool. The arrays in the result may be the plugins' own."""
    if len(view.columns):
        keys = [_score_rows(plugin, prepared, view, slice(None), codes, custom) for plugin, _, prepared in scores]
    else:
        keys = [np.zeros(0, np.int64) for _ in scores]
    has_scaled_score = any(plugin.SCALED for plugin, _, _ in scores)
    return ScoreKeys(scores, keys, has_scaled_score)


def _score_rows(plugin: Score, prepared: Prepared, view: View, rows: Any, codes: Codes, custom: Container[str]) -> Any:
    """Return one plugin's keys for `rows`. A custom plugin sees only the feasible ones."""
    if plugin.NAME in custom:
        return call_on_feasible_rows(plugin.score, prepared, view, rows, codes)
    return guarded(plugin.NAME, plugin.score, prepared, view, rows)


def _bounds_of(keys: Int64s, is_feasible: NDArray[np.bool_], *, are_all_feasible: bool) -> Bounds:
    """Return the smallest and the largest key of the feasible rows. At least one row must be feasible."""
    low = keys.item(keys.argmin())
    high = keys.item(keys.argmax())
    if are_all_feasible or low == high:
        return low, high
    feasible_keys = keys[is_feasible]
    return int(feasible_keys.min()), int(feasible_keys.max())
