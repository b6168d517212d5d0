"""The class cache: filter and score results that equivalent items share.

A class is a set of items that the plugins cannot distinguish. A pool holds an item's candidates, one per row. A pool's
layout is the arrangement of its arrays (`Columns`), and a code is a row's filter result (0 means feasible).

A pool is large and a decision changes only one row. The next item of the same class therefore only needs to recompute
that row and pick the best row. Full and incremental updates use the same expressions. The cache is bounded, and every
entry can be rebuilt from the current state of the pool.

Volatile plugins, such as inter-pod affinity, are no part of a class. They run for each item, on top of its class.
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
    CycleState,
    SpeakingFilter,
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
"""Only a cached class knows which plugins make up its key, so a lookup compares the item with up to this many."""


class _Class(Mutable):
    """The cached results of one class on one layout of a pool, as of `position` in the pool's change log."""

    key: list[Hashable]
    cycle_state: CycleState
    """The PreFilter results. They are valid for every item of the class on this layout."""
    custom: Container[str]
    leading: tuple[ArgmaxScore, Prepared] | None
    """The ArgmaxScore that picks the best row, alone or with other scores. None if `scored` picks the row."""
    by_row: tuple[RowChain, RowArgmaxScore, Prepared] | None
    """The filters and the ArgmaxScore, if all of them can evaluate single rows."""
    scored: Scored | None
    pool: Pool
    columns: Columns
    capacity_generation: int
    facet_generation: int
    position: int
    codes: Codes
    counts: list[int]
    measures: list[NDArray[Any]]


class ClassCache:
    """An LRU cache of classes. Each combination of pool and resource requests has `WAYS` slots."""

    __slots__ = ("_classes", "_turn")

    def __init__(self) -> None:
        self._turn = 0
        self._classes: OrderedDict[Hashable, _Class] = OrderedDict()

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
        fresh = prepare_some(profile, item, view, profile.volatile)
        is_volatile = any(prepared is not None for prepared in fresh.values())
        if is_volatile and any(fresh.get(plugin.NAME) is not None for plugin in profile.reservers):
            # Devices can replace a candidate's capacity, so the class's filters depend on related objects.
            cycle.cycle_state = assemble(profile, _stable(cycle, fresh) | fresh)
            return None
        if is_volatile and profile.custom and assemble(profile, fresh).filters:
            # Custom plugins must not see the rows that a volatile filter rejects, so they run after it.
            fresh |= prepare_some(profile, item, view, profile.custom.keys() & profile.plugins.keys())
        slot, known = self._find(cycle, fresh)
        if known is None:
            stable = assemble(profile, _stable(cycle, fresh)) if profile.volatile else cycle.cycle_state
            fixed = fixed_filter_codes(profile, stable, view)
            # An item that is tied to one candidate, as each Pod of a DaemonSet is, has nothing to score or to cache.
            is_tied = len(fixed) > 1 and np.count_nonzero(fixed) == len(fixed) - 1
            known = None if is_tied else _compute(cycle, stable, fixed)
            if known is None:
                cycle.cycle_state = assemble(profile, {**stable.prepared, **fresh}) if is_volatile else stable
                return _on_only_row(cycle, fixed) if is_tied else None
            self._keep(slot, known)
        known = self._brought_up_to_date(slot, known, cycle)
        return _best_row(cycle, known, fresh, is_volatile=is_volatile)

    def _brought_up_to_date(self, slot: Hashable, known: _Class, cycle: Cycle) -> _Class:
        """Return the class with the rows recomputed that have changed since it was last used."""
        view = cycle.view
        changed = view.pool.changed_since(known.position)
        if changed is None:
            # The pool bounds its log, and has dropped changes that this class has not seen.
            fixed = fixed_filter_codes(cycle.profile, known.cycle_state, view)
            recomputed = _compute(cycle, known.cycle_state, fixed)
            assert recomputed is not None
            known = recomputed
            self._keep(slot, known)
        elif changed:
            try:
                _patch(known, changed, view)
            except PluginError:
                # The entry may be partly updated. Drop it, so that the next item recomputes it.
                del self._classes[slot]
                raise
        self._classes.move_to_end(slot)
        return known

    def _find(self, cycle: Cycle, volatile: Container[str]) -> tuple[Hashable, _Class | None]:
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
        free: Hashable | None = None
        for way in range(WAYS):
            slot = (pool, requests, way)
            known = self._classes.get(slot)
            if known is None or known.columns is not cycle.view.columns:
                free = slot if free is None else free
            elif self._holds(known, cycle):
                return slot, known
        # If all ways are taken, they are replaced in turn. A wrong choice costs only one full evaluation.
        self._turn += 1
        return free or (pool, requests, self._turn % WAYS), None

    def _holds(self, known: _Class, cycle: Cycle) -> bool:
        """Whether the cached entry is valid for the cycle's item.

        The pool's generations must be unchanged, and the item must have the same class keys and skip the same plugins.
        """
        view = cycle.view
        item = cycle.item
        # The change log has only changes of usage. Prepared values and fixed results also rest on capacities, labels
        # and taints, so a change of those discards the entry.
        return (
            known.capacity_generation == view.pool.capacity_generation
            and known.facet_generation == view.pool.facet_generation
            and known.key == _key(known.cycle_state.speaking, item)
            # The key leaves out the plugins that skipped the first item, but this one may have, say, a host port.
            and all(guarded(plugin.NAME, plugin.prepare, item, view) is None for plugin in known.cycle_state.silent)
        )

    def _keep(self, slot: Hashable, known: _Class) -> None:
        newest = next(reversed(self._classes.values()), known)
        if newest.columns is not known.columns:
            # Drop the classes of old layouts. They can never match again, and they keep the old columns in memory.
            for old in [at for at, known in self._classes.items() if not known.pool.has_layout(known.columns)]:
                del self._classes[old]
        self._classes[slot] = known
        if len(self._classes) > MAX_CLASSES:
            self._classes.popitem(last=False)

    def __len__(self) -> int:
        return len(self._classes)


