"""The class cache: filter and score results that equivalent items share.

A *class* is a set of items that the plugins cannot distinguish, such as the replicas of a Deployment. A pool holds an
item's candidates, one per row. A pool's *layout* is the arrangement of its arrays (`Columns`), and a *code* is a row's
filter result (0 means feasible).

A pool is large and a decision changes only one row. With 5,000 Nodes, the second replica therefore only needs to
re-evaluate the Node of the first. `ClassCache.decide` takes these steps:

1. Prepare the *volatile* plugins, such as inter-pod affinity. Their result on one row depends on other rows, so they
   are no part of a class. The other plugins are *stable*.
2. Find the item's class, or compute it on all rows.
3. *Patch* the class: re-evaluate the rows that the pool's log names as changed since the class was last used.
4. Run the volatile plugins on top of the class's results, and pick the best row.

Full and incremental updates use the same expressions. The cache is bounded, and every entry can be rebuilt from the
current state of the pool.
"""

from collections import OrderedDict
from collections.abc import Container, Hashable, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.by_row import FEW, RowChain, row_chain, row_leading
from berth_server.framework.contracts import Codes, Plugin, PluginError, Prepared
from berth_server.framework.cycle import ALL, Cycle
from berth_server.framework.cycle_state import (
    ActiveFilter,
    CycleState,
    assemble,
    guarded,
    on_feasible,
    prepare_some,
    shifted,
)
from berth_server.framework.fast_paths import ArgmaxScore, RowArgmaxScore
from berth_server.framework.scored import Scored, fixed_filter_codes, merge_codes, scored
from berth_server.framework.steering import best_of_totals
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.pool import Columns, Int64s, Pool
from berth_server.state.view import Rows, View

MAX_CLASSES = 256
"""Each class keeps several arrays as long as its pool, so this bounds the memory."""
WAYS = 4
"""The number of slots for classes with the same pool and requests.

An item's class key cannot be computed in advance, because only a cached class knows which plugins are part of it. So a
lookup compares the item with the class in each of these slots.
"""


class _CachedClass(Mutable):
    """The cached results of one class on one layout of a pool, as of `position` in the pool's change log.

    The scores have one of two forms. An *ArgmaxScore*, as for Runs, finds its best row from arrays of its own, without
    ranking all rows: it is `leading`, and the arrays are `measures`. Otherwise, as for Pods, `scored` has the totals.
    """

    key: list[Hashable]
    """The class key of each plugin that applies to the class."""
    cycle_state: CycleState
    """The PreFilter results. They are valid for every item of the class on this layout."""
    custom: Container[str]
    """The names of the custom plugins."""
    leading: tuple[ArgmaxScore, Prepared] | None
    """The ArgmaxScore that picks the best row, alone or with other scores. None if `scored` picks the row."""
    by_row: tuple[RowChain, RowArgmaxScore, Prepared] | None
    """The filters and the ArgmaxScore, if all of them can evaluate single rows."""
    scored: Scored | None
    pool: Pool
    columns: Columns
    capacity_generation: int
    facet_generation: int
    """The pool's counters of changes to capacities, and to labels and taints, when the class was computed."""
    position: int
    codes: Codes
    """The code of each row."""
    counts: list[int]
    """The number of rows with each code."""
    measures: list[NDArray[Any]]
    """The result of `ArgmaxScore.measure` for all rows. Empty without `leading`."""


