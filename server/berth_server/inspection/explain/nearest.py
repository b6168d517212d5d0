"""Finds the candidate that comes nearest to fitting an item when all filters are counted.

A diagnosis counts each candidate under its first rejection only, so its nearest misses may fail later filters too. A
row is the index of a candidate, and a code is the number of a rejection reason.
"""

import numpy as np

from berth_server.api.explanation import NearestCandidate
from berth_server.framework.cycle import Cycle
from berth_server.framework.kind import Kind
from berth_server.placement.cycle.nearest_miss import with_nearest_miss
from berth_server.placement.cycle.rows import candidate_at
from berth_server.state.view import Rows

_Rank = tuple[int, int, int, float, int]


def nearest_candidate(kind: Kind, cycle: Cycle, now: int) -> NearestCandidate | None:
    """Return the candidate that the fewest filters reject, or None if one is feasible or the pool is empty.

    Ties go to a candidate that the item selects, then to one that lacks only capacity, then to the smallest shortage.
    """
    verdicts = cycle.verdicts()
    against = np.count_nonzero(verdicts, axis=0)
    if not len(against) or not against.min():
        return None
    rows, ranks = np.flatnonzero(against == against.min()), []
    while len(rows):
        codes = verdicts[:, rows[0]]
        alike = (verdicts[:, rows] == codes[:, np.newaxis]).all(axis=0)
        ranks.append(_rank(kind, cycle, rows[alike], codes[codes > 0].tolist()))
        rows = rows[~alike]
    row = min(ranks)[-1]
    reasons = [with_nearest_miss(kind, cycle, np.array([row]), code, now) for code in verdicts[:, row].tolist() if code]
    return NearestCandidate(candidate_at(cycle, row), reasons)


def _rank(kind: Kind, cycle: Cycle, rows: Rows, codes: list[int]) -> _Rank:
    """Rank the best of `rows`, which all have the rejections `codes`. The last element is that row."""
    reasons = [cycle.profile.reasons[code - 1][1] for code in codes]
    unselected = sum(reason in kind.messages.selectors for reason in reasons)
    misses = [
        culprit
        for code, reason in zip(codes, reasons, strict=True)
        if (culprit := kind.messages.culprit(cycle.item, cycle.view, rows, reason) or cycle.nearest(rows, code))
        and culprit.row >= 0
    ]
    short = next((miss for miss in misses if miss.lacks), None)
    if short is None:
        return unselected, 1, 0, 0.0, misses[0].row if misses else int(rows[0])
    return unselected, 0, len(short.lacks), sum(1 - lack.free / max(lack.needs, 1) for lack in short.lacks), short.row
