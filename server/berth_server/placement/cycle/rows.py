"""Turns the arrays of a scheduling cycle into the candidates, scores and rejections of an API result.

A row is the index of a candidate in those arrays. A code is the number of a rejection reason, and code 0 means that the
candidate is feasible.
"""

from typing import Final

import numpy as np

from berth_server.api import results
from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle, Ranked
from berth_server.framework.steering import steering_of
from berth_server.objects.candidate import CandidateRef

_MAX_DETAIL: Final = 2048
"""A detail can quote any text of a manifest, and is repeated for up to 1,000 rows."""


def candidate_at(cycle: Cycle, row: int) -> CandidateRef:
    """Return the candidate of a row."""
    return CandidateRef(cycle.view.columns.names[row], cycle.view.columns.uids[row])


def rejection_at(cycle: Cycle, row: int, code: int) -> results.Rejection:
    """Return the readable form of rejection `code` for `row`."""
    plugin, reason = cycle.profile.reasons[code - 1]  # codes begin at 1
    return results.Rejection(plugin, reason, cycle.detail(row, code)[:_MAX_DETAIL], cycle.lacks(row, code))


def best_rows(cycle: Cycle, ranked: Ranked, limit: int) -> list[results.ScoredCandidate]:
    """Return the best `limit` rows with all their scores."""
    return [_scored(cycle, ranked, position) for position in ranked.order()[:limit].tolist()]


def filter_row(cycle: Cycle, codes: Codes, row: int, *, all_plugins: bool) -> results.FilterRow:
    """Return a row with its first rejection. With `all_plugins`, include the rejections of all plugins."""
    code = int(codes[row])
    if not code:
        return results.FilterRow(candidate_at(cycle, row), [])
    rejections = cycle.filter_all(row) if all_plugins else [code]
    return results.FilterRow(candidate_at(cycle, row), [rejection_at(cycle, row, code) for code in rejections])


def named_rows(cycle: Cycle, codes: Codes, ranked: Ranked, names: list[str]) -> list[results.ScoredCandidate]:
    """Return the named rows: feasible ones best first, then the others in name order with their rejections."""
    wanted = {cycle.view.columns.row_of_name[name] for name in names}
    order = ranked.order()  # the positions in `ranked.rows`, best first
    is_wanted = np.zeros(len(codes), np.bool_)
    is_wanted[list(wanted)] = True
    rows_best_first = ranked.rows[order]
    wanted_positions = order[is_wanted[rows_best_first]]
    feasible = [_scored(cycle, ranked, position) for position in wanted_positions.tolist()]
    rejected = [
        results.ScoredCandidate(candidate_at(cycle, row), rejection=rejection_at(cycle, row, int(codes[row])))
        for row in sorted(wanted)
        if codes[row]
    ]
    return feasible + rejected


def _scored(cycle: Cycle, ranked: Ranked, position: int) -> results.ScoredCandidate:
    """Return a feasible row with its scores. `position` is its index in the arrays of `ranked`."""
    row = ranked.rows.item(position)
    scores = [
        results.PluginScore(plugin.NAME, raw, normalized.item(position), weight)
        for (plugin, weight), raw, normalized in zip(
            cycle.profile.scores, cycle.raw(row), ranked.normalized, strict=True
        )
    ]
    # A row has a cost if a waiting gang wants its capacity. Steering then ranks it lower, and `steered` says why.
    has_cost = ranked.costs is not None and ranked.costs.item(position) > 0
    steering = steering_of(cycle) if has_cost else None
    steered = "" if steering is None else steering.detail(row)
    return results.ScoredCandidate(candidate_at(cycle, row), ranked.total.item(position), scores, steered=steered)
