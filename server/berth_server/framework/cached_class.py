"""The cached filter and score results of one class of equivalent items, and how they are kept up to date.

The scores have one of two forms:

- For Pods, the class keeps the totals: the sum of the scores of each row.
- For Runs, an `ArgmaxScore` compares loads as exact fractions, which no sum of integer scores can represent. It finds
  its best row from the arrays that its method `measure` returns, and the class keeps these.

`compute_class` evaluates all rows once. From then on the pool logs each row whose usage changes, and `update_rows`
evaluates those rows again, with the same expressions. A change of a capacity, a label or a taint is not in that log,
and makes the class invalid.
"""

from collections.abc import Container, Hashable, Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.by_row import FEW, RowChain, row_argmax_score, row_chain
from berth_server.framework.contracts import Codes, Plugin, Prepared
from berth_server.framework.cycle import ALL, Cycle
from berth_server.framework.cycle_state import (
    ActiveFilter,
    CycleState,
    call_on_feasible_rows,
    guarded,
    verdicts_to_codes,
)
from berth_server.framework.fast_paths import ArgmaxScore, RowArgmaxScore
from berth_server.framework.profile import Profile
from berth_server.framework.scored import CachedTotals, filter_and_score_all_rows
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.pool import Columns, Pool
from berth_server.state.view import Rows, View

_Measures = list[NDArray[Any]]


class _SingleRowPlugins(NamedTuple):
    """The plugins of a class with an ArgmaxScore, in the form that evaluates one row without numpy."""

    filters: RowChain
    score: RowArgmaxScore
    prepared: Prepared
    """The score's PreFilter result."""


class CachedClass(Mutable):
    """The results of one class on one layout of a pool. Either `totals` is set, or `argmax_score` and `measures`."""

    # Which items the results are for.
    key: list[Hashable]
    """The class key of each plugin that applies to the class."""
    cycle_state: CycleState
    """The PreFilter results. They are valid for every item of the class on this layout."""
    custom_plugins: Container[str]

    # Which state of the pool the results are for.
    pool: Pool
    columns: Columns
    capacity_generation: int
    facet_generation: int
    """The pool's counters of changes to capacities, and to labels and taints, when the class was computed."""
    position: int
    """The position in the pool's log of changed rows, up to which the results are current."""

    # The results.
    codes: Codes
    """The code of each row."""
    counts: list[int]
    """The number of rows with each code."""
    totals: CachedTotals | None
    argmax_score: tuple[ArgmaxScore, Prepared] | None
    measures: _Measures
    single_row_plugins: _SingleRowPlugins | None
    """Set if the filters and the ArgmaxScore can all evaluate single rows."""

    def is_valid_for(self, cycle: Cycle) -> bool:
        """Whether the cycle's item is of this class, and the results can still be brought up to date."""
        view = cycle.view
        item = cycle.item
        # The pool's log has only changes of usage. The results also rest on capacities, labels and taints.
        if self.capacity_generation != view.pool.capacity_generation:
            return False
        if self.facet_generation != view.pool.facet_generation:
            return False
        if self.key != _class_keys(self.cycle_state.active, item):
            return False
        # The key leaves out the plugins that were skipped for the first item, but they may apply to this one.
        return all(guarded(plugin.NAME, plugin.prepare, item, view) is None for plugin in self.cycle_state.skipped)

    def update_rows(self, changed: list[int], view: View) -> None:
        """Re-evaluate the `changed` rows, by the cheapest way that the plugins support."""
        # The log can name a row many times, but it must move between the counts only once.
        rows = sorted(set(changed)) if len(changed) > 1 else changed
        if self.single_row_plugins is not None and len(rows) <= FEW:
            for row in rows:
                self._update_single_row(self.single_row_plugins, row, view)
        elif self.totals is not None:
            self._update_totals(self.totals, rows, view)
        else:
            self._update_measures(rows, view)
        self.position = view.pool.position()

    def _update_single_row(self, plugins: _SingleRowPlugins, row: int, view: View) -> None:
        old_code = self.codes.item(row)
        new_code = plugins.filters.first_rejection(view, row)
        self.codes[row] = new_code
        self.counts[old_code] -= 1
        self.counts[new_code] += 1

        values = guarded(plugins.score.NAME, plugins.score.measure_row, plugins.prepared, view, row, new_code)
        for measure, value in zip(self.measures, values, strict=True):
            measure[row] = value

    def _update_totals(self, totals: CachedTotals, rows: list[int], view: View) -> None:
        selection = _as_array_index(rows)
        old_codes = self.codes[selection].tolist()
        totals.patch(view, rows, self.codes)  # this also updates the codes
        self._update_counts(old_codes, self.codes[selection].tolist())

    def _update_measures(self, rows: list[int], view: View) -> None:
        assert self.argmax_score is not None
        selection = _as_array_index(rows)
        new_codes = _filter_rows(view, self.cycle_state.filters, self.custom_plugins, selection, len(rows))
        self._update_counts(self.codes[selection].tolist(), new_codes.tolist())
        self.codes[selection] = new_codes

        new_measures = _measure_rows(view, self.argmax_score, selection, new_codes)
        for measure, new_values in zip(self.measures, new_measures, strict=True):
            measure[selection] = new_values

    def _update_counts(self, old_codes: Sequence[int], new_codes: Sequence[int]) -> None:
        for old_code, new_code in zip(old_codes, new_codes, strict=True):
            self.counts[old_code] -= 1
            self.counts[new_code] += 1


