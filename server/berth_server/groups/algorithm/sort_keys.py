"""Turns the filters and scores of a class (a set of equal members) into a sort key for each row (candidate).

`batch_placer` compares the keys of many rows, and computes a key again only when its row gets a member. So a key must
depend on its own row alone. A key is a tuple of integers, and the smallest key is best. Its parts are:

1. The rank as a last resort, if some rows are avoided, such as the Runtime Pods on a cordoned Node.
2. The steering cost, if a waiting gang wants some rows.
3. The scores. Usually that is one integer, which is smaller for a higher total score.

If a filter rejects the row, the first part is INFEASIBLE. Each score that applies is treated in one of three ways:

- It is *summed* into the total if its final value depends on one row alone.
- It is *omitted* if it depends on other rows too, but the members do not change it. The caller then checks that it is
  equal on all rows that it compares.
- With any other score there are no keys, and the members are tried one by one.

The exception is a lone score that picks the best row itself (`argmax_alone`), as LeastLoaded does for Runs. It supplies
its own integers in place of the total.
"""

from collections.abc import Container, Iterator
from functools import cached_property
from typing import Final, NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import call_on_feasible_rows, guarded
from berth_server.framework.extension_points import Prepared, ScorePlugin
from berth_server.framework.fast_paths import ArgmaxScore, IncrementalScore, IntegerOrderScore
from berth_server.framework.score_overrides import total_last_resort_ranks
from berth_server.framework.steering import Steering
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

INFEASIBLE: Final = 2**63 - 1
"""The first sort key of a row that a filter rejects."""


class IncomparableError(Exception):
    """The rows have no integer sort keys that are independent of each other, so members must be tried one by one."""


class _SummedScore(NamedTuple):
    plugin: IncrementalScore
    weight: int
    prepared: Prepared


class _OmittedScore(NamedTuple):
    plugin: ScorePlugin
    prepared: Prepared


class _DividedScores(NamedTuple):
    """The scores of a cycle, by how the keys treat them."""

    summed: list[_SummedScore]
    omitted: list[_OmittedScore]
    is_complete: bool
    """False if a score can be neither summed nor omitted."""


class SortKeys:
    """Computes the keys for the next member of one class, by the usage that the cycle's view shows at each call."""

    def __init__(self, cycle: Cycle, steering: Steering | None, predictable_plugins: Container[str]) -> None:
        """`predictable_plugins` names the plugins that have said that members do not change their scores."""
        self._cycle = cycle
        self._last_resort_ranks = total_last_resort_ranks(cycle)
        self._steering = steering
        self._has_preferences = steering is not None and steering.has_preferences()
        self._predictable_plugins = predictable_plugins

    @cached_property
    def are_available(self) -> bool:
        """Whether the rows can be ordered by keys that each depend on one row alone."""
        if self._has_preferences:
            return False  # the cost of a row then depends on the top-scoring row
        argmax_alone = self._cycle.cycle_state.argmax_alone
        if argmax_alone is None:
            return self._scores.is_complete
        only_score, _prepared = argmax_alone
        return isinstance(only_score, IntegerOrderScore)  # whether it can supply integers

    @cached_property
    def _scores(self) -> _DividedScores:
        return _divide_scores(self._cycle, self._predictable_plugins)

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
        if self._last_resort_ranks is not None:
            keys = np.vstack((self._last_resort_ranks[rows], keys))
        np.putmask(keys[0], rejected != 0, INFEASIBLE)
        return keys

    def _keys_from_total_score(self, rows: Rows, rejected: NDArray[np.uint8]) -> Int64s:
        # A higher score gives a smaller key. Scores often tie, and adding the row breaks these ties, so that
        # BatchPlacer sorts fewer bids.
        pool_size = len(self._cycle.view.columns)
        keys: Int64s = rows - self._total_score(rows, rejected) * pool_size
        return keys[np.newaxis]

    def _keys_from_plugin(self, only_score: tuple[ArgmaxScore, Prepared], rows: Rows) -> Int64s:
        """Let the only score that applies supply the keys, as LeastLoaded does for Runs."""
        plugin, prepared = only_score
        # `are_available` has checked the type, and isinstance with a Protocol is slow.
        comparable = cast("IntegerOrderScore", plugin)
        parts = guarded(plugin.NAME, comparable.comparables, prepared, self._cycle.view, rows)
        if parts is None:
            raise IncomparableError
        return np.array(parts)

    def omitted_scores(self, rows: Rows) -> Iterator[Int64s]:
        """Yield the raw scores that the keys omit. They can be ignored if they are equal for all compared rows."""
        for score in self._scores.omitted:
            yield guarded(score.plugin.NAME, score.plugin.score, score.prepared, self._cycle.view, rows)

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
        view = self._cycle.view
        for score in self._scores.summed:
            plugin = score.plugin
            if plugin.NAME in self._cycle.profile.custom:
                values = call_on_feasible_rows(plugin.score, score.prepared, view, rows, rejected)
            else:
                raw = guarded(plugin.NAME, plugin.score, score.prepared, view, rows)
                values = guarded(plugin.NAME, plugin.scale, raw, 0, 0)  # an unscaled score ignores the bounds
            total += values * score.weight
        return total


def _divide_scores(cycle: Cycle, predictable_plugins: Container[str]) -> _DividedScores:
    """Decide for each score whether the keys sum it or omit it."""
    summed = []
    omitted = []
    applying_count = 0
    # `row_local` is the plugin again if its raw value depends on one row alone, and otherwise None.
    for row_local, (plugin, weight, prepared) in zip(cycle.profile.incremental, cycle.cycle_state.scores, strict=True):
        if plugin.NAME in predictable_plugins:
            omitted.append(_OmittedScore(plugin, prepared))
        if prepared is None:
            continue  # the score does not apply to these members
        applying_count += 1
        if row_local and not row_local.SCALED:
            summed.append(_SummedScore(row_local, weight, prepared))
        elif row_local and row_local.FIXED:  # it is scaled by the other rows, but does not depend on usage
            omitted.append(_OmittedScore(plugin, prepared))
    return _DividedScores(summed, omitted, is_complete=len(summed) + len(omitted) == applying_count)