def _stable(cycle: Cycle, volatile: Container[str]) -> dict[str, Prepared | None]:
    """Prepare the plugins that are part of the item's class."""
    names = [name for name in cycle.profile.plugins if name not in volatile]
    return prepare_some(cycle.profile, cycle.item, cycle.view, names)


def _on_only_row(cycle: Cycle, fixed_codes: Codes) -> tuple[int, Sequence[int]] | None:
    """Filter the one row that the fixed filters leave. Return what `ClassCache.decide` does."""
    profile = cycle.profile
    if profile.custom:
        return None  # a custom Score must run too; see `Cycle.best`
    counts = np.bincount(fixed_codes, minlength=len(profile.reasons) + 1).tolist()
    others = (offset for plugin, offset, _ in cycle.cycle_state.filters if plugin.NAME not in profile.fixed)
    # A row counts for its first rejection, so a filter can be skipped only on rows that an earlier one rejects.
    if any(counts[next(others, len(counts)) + 1 :]):
        return None
    row = int(fixed_codes.argmin())
    code = cycle.filter_one(row)
    counts[0] -= 1
    counts[code] += 1
    return -1 if code else row, counts


def _with_volatile(cycle: Cycle, known: _Class, totals: Scored, volatile: Container[str]) -> tuple[int, Sequence[int]]:
    """Apply the volatile filters and scores to the results of the class. Return what `ClassCache.decide` does."""
    filters = [step for step in cycle.cycle_state.filters if step[0].NAME in volatile]
    codes = merge_codes(filters, cycle.view, ALL, known.codes, known.custom)
    # `merge_codes` returns its argument if nothing more is rejected, and then the class's counts and totals still hold.
    counts = known.counts if codes is known.codes else np.bincount(codes).tolist()
    if not counts[0]:
        return -1, counts
    rows = (codes == 0).nonzero()[0]
    total = (totals.total if codes is known.codes else totals.within(codes))[rows]
    for score, weight, prepared in cycle.cycle_state.scores:
        if prepared is not None and score.NAME in volatile:
            total += cycle.scores_of(score, prepared, rows) * weight
    best = rows.item(total.argmax())
    if not cycle.view.steers:
        return best, counts
    by_row = np.full(len(codes), -1, np.int64)
    by_row[rows] = total
    return _steered(cycle, best, by_row), counts


def _steered(cycle: Cycle, best: int, totals: Int64s) -> int:
    """Apply steering while the totals of all rows are at hand. `choice.chosen` would have to compute them again."""
    cycle.is_steered = True
    return best_of_totals(cycle, best, totals)


def _key(speaking: Sequence[Plugin], item: Item) -> list[Hashable]:
    """Return the item's class key for each plugin that applies to it."""
    return [guarded(plugin.NAME, plugin.class_key, item) for plugin in speaking]


