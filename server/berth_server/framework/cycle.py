"""One scheduling cycle for one item: run PreFilter, Filter and Score, then choose a candidate.

The result depends only on the item and on the view, which presents the item's candidates as rows in name order. A
*code* is a row's filter result: 0 means feasible, and any other value identifies the reason for the rejection. A filter
numbers its own reasons from 1. Its `verdict` plus its `offset` gives the code, which is unique in the profile.

A decision needs only `filter` and `choose`. The other methods serve rechecks of one row, and explanations.
"""

from collections.abc import Container, Sequence
from functools import lru_cache
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import (
    MAX_NODE_SCORE,
    Codes,
    CustomFilter,
    Filter,
    Lack,
    Nearest,
    PluginError,
    Prepared,
    Score,
)
from berth_server.framework.cycle_state import ActiveFilter, CycleState, guarded, on_feasible, prepare, shifted
from berth_server.framework.profile import Profile
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

ALL: Final = slice(None)
"""As `rows`, selects the whole pool."""


class Ranked(Frozen):
    """The scores of the feasible rows."""

    rows: Rows
    """The feasible rows, ascending. The score arrays have the same order."""
    normalized: Sequence[Int64s]
    """One array of scores for each score plugin."""
    total: Int64s
    """The weighted sum of the scores."""
    costs: Int64s | None = None
    """A row with a lower cost goes first, whatever its total. See `framework.steering`."""

    def best(self) -> int:
        """Return the first row of `order`, or -1 if no row is feasible."""
        return int(self.rows[np.argmax(self.merit())]) if len(self.rows) else -1

    def merit(self) -> Int64s:
        """Return one number for each row that combines its cost and its total. Higher is better."""
        # One step of cost outweighs the highest total.
        return self.total if self.costs is None else self.total - self.costs * (self.total.max(initial=0) + 1)

    def order(self) -> Rows:
        """Return the positions in `rows`, best first. Ties are in name order."""
        return np.argsort(-self.merit(), kind="stable")


