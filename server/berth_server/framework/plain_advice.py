"""The default advice of a Kind: it names why an item does not fit, and proposes no remedy.

It suits a kind whose candidates are all meant for its items, as Runtime Pods are for Runs. It picks the candidate (a
row of the pool) that comes nearest to fitting, and lists all rejections of that candidate, for example
`stale heartbeat; insufficient cpu`. `verdicts` has every filter's code for every row, and 0 means no rejection.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf
from typing import Final, NamedTuple

import numpy as np
from typing_extensions import override

from berth_server.framework.advice import KindAdvice
from berth_server.framework.contracts import FEASIBLE, NO_ROW, Codes, Nearest
from berth_server.framework.cycle import Cycle
from berth_server.objects.advice import Cause
from berth_server.state.view import Rows

_WORD_START: Final = re.compile(r"(?<=[a-z])(?=[A-Z])")


class _Distance(NamedTuple):
    """How far a row is from fitting the item. As a sort key, it puts the nearest row first."""

    lacking_resources: float
    """The number of resources that the row lacks. It is infinite if the row is not rejected for its capacity."""
    missing_fractions: float
    """The sum of the missing parts of the requests: 0.25 if 3 of 4 CPUs are free."""
    row: int


class _RejectionPhrases(NamedTuple):
    """Two ways to describe one rejection."""

    general: str
    """A phrase that many items can share."""
    specific: str
    """The phrase for this item."""


@dataclass(frozen=True)
class PlainAdvice(KindAdvice):
    """Gives as the cause all rejections of the candidate that the fewest filters reject."""

    reasons_without_detail: Sequence[str] = ()
    """The reasons whose details are left out, because they change all the time, as the age of a heartbeat does."""

    @override
    def obstacle(self, cycle: Cycle, verdicts: Codes) -> tuple[Cause, int]:
        row = _nearest_row(cycle, verdicts)
        codes = _rejections_of(verdicts, row)
        phrases = [_describe_rejection(cycle, row, code, self.reasons_without_detail) for code in codes]
        summary = "; ".join(phrase.general for phrase in phrases)
        detail = "; ".join(phrase.specific for phrase in phrases)
        _plugin, first_reason = cycle.profile.reasons[codes[0] - 1]  # codes start at 1
        return Cause(first_reason, detail, summary=summary, detail=detail), row


def in_words(reason: str) -> str:
    """Turn `StaleHeartbeat` into `stale heartbeat`."""
    return _WORD_START.sub(" ", reason).lower()


def _rejections_of(verdicts: Codes, row: int) -> list[int]:
    """Return the codes of all rejections of a row, in the order of the filters."""
    return [code for code in verdicts[:, row].tolist() if code != FEASIBLE]


def _nearest_row(cycle: Cycle, verdicts: Codes) -> int:
    """Return the row with the fewest rejections. Among those, the one that lacks the least capacity wins."""
    rejection_counts = np.count_nonzero(verdicts, axis=0)
    remaining_rows = np.flatnonzero(rejection_counts == rejection_counts.min())

    # A filter can compare only rows that it has rejected for the same reason. So take the first remaining row together
    # with all rows that have the same rejections, find the nearest of those, and repeat.
    distances = []
    while len(remaining_rows):
        first_row = remaining_rows[0]
        is_equal = verdicts[:, remaining_rows] == verdicts[:, [first_row]]  # [filters, remaining rows]
        has_same_rejections = is_equal.all(axis=0)
        codes = _rejections_of(verdicts, first_row)
        distances.append(_shortest_distance(cycle, remaining_rows[has_same_rejections], codes))
        remaining_rows = remaining_rows[~has_same_rejections]
    return min(distances).row


def _shortest_distance(cycle: Cycle, rows: Rows, codes: list[int]) -> _Distance:
    """Return the distance of the nearest of some rows, which all have the rejections `codes`."""
    misses = _nearest_misses(cycle, rows, codes)
    for miss in misses:
        if miss.lacks:
            missing_fractions = sum(1 - lack.free / max(lack.needs, 1) for lack in miss.lacks)
            return _Distance(len(miss.lacks), missing_fractions, miss.row)

    row = misses[0].row if misses else int(rows[0])
    return _Distance(lacking_resources=inf, missing_fractions=0.0, row=row)


def _nearest_misses(cycle: Cycle, rows: Rows, codes: list[int]) -> list[Nearest]:
    """Ask the filter of each code which row comes nearest to passing it. Leave out the filters that name no row."""
    misses = []
    for code in codes:
        miss = cycle.nearest(rows, code)
        if miss is not None and miss.row > NO_ROW:
            misses.append(miss)
    return misses


def _describe_rejection(cycle: Cycle, row: int, code: int, reasons_without_detail: Sequence[str]) -> _RejectionPhrases:
    plugin_name, reason = cycle.profile.reasons[code - 1]
    miss = cycle.nearest(np.array([row]), code)

    if plugin_name in cycle.profile.custom:
        phrase = f"{reason} (plugin {plugin_name})"
        return _RejectionPhrases(phrase, phrase)

    if miss is not None and miss.lacks:
        resources = " and ".join(lack.resource for lack in miss.lacks)
        phrase = f"insufficient {resources}"
        return _RejectionPhrases(phrase, phrase)

    phrase = in_words(reason)
    if miss is None or not miss.note or reason in reasons_without_detail:
        return _RejectionPhrases(phrase, phrase)

    # A row-local filter's note describes the candidate itself, so it also holds for the other items.
    if _is_row_local(cycle, plugin_name):
        return _RejectionPhrases(general=miss.note, specific=miss.note)
    return _RejectionPhrases(general=phrase, specific=miss.note)


def _is_row_local(cycle: Cycle, filter_name: str) -> bool:
    return any(plugin.ROW_LOCAL for plugin in cycle.profile.filters if filter_name == plugin.NAME)
