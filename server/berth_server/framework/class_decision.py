"""Picks the best row for an item from the cached results of its class, without filtering and scoring all rows again.

A *volatile* plugin, such as inter-pod affinity, cannot be cached, because its result on one row depends on other rows.
It runs for each item, on top of the cached results.

A *code* is a row's filter result: 0 if the row is feasible, or else the number of the reason for its first rejection.
"""

from collections.abc import Container, Mapping, Sequence
from typing import Final

import numpy as np

from berth_server.framework.cached_class import CachedClass
from berth_server.framework.contracts import FEASIBLE, NO_ROW, Codes, Prepared
from berth_server.framework.cycle import ALL, Cycle
from berth_server.framework.cycle_state import (
    assemble,
    guarded,
)
from berth_server.framework.scored import Scored, merge_codes
from berth_server.framework.steering import best_of_totals
from berth_server.state.pool import Int64s

_TOTAL_OF_REJECTED_ROW: Final = -1

RowAndCounts = tuple[int, Sequence[int]]
"""The best row, or NO_ROW if none is feasible, and the number of rows with each code."""


def decide_from_class(
    cycle: Cycle, cached: CachedClass, volatile: Mapping[str, Prepared], *, has_volatile: bool
) -> RowAndCounts:
    """Pick a row from a class that is up to date.

    `volatile` has the prepared values of the volatile plugins, and `has_volatile` says whether any applies to the item.
    """
    if cached.cycle_state.beside is not None:
        # The class has the measures of its ArgmaxScore, such as LeastLoaded for Runs, but other scores apply beside it.
        # Those may depend on where other items are, so the cycle prepares them afresh.
        return cycle.best(cached.codes, cached.measures), cached.counts
    if cached.totals is not None and has_volatile:
        cycle.cycle_state = assemble(cycle.profile, {**cached.cycle_state.prepared, **volatile})
        return _decide_with_volatile_plugins(cycle, cached, cached.totals, volatile)

    # The caller goes on to Reserve and to explain rejections. With the class's values it need not prepare again.
    cycle.cycle_state = cached.cycle_state
    if cached.totals is None:
        return _best_row_by_measures(cycle, cached), cached.counts
    best_row = cached.totals.best()
    if cycle.view.steers:  # a waiting gang wants some rows
        best_row = _apply_steering(cycle, best_row, cached.totals.total)
    return best_row, cached.counts


def _best_row_by_measures(cycle: Cycle, cached: CachedClass) -> int:
    """Let the class's only score, such as LeastLoaded for Runs, pick the row from the arrays that it has measured."""
    assert cached.argmax_score is not None
    plugin, prepared = cached.argmax_score
    best_row: int = guarded(plugin.NAME, plugin.leader, prepared, cycle.view, cached.measures)
    return best_row


def _decide_with_volatile_plugins(
    cycle: Cycle, cached: CachedClass, cached_totals: Scored, volatile: Container[str]
) -> RowAndCounts:
    all_filters = cycle.cycle_state.filters
    volatile_filters = [
        (plugin, offset, prepared) for plugin, offset, prepared in all_filters if plugin.NAME in volatile
    ]
    codes = merge_codes(volatile_filters, cycle.view, ALL, cached.codes, cached.custom_plugins)
    has_new_rejections = codes is not cached.codes  # `merge_codes` returns its argument if it rejects nothing more
    counts = np.bincount(codes).tolist() if has_new_rejections else cached.counts
    if counts[FEASIBLE] == 0:
        return NO_ROW, counts

    (feasible_rows,) = (codes == FEASIBLE).nonzero()
    stable_totals = cached_totals.within(codes) if has_new_rejections else cached_totals.total
    totals = stable_totals[feasible_rows]
    for score, weight, prepared in cycle.cycle_state.scores:
        if prepared is not None and score.NAME in volatile:
            totals += cycle.scores_of(score, prepared, feasible_rows) * weight
    best_row = feasible_rows.item(totals.argmax())
    if not cycle.view.steers:  # no waiting gang wants any row
        return best_row, counts

    totals_of_all_rows = np.full(len(codes), _TOTAL_OF_REJECTED_ROW, np.int64)
    totals_of_all_rows[feasible_rows] = totals
    return _apply_steering(cycle, best_row, totals_of_all_rows), counts


def _apply_steering(cycle: Cycle, best_row: int, totals: Int64s) -> int:
    """Steer while the totals of all rows are at hand. The `choice` module would have to compute them again."""
    cycle.is_steered = True
    return best_of_totals(cycle, best_row, totals)


def decide_on_only_row(cycle: Cycle, fixed_codes: Codes) -> RowAndCounts | None:
    """Decide for an item that can go to only one row, as a Pod of a DaemonSet. Return None if the full path is needed.

    `fixed_codes` are the results of the *fixed* filters, which read only labels and status. They reject all other rows.
    """
    if cycle.profile.custom:
        return None  # a custom Score runs even on a single row, so that its errors do not depend on the path
    counts = np.bincount(fixed_codes, minlength=len(cycle.profile.reasons) + 1).tolist()
    if _may_have_earlier_rejections(cycle, counts):
        return None

    only_row = int(fixed_codes.argmin())
    code = cycle.filter_one(only_row)
    if code == FEASIBLE:
        return only_row, counts
    counts[FEASIBLE] -= 1
    counts[code] += 1
    return NO_ROW, counts


def _may_have_earlier_rejections(cycle: Cycle, counts: list[int]) -> bool:
    """Whether a fixed filter has rejected rows although it runs after a filter that is not fixed.

    A row counts for its first rejection. The earlier filter might reject those rows too, and the counts would be wrong.
    """
    for plugin, offset, _prepared in cycle.cycle_state.filters:
        if plugin.NAME not in cycle.profile.fixed:
            first_code_of_plugin = offset + 1  # the codes ascend in the order of the filters
            return any(counts[first_code_of_plugin:])
    return False
