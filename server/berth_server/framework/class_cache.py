"""The class cache: filter and score results that equivalent items share.

A class is a set of items that the plugins cannot distinguish, such as the replicas of a Deployment. A pool is large,
and a decision changes only one of its rows. With 5,000 Nodes, the second replica therefore only needs to re-evaluate
the Node of the first. `ClassCache.decide` takes these steps:

1. Prepare the plugins whose result on one row depends on other rows. Inter-pod affinity is one: a Pod on one Node
   repels others from its whole zone. The results of such cross-row plugins are never cached.
2. Find the item's class, or compute it on all rows with the other, row-local plugins.
3. Re-evaluate the rows that the pool's log names as changed since the class was last used.
4. Run the cross-row plugins on top of the class's results, and pick the best row.

The cache declines a Pod that chooses volumes or devices, and a Run that LeastLoaded scores. The engine then runs all
plugins on all rows. An item that only one row can take, such as a DaemonSet's Pod, gets no class either.

What was prepared on the way is left in `cycle.cycle_state`, so that the caller need not run PreFilter again.

The cache is bounded, and every entry can be rebuilt from the current state of the pool.
"""

from collections import OrderedDict
from collections.abc import Container, Hashable, Mapping, Sequence
from typing import Final

import numpy as np

from berth_server.framework.cached_totals import (
    CachedTotals,
    filter_and_score_all_rows,
    fixed_filter_codes,
    merge_codes,
)
from berth_server.framework.cycle import ALL, Cycle
from berth_server.framework.cycle_state import CycleState, assemble, guarded, prepare_some
from berth_server.framework.extension_points import FEASIBLE, NO_ROW, Codes, Plugin, PluginError, Prepared
from berth_server.framework.profile import Profile
from berth_server.framework.steering import best_of_totals
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.pool import Columns, Int64s, Pool
from berth_server.state.view import View

MAX_CLASSES = 256
"""Each class keeps several arrays as long as its pool, so this bounds the memory."""
WAYS = 4
"""The number of cells in a *bucket*, which is the part of the cache for items with the same pool and requests.

An item's class key cannot be computed in advance, because only a cached class knows which plugins are part of it. So a
lookup compares the item with the class in each cell of the item's bucket.
"""

_PreparedByPlugin = dict[str, Prepared | None]
"""The PreFilter result of some plugins, by name. None means that the plugin skips the item."""

RowAndCounts = tuple[int, Sequence[int]]
"""The best row, or NO_ROW if none is feasible, and the number of rows with each code."""


class CachedClass(Mutable):
    """The results of one class on one layout of a pool, and how they are kept up to date.

    `compute_class` evaluates all rows once. From then on the pool logs each row whose usage changes, and `update_rows`
    evaluates those rows again, with the same expressions. A change of a capacity, a label or a taint is not in that
    log, and makes the class invalid.
    """

    # Which items the results are for.
    key: list[Hashable]
    """The class key of each plugin that applies to the class."""
    cycle_state: CycleState
    """The PreFilter results. They are valid for every item of the class on this layout."""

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
    totals: CachedTotals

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
        """Re-evaluate the `changed` rows."""
        # The log can name a row many times, but it must move between the counts only once.
        rows = sorted(set(changed))
        old_codes = [self.codes.item(row) for row in rows]
        self.totals.patch(view, rows, self.codes)  # this also updates the codes
        for row, old_code in zip(rows, old_codes, strict=True):
            self.counts[old_code] -= 1
            self.counts[self.codes.item(row)] += 1
        self.position = view.pool.position()


