"""Turns the filters and scores of a shape (a set of equal members) into a sort key for each row (candidate).

`batch_placer` compares the keys of many rows, and computes a key again only when its row gets a member. So a key must
depend on its own row alone. A key is a tuple of integers, and the smallest key is best. Its parts are:

1. The steering cost, if a waiting gang wants some rows.
2. The scores. Usually that is one integer, which is smaller for a higher total score. But a score that picks the best
   row itself, as LeastLoaded does for Runs, supplies its own integers if it is the only score (`argmax_alone`).

If a filter rejects the row, the first part is INFEASIBLE.

A score that is scaled by the scores of the other rows has no place in such a key. If members do not change that score,
the keys omit it, and the caller checks that it is equal on all rows that it compares. Otherwise there are no keys.
"""

from collections.abc import Container, Iterator
from functools import cached_property
from typing import Final, cast

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import Prepared, Score
from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import call_on_feasible_rows, guarded
from berth_server.framework.fast_paths import ArgmaxScore, Comparable, IncrementalScore
from berth_server.framework.steering import Steering
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

INFEASIBLE: Final = 2**63 - 1
"""The first sort key of a row that a filter rejects."""


class IncomparableError(Exception):
    """The rows have no integer sort keys that are independent of each other, so members must be tried one by one."""


class SortKeys:
    """Computes the keys for the next member of one shape, by the usage that the cycle's view shows at each call."""

    def __init__(self, cycle: Cycle, steering: Steering | None, predictable_plugins: Container[str]) -> None:
        """`predictable_plugins` names the plugins that have said that members do not change their scores."""
        self._cycle = cycle
        self._steering = steering
        self._predictable_plugins = predictable_plugins

    @cached_property
    def _row_local_scores(self) -> list[tuple[IncrementalScore, int, Prepared]]:
        """The scores that apply and whose raw value depends on one row alone, with weights and prepared values."""
        incremental_plugins = self._cycle.profile.incremental  # has None in place of any other score
        scores = []
        for plugin, (_, weight, prepared) in zip(incremental_plugins, self._cycle.cycle_state.scores, strict=True):
            if plugin and prepared is not None:
                scores.append((plugin, weight, prepared))
        return scores

    @cached_property
    def _predictable_scores(self) -> list[tuple[Score, Prepared]]:
        """The scores that read other rows, but that these members do not change, with their prepared values."""
        scores = self._cycle.cycle_state.scores
        return [(plugin, prepared) for plugin, _, prepared in scores if plugin.NAME in self._predictable_plugins]

    @cached_property
    def are_available(self) -> bool:
        """Whether the rows can be ordered by keys that each depend on one row alone."""
        argmax_alone = self._cycle.cycle_state.argmax_alone
        if argmax_alone is None:
            return self._is_each_score_summed_or_omitted()
        only_score, _prepared = argmax_alone
        return isinstance(only_score, Comparable)  # whether it can supply integers

    def _is_each_score_summed_or_omitted(self) -> bool:
        """Whether `_total_score` and `omitted_scores` together deal correctly with all scores that apply."""
        applying = sum(1 for _, _, prepared in self._cycle.cycle_state.scores if prepared is not None)
        summed = 0
        omitted = len(self._predictable_scores)
        for plugin, _, _ in self._row_local_scores:
            if not plugin.SCALED:
                summed += 1
            elif plugin.FIXED:  # it does not depend on usage, so members do not change it
                omitted += 1
        return summed + omitted == applying

    def of_rows(self, rows: Rows) -> Int64s:
        """Return a sort key for each of `rows`, as the columns of a 2-D array. Keys compare like tuples.

        The row with the smallest key is best. Of equal rows the first wins, and rows are ordered by candidate name.

        The keys omit scores that are scaled relative to other rows (see `omitted_scores`). Raises IncomparableError and
        PluginError.
        """
        if not self.are_available:
            raise IncomparableError
        rejected = self._run_filters(rows)
        only_score = self._cycle.cycle_state.argmax_alone
        if only_score is None:
            keys = self._keys_from_total_score(rows, rejected)
        else:
            keys = self._keys_from_plugin(only_score, rows)

        if self._steering is not None:
            keys = np.vstack((self._steering.costs()[rows], keys))  # the cost decides before the scores do
        np.putmask(keys[0], rejected != 0, INFEASIBLE)
        return keys

    def _keys_from_total_score(self, rows: Rows, rejected: NDArray[np.uint8]) -> Int64s:
        # A higher score gives a smaller key. Scores often tie, and adding the row breaks these ties, so that
        # BatchPlacer sorts fewer offers.
        pool_size = len(self._cycle.view.columns)
        keys: Int64s = rows - self._total_score(rows, rejected) * pool_size
        return keys[np.newaxis]

    def _keys_from_plugin(self, only_score: tuple[ArgmaxScore, Prepared], rows: Rows) -> Int64s:
        """Let the only score that applies supply the keys, as LeastLoaded does for Runs."""
        plugin, prepared = only_score
        # `are_available` has checked the type, and isinstance with a Protocol is slow.
        comparable = cast("Comparable", plugin)
        parts = guarded(plugin.NAME, comparable.comparables, prepared, self._cycle.view, rows)
        if parts is None:
            raise IncomparableError
        return np.array(parts)

    def omitted_scores(self, rows: Rows) -> Iterator[Int64s]:
        """Yield the raw scores that the keys omit. They can be ignored if they are equal for all compared rows."""
        for plugin, _, prepared in self._row_local_scores:
            if plugin.SCALED:
                yield guarded(plugin.NAME, plugin.score, prepared, self._cycle.view, rows)
        for score, prepared in self._predictable_scores:
            yield guarded(score.NAME, score.score, prepared, self._cycle.view, rows)

    def _run_filters(self, rows: Rows) -> NDArray[np.uint8]:
        """Return a nonzero value for each of `rows` that a filter rejects. The values do not say which filter."""
        view = self._cycle.view
        custom = self._cycle.profile.custom
        rejected = np.zeros(len(rows), np.uint8)
        for plugin, _, prepared in self._cycle.cycle_state.filters:
            if plugin.NAME in custom:  # a user's plugin may see only the rows that are still feasible
                rejected |= call_on_feasible_rows(plugin.filter, prepared, view, rows, rejected)
            else:
                rejected |= guarded(plugin.NAME, plugin.filter, prepared, view, rows)
        return rejected

    def _total_score(self, rows: Rows, rejected: NDArray[np.uint8]) -> Int64s:
        """Return the weighted sum of the scores of each row, without the scores that `omitted_scores` yields."""
        total = np.zeros(len(rows), np.int64)
        for plugin, weight, prepared in self._row_local_scores:
            if plugin.NAME in self._cycle.profile.custom:
                total += call_on_feasible_rows(plugin.score, prepared, self._cycle.view, rows, rejected) * weight
            elif not plugin.SCALED:
                raw = guarded(plugin.NAME, plugin.score, prepared, self._cycle.view, rows)
                total += guarded(plugin.NAME, plugin.scale, raw, 0, 0) * weight  # an unscaled score ignores the bounds
        return total
