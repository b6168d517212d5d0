"""The cached total scores of one class (items with equal scheduling inputs), and their update when rows change.

`framework.classes` builds a `Scored` once, and calls `patch` with the changed rows before each later decision. A row is
one candidate, a *code* is a row's filter result (0 means feasible), and a *key* is a row's unnormalized score from one
plugin. This module also uses these terms:

- *Moving* filters and scores depend on resource usage, as NodeResourcesFit does. They are recomputed for the rows that
  changed.
- *Fixed* filters and scores depend only on labels and status, as NodeAffinity does. They are computed once.
- The *bounds* of a score are its smallest and largest key among the feasible rows. A *scaled* score is normalized by
  its bounds. If the only Node with the largest key becomes full, every other Node's score changes. So all rows are
  rescaled when a bound may have changed, and only then.

Full and incremental updates use the same expressions.
"""

from collections.abc import Container, Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.by_row import FEW, RowChain, RowScores, row_chain, row_scores
from berth_server.framework.contracts import Codes, Prepared, Score
from berth_server.framework.cycle_state import ActiveFilter, CycleState, guarded, on_feasible, shifted
from berth_server.framework.fast_paths import IncrementalScore
from berth_server.framework.profile import Profile
from berth_server.objects.frozen import Mutable
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_INFEASIBLE: Final = -1
"""Scores and weights are never negative, so `argmax` skips infeasible rows without a mask."""
_ALL: Final = slice(None)
_ONE: Final = np.uint8(1)
_MOST_SLICES: Final = 4
"""Up to this many changed rows, it is faster to update each row through a slice than all through an index array."""

ActiveScore = tuple[IncrementalScore, int, Prepared]
"""A score plugin that applies to the class, its weight, and its prepared value."""
Bounds = tuple[int, int]
"""The smallest and the largest key."""