def compute_class(cycle: Cycle, cycle_state: CycleState, fixed_codes: Codes) -> CachedClass:
    """Filter and score all rows for a new class.

    `fixed_codes` are the results of the filters that read only labels and status.
    """
    profile = cycle.profile
    view = cycle.view
    totals, codes = filter_and_score_all_rows(profile, cycle_state, view, fixed_codes)
    return CachedClass(
        key=_class_keys(cycle_state.active, cycle.item),
        cycle_state=cycle_state,
        pool=view.pool,
        columns=view.columns,
        capacity_generation=view.pool.capacity_generation,
        facet_generation=view.pool.facet_generation,
        position=view.pool.position(),
        codes=codes,
        counts=np.bincount(codes, minlength=len(profile.reasons) + 1).tolist(),
        totals=totals,
    )


def _class_keys(active: Sequence[Plugin], item: Item) -> list[Hashable]:
    """Return the item's class key for each plugin that applies to it."""
    return [guarded(plugin.NAME, plugin.class_key, item) for plugin in active]


class ClassCache:
    """An LRU cache of classes. Each class has a cell: one of the `WAYS` places in its bucket."""

    __slots__ = ("_classes", "_miss_count")

    def __init__(self) -> None:
        self._miss_count = 0
        """Modulo WAYS, it picks the cell to replace in a full bucket."""
        self._classes: OrderedDict[Hashable, CachedClass] = OrderedDict()

    def __len__(self) -> int:
        return len(self._classes)

    def decide(self, cycle: Cycle) -> RowAndCounts | None:
        """Return the best row (or -1) and the number of rows with each code, or None if the item is not cacheable.

        The cycle's view of the pool must be the shared one, not a view that was adjusted for this item. The counts are
        valid until the next call. This method may replace the cycle's CycleState with the cached CycleState of the
        class.
        """
        if not len(cycle.view.columns):
            return None  # each view creates its own empty pool, so a cached class would never match

        profile = cycle.profile
        if any(profile.argmax_scores):
            return None  # such a score finds its best row faster than the cache could rank the rows

        cross_row = _prepare_cross_row(cycle)
        if cross_row and _chooses_volumes_or_devices(profile, cross_row):
            # Devices can replace a candidate's capacity, so even the row-local filters depend on related objects.
            cycle.cycle_state = assemble(profile, _prepare_row_local(cycle, cross_row) | cross_row)
            return None
        if cross_row and profile.custom:
            cross_row |= _prepare_custom_after_cross_row_filters(cycle, cross_row)

        cell, cached = self._find(cycle, cross_row)
        if cached is None:
            return self._decide_for_new_class(cycle, cell, cross_row)
        up_to_date = self._bring_up_to_date(cell, cached, cycle)
        return decide_from_class(cycle, up_to_date, cross_row)

    def _decide_for_new_class(self, cycle: Cycle, cell: Hashable, cross_row: _PreparedByPlugin) -> RowAndCounts | None:
        """Compute and store the item's class, if that is worthwhile, and decide like `decide`."""
        profile = cycle.profile
        row_local = assemble(profile, _prepare_row_local(cycle, cross_row))
        # The fixed filters read only labels and status. If they tie the item to one candidate, as they do each Pod of a
        # DaemonSet, there is nothing to score or to cache.
        fixed_codes = fixed_filter_codes(profile, row_local, cycle.view)
        if _leave_only_one_row(fixed_codes):
            set_cycle_state(cycle, row_local, cross_row)
            return decide_on_only_row(cycle, fixed_codes)

        computed = compute_class(cycle, row_local, fixed_codes)
        self._store(cell, computed)
        return decide_from_class(cycle, computed, cross_row)

    def _find(self, cycle: Cycle, cross_row: _PreparedByPlugin) -> tuple[Hashable, CachedClass | None]:
        """Return the cell for the item's class, and the class if it is cached."""
        pool = cycle.view.pool.key
        bucket = _bucket_with_custom_plugins(cycle, cross_row) if cycle.profile.custom else cycle.item.requests
        first_free_cell: Hashable | None = None
        for way in range(WAYS):
            cell = (pool, bucket, way)
            cached = self._classes.get(cell)
            if cached is not None and cached.columns is cycle.view.columns:
                if cached.is_valid_for(cycle):
                    return cell, cached
            elif first_free_cell is None:  # the cell is empty, or its class is for an earlier layout of the pool
                first_free_cell = cell

        self._miss_count += 1
        if first_free_cell is not None:
            return first_free_cell, None
        # All cells are taken, so they are replaced in turn. A wrong choice costs only one full evaluation.
        return (pool, bucket, self._miss_count % WAYS), None

    def _bring_up_to_date(self, cell: Hashable, cached: CachedClass, cycle: Cycle) -> CachedClass:
        """Return the class with the rows recomputed that have changed since it was last used."""
        changed_rows = cycle.view.pool.changed_since(cached.position)
        if changed_rows is None:  # the pool bounds its log, and has dropped changes that this class has not seen
            return self._recompute(cell, cached, cycle)
        if changed_rows:
            try:
                cached.update_rows(changed_rows, cycle.view)
            except PluginError:
                # The entry may be partly updated. Drop it, so that the next item recomputes it.
                del self._classes[cell]
                raise
        self._classes.move_to_end(cell)
        return cached

    def _recompute(self, cell: Hashable, outdated: CachedClass, cycle: Cycle) -> CachedClass:
        fixed_codes = fixed_filter_codes(cycle.profile, outdated.cycle_state, cycle.view)
        recomputed = compute_class(cycle, outdated.cycle_state, fixed_codes)
        self._store(cell, recomputed)
        return recomputed

    def _store(self, cell: Hashable, cached: CachedClass) -> None:
        """Store the class as the most recently used one."""
        last_used = next(reversed(self._classes.values()), None)
        if last_used is not None and last_used.columns is not cached.columns:
            self._drop_classes_of_old_layouts()
        self._classes[cell] = cached
        self._classes.move_to_end(cell)
        if len(self._classes) > MAX_CLASSES:
            self._classes.popitem(last=False)  # the least recently used

    def _drop_classes_of_old_layouts(self) -> None:
        """Such classes can never match again, and they keep the old columns in memory."""
        outdated = [cell for cell, cached in self._classes.items() if not cached.pool.has_layout(cached.columns)]
        for cell in outdated:
            del self._classes[cell]


