"""Builds the results of Filter and Score, which show how the plugins rate each candidate for one item.

A row is the index of a candidate in the item's pool. A code is the number of a rejection reason, or 0 for none.
"""

from collections import Counter
from collections.abc import Sequence

import numpy as np

from berth_server.api import paging, results
from berth_server.api.requests import ExistingItem, FilterRequest, ItemRef, ScoreRequest
from berth_server.api.verdict import NO_NAMED_CANDIDATE_FITS, Verdict, VerdictCode
from berth_server.framework.score_overrides import choose_final_row, why_overridden
from berth_server.objects.candidate import CandidateRef
from berth_server.placement.cycle.diagnosis import invalid_spec_diagnosis
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.cycle.result_builders import best_rows, candidate_at, filter_row, named_rows, with_details


def filter_result(evaluation: Evaluation, request: FilterRequest) -> results.FilterResult:
    """Return one page of the candidates, each with its rejections, and the diagnosis of the whole pool."""
    item = evaluation.item
    cycle = evaluation.cycle
    snapshot = evaluation.reader.snapshot(cycle)
    verdict = evaluation.verdict()
    stored = _with_uid(request.item, item.uid)

    if fault := evaluation.kind.eligibility.unevaluable(item):
        # The filters cannot run on an invalid spec, so the result has no rows.
        reason, detail = fault
        return results.FilterResult(
            snapshot, item.pool, invalid_spec_diagnosis(reason, detail), (), verdict=verdict, item=stored
        )

    if request.counts_only:
        summary = evaluation.summary()
        return results.FilterResult(snapshot, item.pool, summary, (), verdict=verdict, item=stored)

    codes = evaluation.codes
    columns = cycle.view.columns
    # The epoch changes with the pool's set of candidates. The page token records it.
    page, token = paging.page(columns.names, request.page_size, request.page_token, str(columns.epoch))
    rows = [filter_row(cycle, codes, row, all_plugins=request.all_plugins) for row in page]
    return results.FilterResult(snapshot, item.pool, evaluation.diagnosis(), rows, token, verdict, item=stored)


def may_use_plan_cache(request: ScoreRequest) -> bool:
    """Whether a Score asks only what Plan computes, so that the class cache can answer it.

    A manifest never uses that cache, because its results would push out those of the queued items.
    """
    return request.chosen_only and not request.candidates and isinstance(request.item, ExistingItem)


def score_result(evaluation: Evaluation, request: ScoreRequest) -> results.ScoreResult:
    """Rank the feasible candidates, or those that the request names. Names that the pool lacks are listed apart."""
    item = evaluation.item
    cycle = evaluation.cycle
    snapshot = evaluation.reader.snapshot(cycle)
    verdict = evaluation.verdict()
    stored = _with_uid(request.item, item.uid)
    names = list(dict.fromkeys(request.candidates))

    if fault := evaluation.kind.eligibility.unevaluable(item):
        # The filters cannot run on an invalid spec. So nothing is chosen or scored, and all names are listed apart.
        reason, detail = fault
        return results.ScoreResult(
            snapshot, item.pool, invalid_spec_diagnosis(reason, detail), None, (), names, verdict, item=stored
        )

    if request.chosen_only and not names:
        summary = evaluation.summary()
        chosen = candidate_at(cycle, evaluation.row) if summary.feasible else None
        return results.ScoreResult(snapshot, item.pool, summary, chosen, (), verdict=verdict, item=stored)

    codes = evaluation.codes
    ranked = evaluation.ranked
    pool_names = cycle.view.columns.row_of_name
    known_names = [name for name in names if name in pool_names]
    unknown_names = [name for name in names if name not in pool_names]
    rows = named_rows(cycle, codes, ranked, known_names) if names else best_rows(cycle, ranked, request.limit)
    if request.details:
        rows = [with_details(cycle, row) for row in rows]

    fitting_rows = [pool_names[row.candidate.name] for row in rows if row.rejection is None]
    chosen, because = _choose(evaluation, fitting_rows, only_these=bool(names))
    if names and chosen is None and verdict.code is VerdictCode.FITS:
        verdict = _fits_only_elsewhere(rows, unknown_names)
    if request.chosen_only:
        summary = evaluation.summary()
        return results.ScoreResult(snapshot, item.pool, summary, chosen, (), unknown_names, verdict, item=stored)
    diagnosis = evaluation.diagnosis()
    return results.ScoreResult(
        snapshot, item.pool, diagnosis, chosen, rows, unknown_names, verdict, item=stored, chosen_because=because
    )


def _choose(evaluation: Evaluation, best_first: Sequence[int], *, only_these: bool) -> tuple[CandidateRef | None, str]:
    """Return the chosen candidate. If that is not the best feasible row that the result shows, also return why."""
    if not best_first:
        return None, ""
    cycle = evaluation.cycle
    top_row = best_first[0]
    row = evaluation.row
    if only_these and row not in best_first:
        # Callers pass `chosen` to Reserve, so it must not be a candidate that they have left out.
        row = choose_final_row(cycle, top_row, np.sort(best_first))
    return candidate_at(cycle, row), why_overridden(cycle, top_row, row)


def _fits_only_elsewhere(rows: Sequence[results.ScoredCandidate], unknown_names: Sequence[str]) -> Verdict:
    """Return the verdict if no named candidate fits. Its code is still about the whole pool."""
    counts = Counter(row.rejection.reason for row in rows if row.rejection is not None)
    counts["not in the pool"] = len(unknown_names)
    reasons = ", ".join(f"{count} {reason}" for reason, count in counts.most_common() if count)
    return Verdict(VerdictCode.FITS, NO_NAMED_CANDIDATE_FITS, f"none of the named candidates fits: {reasons}")


def _with_uid(asked: ItemRef, uid: str) -> ExistingItem | None:
    """Return the reference that Reserve needs, or None for a manifest, which cannot be reserved."""
    if not isinstance(asked, ExistingItem):
        return None
    return ExistingItem(asked.kind, asked.namespace, asked.name, uid)