def compute_class(cycle: Cycle, cycle_state: CycleState, fixed_codes: Codes) -> CachedClass | None:
    """Filter and score all rows for a new class. Return None if a plugin's results cannot be cached.

    `fixed_codes` are the results of the filters that read only labels and status.
    """
    profile = cycle.profile
    view = cycle.view
    argmax_score = cycle_state.argmax_score
    totals: CachedTotals | None = None
    measures: _Measures = []
    single_row_plugins = None
    if argmax_score is not None and cycle_state.is_cacheable(profile):
        codes = _filter_rows(view, cycle_state.filters, profile.custom, ALL, len(view.columns))
        measures = _measure_rows(view, argmax_score, ALL, codes)
        single_row_plugins = _find_single_row_plugins(profile, cycle_state.filters, argmax_score)
    else:
        totals_and_codes = filter_and_score_all_rows(profile, cycle_state, view, fixed_codes)
        if totals_and_codes is None:
            return None
        totals, codes = totals_and_codes

    return CachedClass(
        key=_class_keys(cycle_state.active, cycle.item),
        cycle_state=cycle_state,
        custom_plugins=profile.custom,
        pool=view.pool,
        columns=view.columns,
        capacity_generation=view.pool.capacity_generation,
        facet_generation=view.pool.facet_generation,
        position=view.pool.position(),
        codes=codes,
        counts=np.bincount(codes, minlength=len(profile.reasons) + 1).tolist(),
        totals=totals,
        argmax_score=argmax_score,
        measures=measures,
        single_row_plugins=single_row_plugins,
    )


def _find_single_row_plugins(
    profile: Profile, filters: Sequence[ActiveFilter], argmax_score: tuple[ArgmaxScore, Prepared]
) -> _SingleRowPlugins | None:
    row_filters = row_chain(profile, filters)
    row_score = row_argmax_score(profile, argmax_score)
    if row_filters is None or row_score is None:
        return None
    score, prepared = row_score
    return _SingleRowPlugins(row_filters, score, prepared)


def _class_keys(active: Sequence[Plugin], item: Item) -> list[Hashable]:
    """Return the item's class key for each plugin that applies to it."""
    return [guarded(plugin.NAME, plugin.class_key, item) for plugin in active]


def _as_array_index(rows: list[int]) -> Rows | slice:
    """Indexing with a slice takes a tenth of the time of an index array, and usually only one row has changed."""
    if len(rows) == 1:
        return slice(rows[0], rows[0] + 1)
    return np.array(rows, np.intp)


def _filter_rows(
    view: View, filters: Sequence[ActiveFilter], custom: Container[str], rows: Rows | slice, count: int
) -> Codes:
    """Run every filter on all `count` rows. Return the code of each row's first rejection, or 0 if it is feasible."""
    codes: Codes | None = None
    for plugin, offset, prepared in filters:
        # Running a built-in filter on all rows is cheaper than selecting the feasible ones. Custom plugins are
        # promised only feasible rows.
        if codes is not None and plugin.NAME in custom:
            verdicts = call_on_feasible_rows(plugin.filter, prepared, view, rows, codes)
        else:
            verdicts = guarded(plugin.NAME, plugin.filter, prepared, view, rows)
        if offset:  # each filter numbers its reasons from 1, and the profile numbers them all in one sequence
            verdicts = verdicts_to_codes(verdicts, offset)
        codes = verdicts if codes is None else np.where(codes, codes, verdicts)  # an earlier rejection stays
    return np.zeros(count, np.uint8) if codes is None else codes


def _measure_rows(
    view: View, argmax_score: tuple[ArgmaxScore, Prepared], rows: Rows | slice, codes: Codes
) -> _Measures:
    plugin, prepared = argmax_score
    is_feasible = codes == 0
    return list(guarded(plugin.NAME, plugin.measure, prepared, view, rows, is_feasible))