def _prepare_cross_row(cycle: Cycle) -> _PreparedByPlugin:
    """Prepare the profile's cross-row plugins. The result is empty if they all skip the item."""
    cross_row = prepare_some(cycle.profile, cycle.item, cycle.view, cycle.profile.cross_row)
    return cross_row if any(prepared is not None for prepared in cross_row.values()) else {}


def _names_outside_class(profile: Profile, cross_row: _PreparedByPlugin) -> Container[str]:
    """Return the profile's cross-row plugins, even if they skip the item, and any custom ones added to `cross_row`."""
    return cross_row or profile.cross_row


def _chooses_volumes_or_devices(profile: Profile, cross_row: _PreparedByPlugin) -> bool:
    return any(cross_row.get(plugin.NAME) is not None for plugin in profile.reservers)


def _prepare_row_local(cycle: Cycle, cross_row: _PreparedByPlugin) -> _PreparedByPlugin:
    """Prepare the plugins that are part of the item's class."""
    outside = _names_outside_class(cycle.profile, cross_row)
    names = [name for name in cycle.profile.plugins if name not in outside]
    return prepare_some(cycle.profile, cycle.item, cycle.view, names)


def _prepare_custom_after_cross_row_filters(cycle: Cycle, cross_row: _PreparedByPlugin) -> _PreparedByPlugin:
    """Prepare the custom plugins as cross-row too, if a cross-row filter applies to the item.

    A custom plugin is promised only feasible rows. As a part of the class it would run before the cross-row filter, and
    so see rows that this filter rejects.
    """
    profile = cycle.profile
    if not assemble(profile, cross_row).filters:
        return {}
    return prepare_some(profile, cycle.item, cycle.view, profile.custom.keys() & profile.plugins.keys())