class Scored(Mutable):
    """The filter results and total scores of a class."""

    moving_filters: list[ActiveFilter]
    fixed: list[ActiveScore]
    """The fixed scores. `fixed_keys` has the key of every row for each of them."""
    moving: list[ActiveScore]
    """The moving scores. `moving_keys` has the key of every row for each of them."""
    fixed_codes: Codes
    """The codes of the fixed filters alone. A patch starts from them, so that a row can become feasible again."""
    fixed_keys: list[Int64s]
    moving_keys: list[Int64s]
    bounds: list[Bounds]
    """The smallest and largest key of each fixed score, then of each moving score."""
    base: Int64s
    """The weighted sum of the fixed scores."""
    base_bounds: list[Bounds] | None
    """The bounds with which `base` was scaled."""
    total: Int64s
    """int64[N]: the total score of each row, or -1 if the row is infeasible."""
    is_scaled: bool
    """True if any score is scaled by its bounds."""
    moves_bounds: bool
    """True if a moving score is scaled by its bounds."""
    by_row: tuple[RowChain, RowScores] | None
    """The moving filters and scores, if all of them can evaluate single rows."""
    custom: Container[str]
    """The names of the custom plugins. They are all moving, and see only feasible rows."""

    def best(self) -> int:
        """Return the row with the highest total, or -1 if no row is feasible. Ties are broken by candidate name."""
        if not len(self.total):
            return -1
        row = int(self.total.argmax())
        return row if self.total[row] >= 0 else -1

    def within(self, codes: Codes) -> Int64s:
        """Return the totals for the feasible rows of `codes`, which reject more rows than the class's filters do."""
        # Scores are normalized over the feasible rows, so fewer rows can change the order of those that remain. That
        # cannot happen if each scaled score has the same key on all rows.
        if all(low == high for low, high in self.bounds):
            return self.total
        narrowed = replace(self)  # a shallow copy is enough, because `scale` replaces arrays and writes into none
        narrowed.scale(codes)
        return narrowed.total

    def patch(self, view: View, changed: Sequence[int], codes: Codes) -> None:
        """Re-evaluate the changed rows, and update `codes` in place."""
        if self.by_row is not None and len(changed) <= FEW:
            # A list, not a generator: `any` must not stop before every row is updated.
            needs_rescaling = [self._patch_row(*self.by_row, view, row, codes) for row in changed]
            if any(needs_rescaling):
                self.scale(codes)
            return
        parts: list[Rows | slice] = [slice(row, row + 1) for row in changed]
        if len(changed) > _MOST_SLICES:
            parts = [np.array(changed, np.intp)]
        must_rescale = False
        for rows in parts:
            was_feasible = codes[rows] == 0
            merged = merge_codes(self.moving_filters, view, rows, self.fixed_codes[rows], self.custom)
            codes[rows] = merged
            for (plugin, _, prepared), keys in zip(self.moving, self.moving_keys, strict=True):
                keys[rows] = _keys_of_rows(plugin, prepared, view, rows, merged, self.custom)
            feasible = merged == 0
            # One row can move a bound, and with it the normalized score of every other row. That takes a new key, or a
            # row that joins or leaves the feasible ones. Otherwise only this row's total changes.
            if self.is_scaled and (self.moves_bounds or (was_feasible != feasible).any()):
                must_rescale = True
            else:
                self.total[rows] = np.where(feasible, self.base[rows] + self._moving_sum(rows), _INFEASIBLE)
        if must_rescale:
            self.scale(codes)

    def _patch_row(self, chain: RowChain, scores: RowScores, view: View, row: int, codes: Codes) -> bool:
        """Re-evaluate one row, and return whether all rows must be rescaled."""
        before = codes.item(row)
        code = chain.first_rejection(view, row, code=self.fixed_codes.item(row))
        codes[row] = code
        sum_of_moving = 0
        for (score, weight, prepared), keys in zip(scores, self.moving_keys, strict=True):
            if code and score.NAME in self.custom:
                continue  # a custom plugin sees only feasible rows
            key = guarded(score.NAME, score.score_row, prepared, view, row)
            keys[row] = key
            sum_of_moving += key * weight
        has_feasibility_changed = (before == 0) != (code == 0)
        if self.is_scaled and has_feasibility_changed and self._bounds_may_move(row, codes):
            return True
        self.total[row] = _INFEASIBLE if code else self.base.item(row) + sum_of_moving
        return False

    def _bounds_may_move(self, row: int, codes: Codes) -> bool:
        """Whether the bounds of a fixed score may change now that `row` has become feasible or infeasible.

        If no row is feasible, the bounds are still those of the last feasible row. A row that becomes feasible with the
        same key then needs no rescaling.
        """
        is_now_feasible = codes.item(row) == 0
        # `bounds` goes on with the moving scores, which `zip` leaves out.
        for (plugin, _, _), keys, (low, high) in zip(self.fixed, self.fixed_keys, self.bounds, strict=False):
            key = keys.item(row)
            # A row that becomes infeasible may have been the only one with an extreme key, unless all keys are equal.
            bounds_stay = (low <= key <= high) if is_now_feasible else (low == high or low < key < high)
            if plugin.SCALED and not bounds_stay:
                return True
        return False

    def scale(self, codes: Codes) -> None:
        """Recompute the bounds over the feasible rows, then all totals."""
        feasible = codes == 0
        count = int(np.count_nonzero(feasible))
        everywhere = count == len(codes)
        anywhere = count > 0
        # (0, 0) is a placeholder for a score that needs no bounds, or has none because no row is feasible.
        self.bounds = [
            _bounds_of(keys, feasible, everywhere=everywhere) if plugin.SCALED and anywhere else (0, 0)
            for (plugin, _, _), keys in zip(
                (*self.fixed, *self.moving), (*self.fixed_keys, *self.moving_keys), strict=True
            )
        ]
        bounds = self.bounds[: len(self.fixed)]
        if self.base_bounds != bounds:  # fixed keys never change, so their sum is stale only if their bounds have moved
            self.base = _weighted_sum(self.fixed, self.fixed_keys, bounds, len(codes))
            self.base_bounds = bounds
        total = self.base + self._moving_sum(_ALL)
        self.total = total if everywhere else np.where(feasible, total, _INFEASIBLE)

    def _moving_sum(self, rows: Rows | slice) -> Any:
        """Return the weighted sum of the moving scores for each of `rows`, or 0 if there are no such scores."""
        bounds = self.bounds[len(self.fixed) :]
        result: Any = None
        for (plugin, weight, _), keys, (low, high) in zip(self.moving, self.moving_keys, bounds, strict=True):
            scores = guarded(plugin.NAME, plugin.scale, keys[rows], low, high)
            weighted = scores if weight == 1 else scores * weight
            result = weighted if result is None else result + weighted
        return 0 if result is None else result


def fixed_filter_codes(profile: Profile, cycle_state: CycleState, view: View) -> Codes:
    """Return each row's first rejection by a fixed filter, or 0."""
    fixed = [
        (plugin, offset, prepared) for plugin, offset, prepared in cycle_state.filters if plugin.NAME in profile.fixed
    ]
    return merge_codes(fixed, view, _ALL, np.zeros(len(view.columns), np.uint8), custom=())