class ClassCache:
    """An LRU cache of classes. Each combination of pool and resource requests has `WAYS` slots."""

    __slots__ = ("_classes", "_next_way")

    def __init__(self) -> None:
        self._next_way = 0
        self._classes: OrderedDict[Hashable, _CachedClass] = OrderedDict()

    def decide(self, cycle: Cycle) -> tuple[int, Sequence[int]] | None:
        """Return the best row (or -1) and the number of rows with each code, or None if the item is not cacheable.

        The cycle's view of the pool must be the shared one, not a view that was adjusted for this item. The counts are
        valid until the next call. This method may replace the cycle's CycleState with the cached CycleState of the
        class.
        """
        view = cycle.view
        if not len(view.columns):
            return None  # each view creates its own empty pool, so a cached class would never match
        profile = cycle.profile
        item = cycle.item
        # A volatile plugin's result on one row depends on other rows: a Pod on one Node repels others from its whole
        # zone. The change log names only the row that changed, so such results cannot be patched.
        per_item = prepare_some(profile, item, view, profile.volatile)
        is_volatile = any(prepared is not None for prepared in per_item.values())  # None: the plugin skips the item
        if is_volatile and any(per_item.get(plugin.NAME) is not None for plugin in profile.reservers):
            # A plugin chooses volumes or devices for the item. Devices can replace a candidate's capacity, so even the
            # stable filters depend on related objects, and cannot be cached.
            cycle.cycle_state = assemble(profile, _prepare_stable(cycle, per_item) | per_item)
            return None
        if is_volatile and profile.custom and assemble(profile, per_item).filters:
            # Custom plugins must not see the rows that a volatile filter rejects, so they run after it.
            per_item |= prepare_some(profile, item, view, profile.custom.keys() & profile.plugins.keys())
        slot, cached = self._find(cycle, per_item)
        if cached is None:
            stable = assemble(profile, _prepare_stable(cycle, per_item)) if profile.volatile else cycle.cycle_state
            fixed = fixed_filter_codes(profile, stable, view)
            # The fixed filters read only labels and status. If they tie the item to one candidate, as they do each Pod
            # of a DaemonSet, there is nothing to score or to cache.
            is_tied = len(fixed) > 1 and np.count_nonzero(fixed) == len(fixed) - 1  # all rows but one are rejected
            cached = None if is_tied else _compute_class(cycle, stable, fixed)
            if cached is None:
                cycle.cycle_state = assemble(profile, {**stable.prepared, **per_item}) if is_volatile else stable
                return _on_only_row(cycle, fixed) if is_tied else None
            self._store(slot, cached)
        cached = self._brought_up_to_date(slot, cached, cycle)
        return _best_row(cycle, cached, per_item, is_volatile=is_volatile)

    def _brought_up_to_date(self, slot: Hashable, cached: _CachedClass, cycle: Cycle) -> _CachedClass:
        """Return the class with the rows recomputed that have changed since it was last used."""
        view = cycle.view
        changed = view.pool.changed_since(cached.position)
        if changed is None:
            # The pool bounds its log, and has dropped changes that this class has not seen.
            fixed = fixed_filter_codes(cycle.profile, cached.cycle_state, view)
            recomputed = _compute_class(cycle, cached.cycle_state, fixed)
            assert recomputed is not None
            cached = recomputed
            self._store(slot, cached)
        elif changed:
            try:
                _patch(cached, changed, view)
            except PluginError:
                # The entry may be partly updated. Drop it, so that the next item recomputes it.
                del self._classes[slot]
                raise
        self._classes.move_to_end(slot)
        return cached

    def _find(self, cycle: Cycle, volatile: Container[str]) -> tuple[Hashable, _CachedClass | None]:
        """Return the cache slot for the item's class, and the class if it is cached.

        Items with equal requests can belong to different classes, so each request vector has `WAYS` slots. Custom
        plugins can split a class into many, for example by namespace, so each of their class keys has its own slots.
        """
        pool = cycle.view.pool.key
        custom = cycle.profile.custom
        requests: Hashable = cycle.item.requests
        if custom:
            requests = (
                requests,
                *[plugin.class_key(cycle.item) for name, plugin in custom.items() if name not in volatile],
            )
        free_slot: Hashable | None = None
        for way in range(WAYS):
            slot = (pool, requests, way)
            cached = self._classes.get(slot)
            if cached is None or cached.columns is not cycle.view.columns:
                free_slot = slot if free_slot is None else free_slot
            elif self._is_valid_for(cached, cycle):
                return slot, cached
        # If all ways are taken, they are replaced in turn. A wrong choice costs only one full evaluation.
        self._next_way += 1
        return free_slot or (pool, requests, self._next_way % WAYS), None

    def _is_valid_for(self, cached: _CachedClass, cycle: Cycle) -> bool:
        """Whether the cached entry is valid for the cycle's item.

        The pool's generations must be unchanged, and the item must have the same class keys and skip the same plugins.
        """
        view = cycle.view
        item = cycle.item
        # The change log has only changes of usage. Prepared values and fixed results also rest on capacities, labels
        # and taints, so a change of those discards the entry.
        return (
            cached.capacity_generation == view.pool.capacity_generation
            and cached.facet_generation == view.pool.facet_generation
            and cached.key == _class_keys(cached.cycle_state.active, item)
            # The key leaves out the plugins that were skipped for the first item, but they may apply to this one.
            and all(guarded(plugin.NAME, plugin.prepare, item, view) is None for plugin in cached.cycle_state.skipped)
        )

    def _store(self, slot: Hashable, cached: _CachedClass) -> None:
        newest = next(reversed(self._classes.values()), cached)
        if newest.columns is not cached.columns:
            # Drop the classes of old layouts. They can never match again, and they keep the old columns in memory.
            outdated = [key for key, entry in self._classes.items() if not entry.pool.has_layout(entry.columns)]
            for old_slot in outdated:
                del self._classes[old_slot]
        self._classes[slot] = cached
        if len(self._classes) > MAX_CLASSES:
            self._classes.popitem(last=False)

    def __len__(self) -> int:
        return len(self._classes)


