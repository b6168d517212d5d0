"""The advice for a kind whose candidates are all meant for its items, as Runtime Pods are for Runs."""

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
    """The cause is all that keeps the item from the candidate that the fewest filters reject."""

    unavailable: Sequence[str] = ()
    """The reasons whose details change all the time, such as the age of a heartbeat."""

    @override
    def obstacle(self, cycle: Cycle, verdicts: Codes) -> tuple[Cause, int]:
        row = _nearest(cycle, verdicts)
        codes = [code for code in verdicts[:, row].tolist() if code]
        shared, own = zip(*(_phrases(cycle, row, code, self.unavailable) for code in codes), strict=True)
        _, reason = cycle.profile.reasons[codes[0] - 1]
        detail = "; ".join(own)
        return Cause(reason, detail, summary="; ".join(shared), detail=detail), row


def in_words(reason: str) -> str:
    """Turn `StaleHeartbeat` into `stale heartbeat`."""
    return _WORD_START.sub(" ", reason).lower()


def _nearest(cycle: Cycle, verdicts: Codes) -> int:
    against = np.count_nonzero(verdicts, axis=0)
    rows = np.flatnonzero(against == against.min())
    ranks = []
    while len(rows):
        codes = verdicts[:, rows[0]]
        alike = (verdicts[:, rows] == codes[:, np.newaxis]).all(axis=0)
        ranks.append(_rank(cycle, rows[alike], codes[codes > 0].tolist()))
        rows = rows[~alike]
    return min(ranks)[-1]


def _rank(cycle: Cycle, rows: Rows, codes: list[int]) -> tuple[float, float, int]:
    """Rank the best of rows with the same rejections: the smallest shortage first. The last element is that row."""
    misses = [miss for code in codes if (miss := cycle.nearest(rows, code)) and miss.row >= 0]
    short = next((miss for miss in misses if miss.lacks), None)
    if short is None:
        return inf, 0.0, misses[0].row if misses else int(rows[0])
    return len(short.lacks), sum(1 - lack.free / max(lack.needs, 1) for lack in short.lacks), short.row


def _phrases(cycle: Cycle, row: int, code: int, unavailable: Sequence[str]) -> tuple[str, str]:
    """Word a rejection twice: for all items that have it, and for this one."""
    plugin, reason = cycle.profile.reasons[code - 1]
    miss = cycle.nearest(np.array([row]), code)
    general = in_words(reason)
    if plugin in cycle.profile.custom:
        general = f"{reason} (plugin {plugin})"
    elif miss and miss.lacks:
        general = f"insufficient {' and '.join(lack.resource for lack in miss.lacks)}"
    elif miss and miss.note and reason not in unavailable:
        # The result of a row-local filter comes from the candidate itself, which many items run into.
        is_local = any(plugin == each.NAME and each.ROW_LOCAL for each in cycle.profile.filters)
        return miss.note if is_local else general, miss.note
    return general, general
