"""The totals of one class of items by row, where every score is known row by row and scaled by its ends.

What depends on use is computed again for the rows that changed; what depends on labels and status alone is kept whole;
all of it is scaled again only when the least or the largest key among feasible rows moves. The same expressions serve
all rows and one.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.by_row import FEW, RowChain, RowScores, row_chain, row_scores
from berth_server.framework.contracts import Codes, Prepared
from berth_server.framework.cycle_state import CycleState, SpeakingFilter, guarded
from berth_server.framework.fast_paths import IncrementalScore
from berth_server.framework.profile import Profile
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_INFEASIBLE: Final = -1
_ALL: Final = slice(None)
_NONE: Final = np.uint8(0)
_ONE: Final = np.uint8(1)
_FEW: Final = 4
"""Up to so many changed rows are cheaper one by one, as slices, than together."""

SpeakingScore = tuple[IncrementalScore, int, Prepared]
Ends = tuple[int, int]


@dataclass(frozen=True, slots=True)
class Chain:
    """The filters that speak, parted by whether their verdicts depend on use."""

    fixed: list[SpeakingFilter]
    moving: list[SpeakingFilter]


@dataclass(slots=True)
class Scored:
    """Verdicts and totals of a class. `total` int64[N]: -1 where a row is not feasible."""

    chain: Chain
    fixed: list[SpeakingScore]
    moving: list[SpeakingScore]
    fixed_codes: Codes
    fixed_keys: list[Int64s]
    moving_keys: list[Int64s]
    ends: list[Ends]
    """Of the fixed scores, then of the moving ones."""
    base: Int64s
    """The weighted sum of the fixed scores."""
    base_ends: list[Ends] | None
    """The ends that `base` was scaled by."""
    total: Int64s
    is_scaled: bool
    """Any score looks at the ends."""
    moves_ends: bool
    """One does whose keys depend on use."""
    by_row: tuple[RowChain, RowScores] | None
    """What depends on use, if all of it can be asked about one row."""

    def best(self) -> int:
        """Return the row with the highest total, of several the first in name order; -1: none is feasible."""
        if not len(self.total):
            return -1
        row = int(self.total.argmax())
        return row if self.total[row] >= 0 else -1

    def patch(self, view: View, changed: Sequence[int], codes: Codes) -> None:
        """Look at the rows that changed again; `codes` is brought up to date in place."""
        if self.by_row is not None and len(changed) <= FEW:
            # Every row is looked at, also after one that moves the ends.
            moves = [self._patch_row(*self.by_row, view, row, codes) for row in changed]
            if any(moves):
                self.scale(codes)
            return
        parts: list[Rows | slice] = [slice(row, row + 1) for row in changed]
        if len(changed) > _FEW:
            parts = [np.array(changed, np.intp)]
        is_rescaled = False
        for rows in parts:
            before = codes[rows].copy()
            found = _judge(self.chain.moving, view, rows, self.fixed_codes[rows])
            codes[rows] = found
            for (plugin, _, prepared), keys in zip(self.moving, self.moving_keys, strict=True):
                keys[rows] = guarded(plugin.NAME, plugin.score, prepared, view, rows)
            feasible = found == 0
            if self.is_scaled and (self.moves_ends or ((before == 0) != feasible).any()):
                is_rescaled = True
            else:
                self.total[rows] = np.where(feasible, self.base[rows] + self._moving_sum(rows), _INFEASIBLE)
        if is_rescaled:
            self.scale(codes)

    def _patch_row(self, chain: RowChain, scores: RowScores, view: View, row: int, codes: Codes) -> bool:
        """Do as `patch` for one row; return whether all of it must be scaled again."""
        before, code = codes.item(row), chain.judge(view, row, code=self.fixed_codes.item(row))
        codes[row] = code
        sum_of_moving = 0
        for (score, weight, prepared), keys in zip(scores, self.moving_keys, strict=True):
            keys[row] = key = guarded(score.NAME, score.score_row, prepared, view, row)
            sum_of_moving += key * weight
        if self.is_scaled and (before == 0) != (code == 0) and self._ends_may_move(row, codes):
            return True
        self.total[row] = _INFEASIBLE if code else self.base.item(row) + sum_of_moving
        return False

    def _ends_may_move(self, row: int, codes: Codes) -> bool:
        """Whether the ends of a fixed score may move now that `row` has joined or left those that are feasible.

        Where nothing is feasible the ends are those of the last row that was, so one that joins with its key changes
        nothing.
        """
        joins = codes.item(row) == 0
        for (plugin, _, _), keys, (low, high) in zip(self.fixed, self.fixed_keys, self.ends, strict=False):
            key = keys.item(row)
            # One that leaves may have been the only one at its end, unless all are alike.
            stays = low <= key <= high if joins else low == high or low < key < high
            if plugin.SCALED and not stays:
                return True
        return False

    def scale(self, codes: Codes) -> None:
        """Scale all keys by their ends among feasible rows, and sum up."""
        feasible = codes == 0
        count = int(np.count_nonzero(feasible))
        everywhere, anywhere = count == len(codes), count > 0
        self.ends = [
            _ends(keys, feasible, everywhere=everywhere) if plugin.SCALED and anywhere else (0, 0)
            for (plugin, _, _), keys in zip(
                (*self.fixed, *self.moving), (*self.fixed_keys, *self.moving_keys), strict=True
            )
        ]
        ends = self.ends[: len(self.fixed)]
        if self.base_ends != ends:
            self.base, self.base_ends = _sum(self.fixed, self.fixed_keys, ends, len(codes)), ends
        total = self.base + self._moving_sum(_ALL)
        self.total = total if everywhere else np.where(feasible, total, _INFEASIBLE)

    def _moving_sum(self, rows: Rows | slice) -> Any:
        ends = self.ends[len(self.fixed) :]
        found: Any = None
        for (plugin, weight, _), keys, (low, high) in zip(self.moving, self.moving_keys, ends, strict=True):
            scores = guarded(plugin.NAME, plugin.scale, keys[rows], low, high)
            weighted = scores if weight == 1 else scores * weight
            found = weighted if found is None else found + weighted
        return 0 if found is None else found


def scored(profile: Profile, cycle_state: CycleState, view: View) -> tuple[Scored, Codes] | None:
    """Judge and score all rows; None if some score is not known row by row."""
    scores: list[SpeakingScore] = []
    if not cycle_state.row_local:
        return None
    for plugin, (_, weight, prepared) in zip(profile.patched, cycle_state.scores, strict=True):
        if prepared is None:
            continue
        if plugin is None:
            return None
        scores.append((plugin, weight, prepared))
    chain = Chain(
        [each for each in cycle_state.filters if each[0].NAME in profile.fixed],
        [each for each in cycle_state.filters if each[0].NAME not in profile.fixed],
    )
    size = len(view.columns)
    fixed = [each for each in scores if each[0].FIXED]
    moving = [each for each in scores if not each[0].FIXED]
    by_row, by_score = row_chain(profile, chain.moving), row_scores(profile, moving)
    fixed_codes = _judge(chain.fixed, view, _ALL, np.zeros(size, np.uint8))
    codes = _judge(chain.moving, view, _ALL, fixed_codes).copy()
    result = Scored(
        chain=chain,
        fixed=fixed,
        moving=moving,
        fixed_codes=fixed_codes,
        fixed_keys=_keys(fixed, view),
        moving_keys=[keys.copy() for keys in _keys(moving, view)],
        ends=[],
        base=np.zeros(size, np.int64),
        base_ends=None,
        total=np.zeros(size, np.int64),
        is_scaled=any(plugin.SCALED for plugin, _, _ in scores),
        moves_ends=any(plugin.SCALED for plugin, _, _ in moving),
        by_row=None if by_row is None or by_score is None else (by_row, by_score),
    )
    result.scale(codes)
    return result, codes


def _keys(scores: Sequence[SpeakingScore], view: View) -> list[Int64s]:
    if not len(view.columns):
        return [np.zeros(0, np.int64) for _ in scores]
    return [guarded(plugin.NAME, plugin.score, prepared, view, _ALL) for plugin, _, prepared in scores]


def _judge(filters: Sequence[SpeakingFilter], view: View, rows: Rows | slice, codes: Codes) -> Codes:
    """Return the code of each row's first rejection in the order of the profile: that is the least one but 0."""
    for plugin, offset, prepared in filters:
        verdict: Codes = guarded(plugin.NAME, plugin.filter, prepared, view, rows)
        if not np.count_nonzero(verdict):
            continue
        own = np.where(verdict, verdict + np.uint8(offset), _NONE) if offset else verdict
        if not np.count_nonzero(codes):
            codes = own
            continue
        # One less wraps 0 to the largest, so that the least is the first rejection.
        codes = np.minimum(codes - _ONE, own - _ONE) + _ONE
    return codes


def _ends(keys: Int64s, feasible: NDArray[np.bool_], *, everywhere: bool) -> Ends:
    """Return the ends of the keys of feasible rows, of which there are some."""
    low, high = int(keys.min()), int(keys.max())
    if everywhere or low == high:
        return low, high
    kept = keys[feasible]
    return int(kept.min()), int(kept.max())


def _sum(scores: Sequence[SpeakingScore], keys: Sequence[Int64s], ends: Sequence[Ends], size: int) -> Int64s:
    total: Int64s | None = None
    for (plugin, weight, _), own, (low, high) in zip(scores, keys, ends, strict=True):
        weighted = guarded(plugin.NAME, plugin.scale, own, low, high) * weight
        total = weighted if total is None else total + weighted
    return np.zeros(size, np.int64) if total is None else total
