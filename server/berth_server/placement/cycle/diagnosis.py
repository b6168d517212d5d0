"""The verdict on a whole pool, in counts. Its text is what a waiting item's status carries.

The text holds reason words and counts only, so its length depends on the code and never on users' data, and it tells
nothing about other tenants. Names and numbers stand beside it.
"""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from berth_server.api.results import Diagnosis, ReasonCount
from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle
from berth_server.framework.kind import Messages
from berth_server.objects.candidate import CandidateRef
from berth_server.state.view import Rows

EMPTY_DIAGNOSIS = Diagnosis(0, 0, (), "")


def diagnose(cycle: Cycle, codes: Codes, words: Messages, caveats: Sequence[str] = ()) -> Diagnosis:
    """Count the reasons, and find for each the candidate that comes nearest to fitting."""
    diagnosis = _of_counts(cycle, np.bincount(codes, minlength=1).tolist(), codes, words)
    return replace(diagnosis, caveats=tuple(caveats)) if caveats else diagnosis


def diagnose_rows(cycle: Cycle, rows: Rows, codes: Codes, words: Messages, *, nearest: bool) -> Diagnosis:
    """Do the same for some rows of the pool; the codes are theirs. `nearest`: find those candidates, too."""
    considered = len(rows)
    ranked = _ranked(np.bincount(codes, minlength=1).tolist())
    reasons = tuple(_reason(cycle, rows[codes == code] if nearest else None, code, -count) for count, code in ranked)
    feasible = considered - sum(-count for count, _ in ranked)
    return Diagnosis(considered, feasible, reasons, "" if feasible else message(considered, reasons, words))


def summarize(cycle: Cycle, counts: Sequence[int], words: Messages) -> Diagnosis:
    """Return the diagnosis of a decision: counts alone. `counts[code]` rows have that code."""
    return _of_counts(cycle, counts, None, words)


def _of_counts(cycle: Cycle, counts: Sequence[int], codes: Codes | None, words: Messages) -> Diagnosis:
    considered, feasible = len(cycle.view.columns), counts[0]
    if feasible == considered:
        return Diagnosis(considered, feasible, (), "" if feasible else message(0, (), words))
    reasons = tuple(
        _reason(cycle, None if codes is None else np.flatnonzero(codes == code), code, -count)
        for count, code in _ranked(counts)
    )
    return Diagnosis(considered, feasible, reasons, "" if feasible else message(considered, reasons, words))


def message(considered: int, reasons: tuple[ReasonCount, ...], words: Messages) -> str:
    """Write the text of an item that waits: `0/12 runtime pods: 7 InsufficientCapacity, 5 StaleHeartbeat`."""
    listed = ", ".join(f"{reason.count} {words.phrases.get(reason.reason, reason.reason)}" for reason in reasons)
    return f"0/{considered} {words.candidates}: {listed or words.none}"


def of_fault(reason: str, detail: str) -> Diagnosis:
    """Return the diagnosis of an item that can't be judged on any candidate, and why."""
    return Diagnosis(0, 0, (ReasonCount("", reason, 0, nearest_miss=detail),), reason)


def _ranked(counts: Sequence[int]) -> list[tuple[int, int]]:
    """Return (-count, code), by count, then in the order of the filter chain, which is the order of the codes."""
    return sorted((-count, code) for code, count in enumerate(counts) if code and count)


def _reason(cycle: Cycle, rows: Rows | None, code: int, count: int) -> ReasonCount:
    plugin, reason = cycle.profile.reasons[code - 1]
    found = None if rows is None else cycle.nearest(rows, code)
    if found is None:
        return ReasonCount(plugin, reason, count)
    columns = cycle.view.columns
    nearest = CandidateRef(columns.names[found.row], columns.uids[found.row]) if found.row >= 0 else None
    return ReasonCount(plugin, reason, count, found.says, nearest, found.lacks)