def _compute(cycle: Cycle, cycle_state: CycleState, fixed_codes: Codes) -> _Class | None:
    profile = cycle.profile
    view = cycle.view
    measures: list[NDArray[Any]] = []
    totals: Scored | None = None
    by_row: tuple[RowChain, RowArgmaxScore, Prepared] | None = None
    # An ArgmaxScore (for Runs) compares loads as exact fractions, which no sum of integer scores can represent. So its
    # class keeps that plugin's own measures, and every other class keeps totals.
    leader = cycle_state.leader
    if leader is not None and cycle_state.is_cacheable(cycle.profile):
        codes = _chain(view, cycle_state.filters, cycle.profile.custom, slice(None), len(view.columns))
        measures = _measure(view, leader, slice(None), codes)
        chain = row_chain(cycle.profile, cycle_state.filters)
        leading = row_leading(cycle.profile, leader)
        by_row = None if chain is None or leading is None else (chain, *leading)
    else:
        ranked = scored(cycle.profile, cycle_state, view, fixed_codes)
        if ranked is None:
            return None
        totals, codes = ranked
    return _Class(
        _key(cycle_state.speaking, cycle.item),
        cycle_state,
        cycle.profile.custom,
        leader,
        by_row,
        totals,
        view.pool,
        view.columns,
        view.pool.capacity_generation,
        view.pool.facet_generation,
        view.pool.position(),
        codes,
        np.bincount(codes, minlength=len(profile.reasons) + 1).tolist(),
        measures,
    )


def _patch(known: _Class, changed: list[int], view: View) -> None:
    # The log can name a row many times. `_recount` would then move it between the counts more than once.
    numbers = sorted(set(changed)) if len(changed) > 1 else changed
    if known.by_row is not None and len(numbers) <= FEW:
        for row in numbers:
            _patch_row(known, *known.by_row, row, view)
        known.position = view.pool.position()
        return
    # Indexing with a slice takes a tenth of the time of an index array, and usually only one row has changed.
    rows = np.array(numbers, np.intp) if len(numbers) > 1 else slice(numbers[0], numbers[0] + 1)
    if known.scored is not None:
        before_all = known.codes[rows].tolist()
        known.scored.patch(view, numbers, known.codes)
        _recount(known, before_all, known.codes[rows].tolist())
        known.position = view.pool.position()
        return
    assert known.leading is not None
    codes = _chain(view, known.cycle_state.filters, known.custom, rows, len(numbers))
    _recount(known, known.codes[rows].tolist(), codes.tolist())
    known.codes[rows] = codes
    for whole, part in zip(known.measures, _measure(view, known.leading, rows, codes), strict=True):
        whole[rows] = part
    known.position = view.pool.position()


def _patch_row(
    known: _Class, chain: RowChain, leader: RowArgmaxScore, prepared: Prepared, row: int, view: View
) -> None:
    before = known.codes.item(row)
    code = chain.judge(view, row)
    known.codes[row] = code
    known.counts[before] -= 1
    known.counts[code] += 1
    values = guarded(leader.NAME, leader.measure_row, prepared, view, row, code)
    for whole, value in zip(known.measures, values, strict=True):
        whole[row] = value


def _recount(known: _Class, before: Sequence[int], after: Sequence[int]) -> None:
    for old, new in zip(before, after, strict=True):
        known.counts[old] -= 1
        known.counts[new] += 1


def _chain(
    view: View, filters: Sequence[SpeakingFilter], custom: Container[str], rows: Rows | slice, count: int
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
        codes = verdict if codes is None else np.where(codes, codes, verdict)
    return np.zeros(count, np.uint8) if codes is None else codes


def _measure(view: View, leading: tuple[ArgmaxScore, Prepared], rows: Rows | slice, codes: Codes) -> list[NDArray[Any]]:
    plugin, prepared = leading
    return list(guarded(plugin.NAME, plugin.measure, prepared, view, rows, codes == 0))


def _best_row(
    cycle: Cycle, known: _Class, fresh: dict[str, Prepared], *, is_volatile: bool
) -> tuple[int, Sequence[int]] | None:
    """Pick a row from a class that is up to date. `fresh` has what the volatile plugins prepared for this item."""
    if known.cycle_state.beside is not None:
        # The other scores may depend on where other items are, so the cycle prepares them afresh.
        return cycle.best(known.codes, known.measures), known.counts
    if known.scored is not None and is_volatile:
        cycle.cycle_state = assemble(cycle.profile, {**known.cycle_state.prepared, **fresh})
        return _with_volatile(cycle, known, known.scored, fresh)
    # The caller goes on to Reserve and to explain rejections. With the class's values it need not prepare again.
    cycle.cycle_state = known.cycle_state
    if known.scored is not None:
        best = known.scored.best()
        return _steered(cycle, best, known.scored.total) if cycle.view.steers else best, known.counts
    assert known.leading is not None
    plugin, prepared = known.leading
    return guarded(plugin.NAME, plugin.leader, prepared, cycle.view, known.measures), known.counts
