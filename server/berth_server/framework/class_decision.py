"""Picks the best row for an item from the cached results of its class, without filtering and scoring all rows again.

A class of Pods has the total score of each row. A class of Runs has the arrays of `ArgmaxScore.measure` instead, from
which a plugin such as LeastLoaded finds its best row. There are four cases:

- Measures, and other scores apply too: the cycle computes those scores, and combines them with the measures.
- Measures alone: the ArgmaxScore picks the row.
- Totals, and a volatile plugin applies, such as inter-pod affinity. It cannot be cached, because its result on one row
  depends on other rows. So it runs for each item, on top of the cached results.
- Totals alone: the highest total wins.

With totals, steering away from the rows that a waiting gang wants is applied here too, and `cycle.is_steered` tells
`framework.choice` not to repeat it. `decide_on_only_row` serves an item that needs no class, because it has no choice.
"""

from collections.abc import Container, Mapping, Sequence
from typing import Final

import numpy as np

from berth_server.framework.cached_class import CachedClass
from berth_server.framework.contracts import FEASIBLE, NO_ROW, Codes, Prepared
from berth_server.framework.cycle import ALL, Cycle
from berth_server.framework.cycle_state import (
    CycleState,
    assemble,
    guarded,
)
from berth_server.framework.merged_codes import merge_codes
from berth_server.framework.scored import CachedTotals
from berth_server.framework.steering import best_of_totals
from berth_server.state.pool import Int64s

_TOTAL_OF_REJECTED_ROW: Final = -1

RowAndCounts = tuple[int, Sequence[int]]
"""The best row, or NO_ROW if none is feasible, and the number of rows with each code."""


def decide_from_class(cycle: Cycle, cached: CachedClass, volatile: Mapping[str, Prepared]) -> RowAndCounts:
    """Pick a row from a class that is up to date.

    `volatile` has the prepared values of the volatile plugins. It is empty if none of them applies to the item.
    """
    if cached.cycle_state.argmax_beside_others is not None:
        # The other scores may depend on where other items are, so the cycle prepares them afresh.
        return cycle.choose_by_total(cached.codes, cached.measures), cached.counts

    set_cycle_state(cycle, cached.cycle_state, volatile)
    if cached.totals is None:
        return _best_row_by_measures(cycle, cached), cached.counts
    if volatile:
        return _decide_with_volatile_plugins(cycle, cached, cached.totals, volatile)
    return _best_row_by_totals(cycle, cached.totals), cached.counts


def set_cycle_state(cycle: Cycle, stable: CycleState, volatile: Mapping[str, Prepared]) -> None:
    """Give the cycle the prepared values of the class's plugins (`stable`), and those in `volatile`.

    The cycle then need not run PreFilter again to filter, to reserve, or to explain a rejection.
    """
    if volatile:
        cycle.cycle_state = assemble(cycle.profile, {**stable.prepared, **volatile})
    else:
        cycle.cycle_state = stable


def _best_row_by_measures(cycle: Cycle, cached: CachedClass) -> int:
    """Let the class's only score, such as LeastLoaded for Runs, pick the row from the arrays that it has measured."""
    assert cached.argmax_score is not None
    plugin, prepared = cached.argmax_score
    best_row: int = guarded(plugin.NAME, plugin.leader, prepared, cycle.view, cached.measures)
    return best_row


def _best_row_by_totals(cycle: Cycle, totals: CachedTotals) -> int:
    best_row = totals.best()
    if cycle.view.steers:  # a waiting gang wants some rows
        return _apply_steering(cycle, best_row, totals.total)
    return best_row


def _decide_with_volatile_plugins(
    cycle: Cycle, cached: CachedClass, cached_totals: CachedTotals, volatile: Container[str]
) -> RowAndCounts:
    """Add the rejections and scores of the plugins named in `volatile`. Call `set_cycle_state` first."""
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
    stable_totals = cached_totals.totals_among(codes) if has_new_rejections else cached_totals.total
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

    `fixed_codes` are the results of the filters that read only labels and status. They reject all other rows.
    """
    if cycle.profile.custom:
        return None  # a custom Score runs even on a single row, so that its errors do not depend on the path
    counts = np.bincount(fixed_codes, minlength=len(cycle.profile.reasons) + 1).tolist()
    # A row counts for its first rejection. If a fixed filter rejects a row, but comes after a filter that has not run
    # yet, then that filter might reject the row first. Only the full path gives the right counts then.
    if any(counts[_first_code_after_leading_fixed_filters(cycle) :]):
        return None

    only_row = int(fixed_codes.argmin())  # FEASIBLE is the smallest code
    code = cycle.filter_one(only_row)
    if code == FEASIBLE:
        return only_row, counts
    counts[FEASIBLE] -= 1
    counts[code] += 1
    return NO_ROW, counts


def _first_code_after_leading_fixed_filters(cycle: Cycle) -> int:
    """Return the first code of the first filter that is not fixed. Codes ascend in the order of the filters."""
    for plugin, offset, _prepared in cycle.cycle_state.filters:
        if plugin.NAME not in cycle.profile.fixed:
            return offset + 1
    return len(cycle.profile.reasons) + 1  # all filters are fixed, and no row has this code