def scored(profile: Profile, cycle_state: CycleState, view: View, fixed_codes: Codes) -> tuple[Scored, Codes] | None:
    """Filter and score all rows, and return the totals and the codes. `fixed_codes` comes from `fixed_filter_codes`.

    Return None if the results cannot be cached, because a plugin's result for one row depends on other rows.
    """
    scores: list[ActiveScore] = []
    if not cycle_state.is_cacheable(profile):
        return None
    for plugin, (_, weight, prepared) in zip(profile.incremental, cycle_state.scores, strict=True):
        if prepared is None:
            continue  # the score does not apply to the class
        if plugin is None:
            return None  # the score cannot be updated row by row
        scores.append((plugin, weight, prepared))
    active = cycle_state.filters
    moving_filters = [
        (plugin, offset, prepared) for plugin, offset, prepared in active if plugin.NAME not in profile.fixed
    ]
    fixed = [(score, weight, prepared) for score, weight, prepared in scores if score.FIXED]
    moving = [(score, weight, prepared) for score, weight, prepared in scores if not score.FIXED]
    filters_by_row = row_chain(profile, moving_filters)
    scores_by_row = row_scores(profile, moving)
    # Patches write into the codes and the moving keys. Without copies, those could be `fixed_codes` or a plugin's own.
    codes = merge_codes(moving_filters, view, _ALL, fixed_codes, profile.custom).copy()
    is_scaled = any(plugin.SCALED for plugin, _, _ in scores)
    moves_bounds = any(plugin.SCALED for plugin, _, _ in moving)
    result = Scored(
        moving_filters=moving_filters,
        fixed=fixed,
        moving=moving,
        fixed_codes=fixed_codes,
        fixed_keys=_keys_of_all_rows(fixed, view, codes, custom=()),
        moving_keys=[keys.copy() for keys in _keys_of_all_rows(moving, view, codes, profile.custom)],
        bounds=[],
        base=np.zeros(len(codes), np.int64),
        base_bounds=None,
        total=np.zeros(len(codes), np.int64),
        is_scaled=is_scaled,
        moves_bounds=moves_bounds,
        by_row=None if filters_by_row is None or scores_by_row is None else (filters_by_row, scores_by_row),
        custom=profile.custom,
    )
    result.scale(codes)
    return result, codes


def _keys_of_all_rows(scores: Sequence[ActiveScore], view: View, codes: Codes, custom: Container[str]) -> list[Int64s]:
    if not len(view.columns):
        return [np.zeros(0, np.int64) for _ in scores]
    return [_keys_of_rows(plugin, prepared, view, _ALL, codes, custom) for plugin, _, prepared in scores]


def _keys_of_rows(
    plugin: Score, prepared: Prepared, view: View, rows: Any, codes: Codes, custom: Container[str]
) -> Any:
    if plugin.NAME in custom:
        return on_feasible(plugin.score, prepared, view, rows, codes)
    return guarded(plugin.NAME, plugin.score, prepared, view, rows)


def merge_codes(
    filters: Sequence[ActiveFilter], view: View, rows: Rows | slice, codes: Codes, custom: Container[str]
) -> Codes:
    """Run the filters on `rows`, and return `codes` with their rejections added. `codes` itself is not changed.

    Each row keeps its first rejection, which is the smallest nonzero code. `custom` has the names of the custom
    plugins.
    """
    for plugin, offset, prepared in filters:
        verdict: Codes = (
            on_feasible(plugin.filter, prepared, view, rows, codes)
            if plugin.NAME in custom
            else guarded(plugin.NAME, plugin.filter, prepared, view, rows)
        )
        if not np.count_nonzero(verdict):
            continue
        new_codes = shifted(verdict, offset) if offset else verdict
        if not np.count_nonzero(codes):
            codes = new_codes
            continue
        # Subtracting 1 wraps 0 (feasible) to 255, so the minimum is the first rejection.
        codes = np.minimum(codes - _ONE, new_codes - _ONE) + _ONE
    return codes


def _bounds_of(keys: Int64s, feasible: NDArray[np.bool_], *, everywhere: bool) -> Bounds:
    """Return the smallest and the largest key of the feasible rows. At least one row must be feasible."""
    low = keys.item(keys.argmin())
    high = keys.item(keys.argmax())
    if everywhere or low == high:
        return low, high
    kept = keys[feasible]
    return int(kept.min()), int(kept.max())


def _weighted_sum(scores: Sequence[ActiveScore], keys: Sequence[Int64s], bounds: Sequence[Bounds], size: int) -> Int64s:
    total: Int64s | None = None
    for (plugin, weight, _), own_keys, (low, high) in zip(scores, keys, bounds, strict=True):
        weighted = guarded(plugin.NAME, plugin.scale, own_keys, low, high) * weight
        total = weighted if total is None else total + weighted
    return np.zeros(size, np.int64) if total is None else total