class Cycle:
    """Runs the plugins for one item on one view. Like the view, it is valid until the next await."""

    __slots__ = ("_prepared", "is_steered", "item", "profile", "view")

    def __init__(self, profile: Profile, item: Item, view: View) -> None:
        self.profile = profile
        self.item = item
        self.view = view
        self.is_steered = False
        """Whether the engine has already applied `framework.steering` to the row that it chose."""
        self._prepared: CycleState | None = None

    @property
    def cycle_state(self) -> CycleState:
        """The PreFilter results, computed on first use."""
        if self._prepared is None:
            self._prepared = prepare(self.profile, self.item, self.view)
        return self._prepared

    @cycle_state.setter
    def cycle_state(self, prepared: CycleState) -> None:
        self._prepared = prepared

    def filter(self, rows: Rows | slice = ALL) -> Codes:
        """Return each row's code: 0 if feasible, else 1 + the index in `profile.reasons` of its first rejection."""
        count = len(self.view.columns) if isinstance(rows, slice) else len(rows)
        codes = np.zeros(count, np.uint8)
        remaining: Rows | slice = rows
        feasible: Rows | slice = ALL  # the positions of the `remaining` rows in `codes`
        for plugin, offset, prepared in self.cycle_state.filters:
            verdict = guarded(plugin.NAME, plugin.filter, prepared, self.view, remaining)
            if not np.count_nonzero(verdict):
                continue
            # Later filters see only the rows that are still feasible, so each row keeps its first rejection.
            codes[feasible] = shifted(verdict, offset)
            feasible = np.flatnonzero(codes == 0)
            remaining = feasible if isinstance(rows, slice) else rows[feasible]
        return codes

    def filter_one(self, row: int, waived: Container[int] = ()) -> int:
        """Return the code of one row, as `filter` does, but ignore rejections whose code is in `waived`."""
        is_rejected = False
        for plugin, offset, prepared in self.cycle_state.filters:
            # A custom filter is promised only feasible rows. After a waived rejection, its failure is no error.
            if is_rejected and (custom := self.profile.custom_filters.get(plugin.NAME)) is not None:
                verdict = int(custom.filter_tentatively(prepared, self.view, np.array([row]))[0])
            else:
                verdict = self._verdict(plugin, prepared, row)
            if verdict:
                if verdict + offset not in waived:
                    return verdict + offset
                is_rejected = True
        return 0

    def filter_all(self, row: int) -> list[int]:
        """Run every filter on one row, and return the codes of all rejections."""
        if self.profile.custom_filters:  # `verdicts` knows which rejected rows a custom filter may see
            return [code for code in self.verdicts(slice(row, row + 1))[:, 0].tolist() if code]
        return [
            verdict + offset
            for plugin, offset, prepared in self.cycle_state.filters
            if (verdict := self._verdict(plugin, prepared, row))
        ]

    def reserve(self, row: int) -> Assumptions:
        """Run the Reserve plugins on a feasible row, and return the volumes and devices that they choose.

        This changes nothing. The caller stores the result with the reservation.
        """
        assumptions: Assumptions = ()
        for reserver in self.profile.reservers:
            for plugin, _, prepared in self.cycle_state.filters:
                if plugin is reserver:
                    assumptions += guarded(reserver.NAME, reserver.reserve, prepared, self.view, row)
        return assumptions

    def reservers(self) -> list[ActiveFilter]:
        """Return the filters of the Reserve plugins that apply to the item."""
        reservers = self.profile.reservers
        return [
            (plugin, offset, prepared) for plugin, offset, prepared in self.cycle_state.filters if plugin in reservers
        ]

    def reserve_if_possible(self, row: int) -> Assumptions:
        """Like `reserve`, for a row that may be infeasible. Return () if a Reserve plugin itself rejects the row."""
        is_rejected = any(self._verdict(plugin, prepared, row) for plugin, _, prepared in self.reservers())
        return () if is_rejected else self.reserve(row)

    def verdicts(self, rows: slice = ALL) -> NDArray[np.uint8]:
        """Run every filter on `rows`, also after a rejection. Return the codes as uint8[active filters, rows].

        A custom filter sees only the rows that pass the built-in filters, or that could once other items are gone.
        """
        row_count = len(self.view.columns.availability[rows])  # any column would do
        codes = np.zeros((len(self.cycle_state.filters), row_count), np.uint8)
        for line, (plugin, offset, prepared) in zip(codes, self.cycle_state.filters, strict=True):
            if (custom := self.profile.custom_filters.get(plugin.NAME)) is not None:
                verdict = self._custom_verdicts(custom, prepared, rows, codes)
            else:
                verdict = guarded(plugin.NAME, plugin.filter, prepared, self.view, rows)
            line[:] = shifted(verdict, offset)
        return codes

    def detail(self, row: int, code: int) -> str:
        """Explain why `row` was rejected with `code`."""
        plugin, own_code, prepared = self._of_code(code)
        return plugin.detail(prepared, self.view, row, own_code)

    def lacks(self, row: int, code: int) -> tuple[Lack, ...]:
        """Return the resources that `row` has too little of, if it was rejected for that with `code`."""
        plugin, own_code, prepared = self._of_code(code)
        capacity_filter = self.profile.capacity_filters.get(plugin.NAME)
        return () if capacity_filter is None else capacity_filter.lacks(prepared, self.view, row, own_code)

    def nearest(self, rows: Rows, code: int) -> Nearest | None:
        """Return the nearest miss among `rows`, which were all rejected with `code`."""
        plugin, own_code, prepared = self._of_code(code)
        return plugin.nearest(prepared, self.view, rows, own_code)

    def score(self, rows: Rows) -> Ranked:
        """Score `rows`, which must all be feasible. Raises PluginError if a score is out of range."""
        total = np.zeros(len(rows), np.int64)
        normalized = []
        for plugin, weight, prepared in self.cycle_state.scores:
            values = np.zeros(len(rows), np.int64)
            if prepared is not None and len(rows):
                values = self.scores_of(plugin, prepared, rows)
            normalized.append(values)
            total = total + values * weight
        return Ranked(rows, normalized, total)

    def raw(self, row: int) -> list[int]:
        """Return one row's raw score from each score plugin. A skipped plugin gives 0."""
        return [
            0 if prepared is None else int(guarded(plugin.NAME, plugin.raw, prepared, self.view, row))
            for plugin, _, prepared in self.cycle_state.scores
        ]

    def choose(self, codes: Codes | None = None) -> int:
        """Return the best feasible row, or -1. Pass the result of `filter` as `codes` to avoid filtering again."""
        codes = self.filter() if codes is None else codes
        leading = self.cycle_state.leading
        if leading is None:
            return self.best(codes)
        # The only score that applies is an ArgmaxScore, which finds its best row without scoring all rows: `measure`
        # gives the values to compare, and `leader` picks the row from them.
        plugin, prepared = leading
        measures = guarded(plugin.NAME, plugin.measure, prepared, self.view, ALL, codes == 0)
        return int(guarded(plugin.NAME, plugin.leader, prepared, self.view, measures))

    def best(self, codes: Codes, measures: Sequence[NDArray[Any]] | None = None) -> int:
        """Return the row with the highest sum of scores, or -1 if no row is feasible.

        If one of the score plugins is an ArgmaxScore, the best row can usually be found without ranking every row. Pass
        `measures` if the result of that plugin's `measure` is already known for all rows.
        """
        rows = np.flatnonzero(codes == 0) if np.count_nonzero(codes) else _all_rows(len(codes))
        if len(rows) == 1 and not self.profile.custom:
            return int(rows[0])  # a custom Score still runs, so that its errors do not depend on the call
        beside = self.cycle_state.beside  # set if an ArgmaxScore applies beside other scores
        if beside is None or not len(rows):
            return self.score(rows).best()
        # Add up the other scores, and let the ArgmaxScore find the best row with those sums. If it cannot, it returns
        # None, and all rows are ranked after all.
        position, leader = beside
        others: Int64s | None = None
        for index, (plugin, weight, prepared) in enumerate(self.cycle_state.scores):
            if prepared is not None and index != position:
                scores = self.scores_of(plugin, prepared, rows)
                weighted = scores if weight == 1 else scores * weight
                others = weighted if others is None else others + weighted
        assert others is not None, "`beside` implies that another score applies"
        _, weight, prepared = self.cycle_state.scores[position]
        if measures is None:
            measures = guarded(leader.NAME, leader.measure, prepared, self.view, ALL, codes == 0)
        feasible_measures = measures if len(rows) == len(codes) else [measure[rows] for measure in measures]
        leader_row = guarded(leader.NAME, leader.leader_beside, prepared, self.view, feasible_measures, others, weight)
        return self.score(rows).best() if leader_row is None else int(rows[leader_row])

    def scores_of(self, plugin: Score, prepared: Prepared, rows: Rows) -> Int64s:
        """Return one plugin's normalized scores of `rows`. Raises PluginError if a score is out of range."""
        keys = guarded(plugin.NAME, plugin.score, prepared, self.view, rows)
        return _checked(plugin.NAME, guarded(plugin.NAME, plugin.normalize, keys), len(rows))

    def _custom_verdicts(self, plugin: CustomFilter, prepared: Prepared, rows: slice, earlier: Codes) -> Codes:
        """Return a custom filter's verdict on each row. `earlier` has the codes of the filters that have run before.

        The filter runs normally on the feasible rows. It runs tentatively, with its failures ignored, on the rows that
        only other items or other custom filters rule out. The remaining rows get 0.
        """
        profile = self.profile
        rejected = earlier.max(axis=0)
        # For each code: whether it comes from a built-in filter, and no eviction can end it.
        lasting = [
            name not in profile.custom and code not in profile.resolvable
            for code, (name, _) in enumerate(profile.reasons, 1)
        ]
        verdict = on_feasible(plugin.filter, prepared, self.view, rows, rejected)
        is_lasting_code = np.array([False, *lasting])  # the code 0 is no rejection
        has_lasting_rejection = is_lasting_code[earlier].any(axis=0)
        tentative = np.flatnonzero((rejected != 0) & ~has_lasting_rejection)
        tentative_rows = tentative + (rows.start or 0)  # from positions within the slice to rows of the pool
        verdict[tentative] = plugin.filter_tentatively(prepared, self.view, tentative_rows)
        return verdict

    def _verdict(self, plugin: Filter, prepared: Prepared, row: int) -> int:
        """Return one filter's own code for one row."""
        by_row = self.profile.row_filters.get(plugin.NAME)
        if by_row is not None:
            return int(guarded(plugin.NAME, by_row.filter_row, prepared, self.view, row))
        return int(guarded(plugin.NAME, plugin.filter, prepared, self.view, slice(row, row + 1))[0])

    def _of_code(self, code: int) -> tuple[Filter, int, Prepared]:
        """Return the filter that a code of the profile belongs to, that filter's own code, and its prepared value."""
        for plugin, offset, prepared in self.cycle_state.filters:
            if offset < code <= offset + len(plugin.REASONS):
                return plugin, code - offset, prepared
        raise AssertionError(f"code {code} belongs to no filter of this cycle")


@lru_cache(maxsize=16)
def _all_rows(count: int) -> Rows:
    rows = np.arange(count)
    rows.flags.writeable = False
    return rows


def _checked(plugin: str, values: Any, count: int) -> Int64s:
    """Return a plugin's normalized scores. Raises PluginError unless they are `count` integers from 0 to 100."""
    if not isinstance(values, np.ndarray) or values.dtype != np.int64 or values.shape != (count,):
        described = f"{values.dtype}{list(values.shape)}" if isinstance(values, np.ndarray) else type(values).__name__
        raise PluginError(plugin, f"a score must be int64[{count}], not {described}")
    # Read as unsigned, negative values are larger than all others, so one pass checks both bounds.
    unsigned = values.view(np.uint64)
    if unsigned.item(unsigned.argmax()) > MAX_NODE_SCORE:
        raise PluginError(plugin, f"a score is outside 0..{MAX_NODE_SCORE}")
    return values