def _prepare_stable(cycle: Cycle, volatile: Container[str]) -> dict[str, Prepared | None]:
    """Prepare the plugins that are part of the item's class: all but those named in `volatile`."""
    names = [name for name in cycle.profile.plugins if name not in volatile]
    return prepare_some(cycle.profile, cycle.item, cycle.view, names)


def _on_only_row(cycle: Cycle, fixed_codes: Codes) -> tuple[int, Sequence[int]] | None:
    """Filter the one row that the fixed filters leave. Return what `ClassCache.decide` does."""
    profile = cycle.profile
    if profile.custom:
        return None  # a custom Score runs even on a single row, so that its errors do not depend on the path
    counts = np.bincount(fixed_codes, minlength=len(profile.reasons) + 1).tolist()
    unfixed_offsets = (offset for plugin, offset, _ in cycle.cycle_state.filters if plugin.NAME not in profile.fixed)
    first_unfixed_offset = next(unfixed_offsets, len(counts))
    # A row counts for its first rejection. If a fixed filter that runs after an unfixed one has rejected rows, the
    # unfixed filter might have rejected them first, so only the full path gives the right counts.
    counts_of_later_filters = counts[first_unfixed_offset + 1 :]  # a filter's codes begin after its offset
    if any(counts_of_later_filters):
        return None
    row = int(fixed_codes.argmin())  # the only row with the code 0
    code = cycle.filter_one(row)
    counts[0] -= 1  # so far, the row was counted as feasible
    counts[code] += 1
    return -1 if code else row, counts