def _bucket_with_custom_plugins(cycle: Cycle, cross_row: _PreparedByPlugin) -> Hashable:
    """Custom plugins can split a class into many, for example by namespace, so each of their keys has a bucket."""
    outside = _names_outside_class(cycle.profile, cross_row)
    custom_keys = [plugin.class_key(cycle.item) for name, plugin in cycle.profile.custom.items() if name not in outside]
    return (cycle.item.requests, *custom_keys)


def _leave_only_one_row(codes: Codes) -> bool:
    """Whether these filter codes reject all rows of a larger pool but one."""
    return len(codes) > 1 and bool(np.count_nonzero(codes) == len(codes) - 1)


# --- picking the best row -----------------------------------------------------------------------------------------

_TOTAL_OF_REJECTED_ROW: Final = -1


def decide_from_class(cycle: Cycle, cached: CachedClass, cross_row: Mapping[str, Prepared]) -> RowAndCounts:
    """Pick a row from a class that is up to date.

    `cross_row` has the prepared values of the cross-row plugins. It is empty if none of them applies to the item.

    Steering away from the rows that a waiting gang wants is applied here too, and `cycle.is_steered` tells
    `framework.score_overrides` not to repeat it.
    """
    set_cycle_state(cycle, cached.cycle_state, cross_row)
    if cross_row:
        return _decide_with_cross_row_plugins(cycle, cached, cross_row)
    return _best_row_by_totals(cycle, cached.totals), cached.counts


def set_cycle_state(cycle: Cycle, row_local: CycleState, cross_row: Mapping[str, Prepared]) -> None:
    """Give the cycle the prepared values of the class's plugins (`row_local`), and those in `cross_row`.

    The cycle then need not run PreFilter again to filter, to reserve, or to explain a rejection.
    """
    if cross_row:
        cycle.cycle_state = assemble(cycle.profile, {**row_local.prepared, **cross_row})
    else:
        cycle.cycle_state = row_local


def _best_row_by_totals(cycle: Cycle, totals: CachedTotals) -> int:
    best_row = totals.best()
    if cycle.view.steers:  # a waiting gang wants some rows
        return _apply_steering(cycle, best_row, totals.total)
    return best_row


def _decide_with_cross_row_plugins(cycle: Cycle, cached: CachedClass, cross_row: Container[str]) -> RowAndCounts:
    """Add the rejections and scores of the plugins named in `cross_row`. Call `set_cycle_state` first."""
    all_filters = cycle.cycle_state.filters
    cross_row_filters = [
        (plugin, offset, prepared) for plugin, offset, prepared in all_filters if plugin.NAME in cross_row
    ]
    codes = merge_codes(cross_row_filters, cycle.view, ALL, cached.codes, cycle.profile.custom)
    has_new_rejections = codes is not cached.codes  # `merge_codes` returns its argument if it rejects nothing more
    counts = np.bincount(codes).tolist() if has_new_rejections else cached.counts
    if counts[FEASIBLE] == 0:
        return NO_ROW, counts

    (feasible_rows,) = (codes == FEASIBLE).nonzero()
    row_local_totals = cached.totals.totals_among(codes) if has_new_rejections else cached.totals.total
    totals = row_local_totals[feasible_rows]
    for score, weight, prepared in cycle.cycle_state.scores:
        if prepared is not None and score.NAME in cross_row:
            totals += cycle.scores_of(score, prepared, feasible_rows) * weight
    best_row = feasible_rows.item(totals.argmax())
    if not cycle.view.steers:  # no waiting gang wants any row
        return best_row, counts

    totals_of_all_rows = np.full(len(codes), _TOTAL_OF_REJECTED_ROW, np.int64)
    totals_of_all_rows[feasible_rows] = totals
    return _apply_steering(cycle, best_row, totals_of_all_rows), counts


def _apply_steering(cycle: Cycle, best_row: int, totals: Int64s) -> int:
    """Steer while the totals of all rows are at hand. `score_overrides` would have to compute them again."""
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
