"""Turns the arrays of a scheduling cycle into the candidates, scores and rejections of an API result.

A row is the index of a candidate in those arrays. A code is the number of a rejection reason, and code 0 means that the
candidate is feasible.
"""

from typing import Final

import numpy as np
from msgspec.structs import replace

from berth_server.api import results
from berth_server.framework.cycle import Cycle, Ranked
from berth_server.framework.extension_points import FEASIBLE, Codes, WordedScore
from berth_server.framework.fast_paths import implements
from berth_server.framework.steering import steering_of
from berth_server.objects.candidate import CandidateRef

_MAX_DETAIL: Final = 2048
"""A detail can quote any text of a manifest, and is repeated for up to 1,000 rows."""


def candidate_at(cycle: Cycle, row: int) -> CandidateRef:
    """Return the candidate of a row."""
    return CandidateRef(cycle.view.columns.names[row], cycle.view.columns.uids[row])


def plugin_and_reason(cycle: Cycle, code: int) -> tuple[str, str]:
    """Return the name of the plugin and the reason that a rejection's code stands for."""
    return cycle.profile.reasons[code - 1]  # the list has no entry for FEASIBLE


def code_of_reason(cycle: Cycle, plugin: str, reason: str) -> int:
    """Return the code of a plugin's reason. This is the inverse of `plugin_and_reason`."""
    return cycle.profile.reasons.index((plugin, reason)) + 1


def rejection_at(cycle: Cycle, row: int, code: int) -> results.Rejection:
    """Return the readable form of rejection `code` for `row`."""
    plugin, reason = plugin_and_reason(cycle, code)
    return results.Rejection(plugin, reason, cycle.detail(row, code)[:_MAX_DETAIL], cycle.lacks(row, code))


def best_rows(cycle: Cycle, ranked: Ranked, limit: int) -> list[results.ScoredCandidate]:
    """Return the best `limit` rows with all their scores."""
    best_positions = ranked.order()[:limit].tolist()
    return [_scored_candidate(cycle, ranked, position) for position in best_positions]


def filter_row(cycle: Cycle, codes: Codes, row: int, *, all_plugins: bool) -> results.FilterRow:
    """Return a row with its first rejection. With `all_plugins`, include the rejections of all plugins."""
    code = int(codes[row])
    if code == FEASIBLE:
        return results.FilterRow(candidate_at(cycle, row), [])
    rejections = cycle.filter_all(row) if all_plugins else [code]
    return results.FilterRow(candidate_at(cycle, row), [rejection_at(cycle, row, code) for code in rejections])


def named_rows(cycle: Cycle, codes: Codes, ranked: Ranked, names: list[str]) -> list[results.ScoredCandidate]:
    """Return the named rows: feasible ones best first, then the others in name order with their rejections."""
    wanted_rows = {cycle.view.columns.row_of_name[name] for name in names}
    is_wanted = np.zeros(len(codes), np.bool_)
    is_wanted[list(wanted_rows)] = True

    # `ranked` has only the feasible rows. A position is an index into its arrays.
    positions_best_first = ranked.order()
    rows_best_first = ranked.rows[positions_best_first]
    wanted_positions = positions_best_first[is_wanted[rows_best_first]]
    candidates = [_scored_candidate(cycle, ranked, position) for position in wanted_positions.tolist()]

    for row in sorted(wanted_rows):
        code = int(codes[row])
        if code != FEASIBLE:
            rejection = rejection_at(cycle, row, code)
            candidates.append(results.ScoredCandidate(candidate_at(cycle, row), rejection=rejection))
    return candidates


def with_details(cycle: Cycle, scored: results.ScoredCandidate) -> results.ScoredCandidate:
    """Add to each score of a candidate the plugin's words for what it has measured."""
    if not scored.scores:
        return scored
    row = cycle.view.columns.row_of_name[scored.candidate.name]
    scores = []
    for score, (plugin, _, prepared) in zip(scored.scores, cycle.cycle_state.scores, strict=True):
        detail = ""
        if prepared is not None and implements(plugin, WordedScore):
            detail = plugin.measured(prepared, cycle.view, row)
        scores.append(replace(score, detail=detail[:_MAX_DETAIL]))
    return replace(scored, scores=scores)


def _scored_candidate(cycle: Cycle, ranked: Ranked, position: int) -> results.ScoredCandidate:
    """Return a feasible row with its scores. `position` is its index in the arrays of `ranked`."""
    row = ranked.rows.item(position)
    scores = []
    for (plugin, weight), raw, normalized in zip(cycle.profile.scores, cycle.raw(row), ranked.normalized, strict=True):
        scores.append(results.PluginScore(plugin.NAME, raw, normalized.item(position), weight))

    steered = _steering_detail(cycle, ranked, position)
    return results.ScoredCandidate(candidate_at(cycle, row), ranked.total.item(position), scores, steered=steered)


def _steering_detail(cycle: Cycle, ranked: Ranked, position: int) -> str:
    """If a row ranks lower because a waiting gang wants its capacity, return the text that says so, or else ""."""
    has_steering_cost = ranked.costs is not None and ranked.costs.item(position) > 0
    if not has_steering_cost:
        return ""
    steering = steering_of(cycle)
    if steering is None:
        return ""
    return steering.detail(ranked.rows.item(position))
