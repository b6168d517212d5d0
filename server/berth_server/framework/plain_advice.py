"""The default advice of a Kind: it names why an item does not fit, and proposes no remedy.

It suits a kind whose candidates are all meant for its items, as Runtime Pods are for Runs. It picks the candidate (a
row of the pool) that comes nearest to fitting, and lists all rejections of that candidate, for example
`stale heartbeat; insufficient cpu`. `verdicts` has every filter's code for every row, and 0 means no rejection.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf
from typing import Final

import numpy as np
from typing_extensions import override

from berth_server.framework.advice import KindAdvice
from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle
from berth_server.objects.advice import Cause
from berth_server.state.view import Rows

_WORD_START: Final = re.compile(r"(?<=[a-z])(?=[A-Z])")


@dataclass(frozen=True)
class PlainAdvice(KindAdvice):
    """Gives as the cause all rejections of the candidate that the fewest filters reject."""

    unavailable: Sequence[str] = ()
    """The reasons whose details are left out, because they change all the time, as the age of a heartbeat does."""

    @override
    def obstacle(self, cycle: Cycle, verdicts: Codes) -> tuple[Cause, int]:
        row = _nearest_row(cycle, verdicts)
        codes = [code for code in verdicts[:, row].tolist() if code]
        general, specific = zip(*(_phrases(cycle, row, code, self.unavailable) for code in codes), strict=True)
        first_code = codes[0]
        _plugin, reason = cycle.profile.reasons[first_code - 1]  # codes start at 1
        detail = "; ".join(specific)
        return Cause(reason, detail, summary="; ".join(general), detail=detail), row


def in_words(reason: str) -> str:
    """Turn `StaleHeartbeat` into `stale heartbeat`."""
    return _WORD_START.sub(" ", reason).lower()


def _nearest_row(cycle: Cycle, verdicts: Codes) -> int:
    """Return the row with the fewest rejections. Among those, the one that lacks the least capacity wins."""
    rejection_counts = np.count_nonzero(verdicts, axis=0)
    rows = np.flatnonzero(rejection_counts == rejection_counts.min())
    ranks = []
    # A filter can compare only rows that it has rejected for the same reason, so rank each set of equal rows by itself.
    while len(rows):
        codes = verdicts[:, rows[0]]
        has_same_codes = (verdicts[:, rows] == codes[:, np.newaxis]).all(axis=0)
        ranks.append(_rank(cycle, rows[has_same_codes], codes[codes > 0].tolist()))
        rows = rows[~has_same_codes]
    _resources, _fractions, row = min(ranks)
    return row


def _rank(cycle: Cycle, rows: Rows, codes: list[int]) -> tuple[float, float, int]:
    """Return the sort key of the best of some rows, which all have the rejections `codes`. Smaller is nearer.

    The key is (the number of resources that the row lacks, the sum of the missing fractions, the row). A row that does
    not lack capacity goes last.
    """
    # Each filter names the row that comes nearest to passing it. It gives the row -1 if none is nearer than the others.
    misses = [miss for code in codes if (miss := cycle.nearest(rows, code)) and miss.row >= 0]
    shortage = next((miss for miss in misses if miss.lacks), None)
    if shortage is None:
        return inf, 0.0, misses[0].row if misses else int(rows[0])
    missing_fractions = sum(1 - lack.free / max(lack.needs, 1) for lack in shortage.lacks)
    return len(shortage.lacks), missing_fractions, shortage.row


def _phrases(cycle: Cycle, row: int, code: int, unavailable: Sequence[str]) -> tuple[str, str]:
    """Return two phrases for a rejection: a general one that many items can share, and one for this item."""
    plugin, reason = cycle.profile.reasons[code - 1]
    miss = cycle.nearest(np.array([row]), code)  # has the resources that the row `lacks`, or else a `note`
    general = in_words(reason)
    if plugin in cycle.profile.custom:
        general = f"{reason} (plugin {plugin})"
    elif miss and miss.lacks:
        general = f"insufficient {' and '.join(lack.resource for lack in miss.lacks)}"
    elif miss and miss.note and reason not in unavailable:
        # A row-local filter's note describes the candidate itself, so it also holds for the other items.
        is_local = any(plugin == active.NAME and active.ROW_LOCAL for active in cycle.profile.filters)
        return (miss.note if is_local else general), miss.note
    return general, general