def _with_volatile(
    cycle: Cycle, cached: _CachedClass, totals: Scored, volatile: Container[str]
) -> tuple[int, Sequence[int]]:
    """Apply the volatile filters and scores to the results of the class. Return what `ClassCache.decide` does."""
    active = cycle.cycle_state.filters
    filters = [(plugin, offset, prepared) for plugin, offset, prepared in active if plugin.NAME in volatile]
    codes = merge_codes(filters, cycle.view, ALL, cached.codes, cached.custom)
    # `merge_codes` returns its argument if nothing more is rejected, and then the class's counts and totals still hold.
    counts = cached.counts if codes is cached.codes else np.bincount(codes).tolist()
    if not counts[0]:
        return -1, counts  # no row is feasible
    rows = (codes == 0).nonzero()[0]
    total = (totals.total if codes is cached.codes else totals.within(codes))[rows]
    for score, weight, prepared in cycle.cycle_state.scores:
        if prepared is not None and score.NAME in volatile:
            total += cycle.scores_of(score, prepared, rows) * weight
    best = rows.item(total.argmax())
    if not cycle.view.steers:  # no waiting gang wants any row
        return best, counts
    by_row = np.full(len(codes), -1, np.int64)  # a negative total marks an infeasible row
    by_row[rows] = total
    return _steered(cycle, best, by_row), counts


def _steered(cycle: Cycle, best: int, totals: Int64s) -> int:
    """Apply steering while the totals of all rows are at hand. `choice.chosen` would have to compute them again."""
    cycle.is_steered = True
    return best_of_totals(cycle, best, totals)


def _class_keys(active: Sequence[Plugin], item: Item) -> list[Hashable]:
    """Return the item's class key for each plugin that applies to it."""
    return [guarded(plugin.NAME, plugin.class_key, item) for plugin in active]


def _compute_class(cycle: Cycle, cycle_state: CycleState, fixed_codes: Codes) -> _CachedClass | None:
    """Filter and score all rows for a new class. Return None if a plugin's results cannot be cached."""
    profile = cycle.profile
    view = cycle.view
    measures: list[NDArray[Any]] = []
    totals: Scored | None = None
    by_row: tuple[RowChain, RowArgmaxScore, Prepared] | None = None
    # An ArgmaxScore (for Runs) compares loads as exact fractions, which no sum of integer scores can represent. So its
    # class keeps that plugin's own measures, and every other class keeps totals.
    leader = cycle_state.leader
    if leader is not None and cycle_state.is_cacheable(cycle.profile):
        codes = _filter_rows(view, cycle_state.filters, cycle.profile.custom, ALL, len(view.columns))
        measures = _measure(view, leader, ALL, codes)
        chain = row_chain(cycle.profile, cycle_state.filters)
        leading = row_leading(cycle.profile, leader)
        by_row = None if chain is None or leading is None else (chain, *leading)
    else:
        ranked = scored(cycle.profile, cycle_state, view, fixed_codes)
        if ranked is None:
            return None
        totals, codes = ranked
    return _CachedClass(
        key=_class_keys(cycle_state.active, cycle.item),
        cycle_state=cycle_state,
        custom=cycle.profile.custom,
        leading=leader,
        by_row=by_row,
        scored=totals,
        pool=view.pool,
        columns=view.columns,
        capacity_generation=view.pool.capacity_generation,
        facet_generation=view.pool.facet_generation,
        position=view.pool.position(),
        codes=codes,
        counts=np.bincount(codes, minlength=len(profile.reasons) + 1).tolist(),
        measures=measures,
    )


def _patch(cached: _CachedClass, changed: list[int], view: View) -> None:
    """Re-evaluate the `changed` rows of a class in place, by the cheapest way that its plugins support."""
    # The log can name a row many times. `_recount` would then move it between the counts more than once.
    numbers = sorted(set(changed)) if len(changed) > 1 else changed
    if cached.by_row is not None and len(numbers) <= FEW:
        for row in numbers:
            _patch_row(cached, *cached.by_row, row, view)
        cached.position = view.pool.position()
        return
    # Indexing with a slice takes a tenth of the time of an index array, and usually only one row has changed.
    rows = np.array(numbers, np.intp) if len(numbers) > 1 else slice(numbers[0], numbers[0] + 1)
    if cached.scored is not None:
        old_codes = cached.codes[rows].tolist()
        cached.scored.patch(view, numbers, cached.codes)
        _recount(cached, old_codes, cached.codes[rows].tolist())
        cached.position = view.pool.position()
        return
    assert cached.leading is not None
    codes = _filter_rows(view, cached.cycle_state.filters, cached.custom, rows, len(numbers))
    _recount(cached, cached.codes[rows].tolist(), codes.tolist())
    cached.codes[rows] = codes
    for cached_measure, new_measure in zip(cached.measures, _measure(view, cached.leading, rows, codes), strict=True):
        cached_measure[rows] = new_measure
    cached.position = view.pool.position()


def _patch_row(
    cached: _CachedClass, chain: RowChain, leader: RowArgmaxScore, prepared: Prepared, row: int, view: View
) -> None:
    """Re-evaluate one row of a class with an ArgmaxScore, without numpy."""
    before = cached.codes.item(row)
    code = chain.first_rejection(view, row)
    cached.codes[row] = code
    cached.counts[before] -= 1
    cached.counts[code] += 1
    values = guarded(leader.NAME, leader.measure_row, prepared, view, row, code)
    for cached_measure, value in zip(cached.measures, values, strict=True):
        cached_measure[row] = value


def _recount(cached: _CachedClass, before: Sequence[int], after: Sequence[int]) -> None:
    """Update the class's counts for some rows, whose codes have changed from `before` to `after`."""
    for old, new in zip(before, after, strict=True):
        cached.counts[old] -= 1
        cached.counts[new] += 1


def _filter_rows(
    view: View, filters: Sequence[ActiveFilter], custom: Container[str], rows: Rows | slice, count: int
) -> Codes:
    """Run every filter on all `count` rows. Return the code of each row's first rejection, or 0 if it is feasible."""
    codes: Codes | None = None
    for plugin, offset, prepared in filters:
        # Running a built-in filter on all rows is cheaper than selecting the feasible ones. Custom plugins are
        # promised only feasible rows.
        if codes is not None and plugin.NAME in custom:
            verdict = on_feasible(plugin.filter, prepared, view, rows, codes)
        else:
            verdict = guarded(plugin.NAME, plugin.filter, prepared, view, rows)
        if offset:  # each filter numbers its reasons from 1, and the profile numbers them all in one sequence
            verdict = shifted(verdict, offset)
        codes = verdict if codes is None else np.where(codes, codes, verdict)  # an earlier rejection stays
    return np.zeros(count, np.uint8) if codes is None else codes


def _measure(view: View, leading: tuple[ArgmaxScore, Prepared], rows: Rows | slice, codes: Codes) -> list[NDArray[Any]]:
    plugin, prepared = leading
    return list(guarded(plugin.NAME, plugin.measure, prepared, view, rows, codes == 0))


def _best_row(
    cycle: Cycle, cached: _CachedClass, per_item: dict[str, Prepared], *, is_volatile: bool
) -> tuple[int, Sequence[int]] | None:
    """Pick a row from a class that is up to date. Return what `ClassCache.decide` does.

    `per_item` has the prepared values of the volatile plugins, and `is_volatile` says whether any applies to the item.
    """
    if cached.cycle_state.beside is not None:
        # Other scores apply beside the ArgmaxScore. They may depend on where other items are, so the cycle prepares
        # them afresh.
        return cycle.best(cached.codes, cached.measures), cached.counts
    if cached.scored is not None and is_volatile:
        cycle.cycle_state = assemble(cycle.profile, {**cached.cycle_state.prepared, **per_item})
        return _with_volatile(cycle, cached, cached.scored, per_item)
    # The caller goes on to Reserve and to explain rejections. With the class's values it need not prepare again.
    cycle.cycle_state = cached.cycle_state
    if cached.scored is not None:
        best = cached.scored.best()
        return _steered(cycle, best, cached.scored.total) if cycle.view.steers else best, cached.counts
    assert cached.leading is not None
    plugin, prepared = cached.leading
    return guarded(plugin.NAME, plugin.leader, prepared, cycle.view, cached.measures), cached.counts
