"""The cause of an item that fits nowhere by itself, because some filter rejects each candidate.

`verdicts` is a table with a code for each filter and candidate. Code 0 is no rejection, and code n stands for
`profile.reasons[n - 1]`.
"""

import numpy as np

from berth_server.api.verdict import Verdict
from berth_server.framework.advice import Shortage
from berth_server.framework.contracts import FEASIBLE, Codes
from berth_server.framework.cycle import Cycle
from berth_server.inspection.explain.reserved import cause_of_kept_capacity
from berth_server.inspection.explain.wait_cause import WaitCause
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.state.reservations import Reservations


def cause_of_rejection(
    reader: Reader, reservations: Reservations, evaluation: Evaluation, *, with_evidence: bool
) -> WaitCause | None:
    """Return why the item fits nowhere by itself, or None if it fits. Raises CustomPluginError.

    `with_evidence` adds the facts that are costly to find, or that differ between the items of a class.
    """
    cycle = evaluation.cycle
    advice = evaluation.kind.advice
    verdict = evaluation.by_filters()
    if not verdict.is_negative:
        _raise_if_scoring_fails(evaluation)
        return None
    if len(cycle.view.columns) == 0:
        return _cause_of_empty_pool(evaluation, verdict)

    verdicts = cycle.verdicts()
    cause, nearest_row = advice.obstacle(cycle, verdicts)
    kept_capacity = cause_of_kept_capacity(reader, reservations, cycle)
    if kept_capacity is not None:
        cause = kept_capacity
    elif with_evidence:
        cause = advice.with_evidence(cause, Shortage(cycle, verdicts, reader.state), nearest_row)

    return WaitCause(
        reasons=_reasons_against_row(cycle, verdicts, nearest_row),
        summary=cause.summary,
        unschedulable=True,
        message=verdict.message,
        verdict=verdict,
        cause=cause,
        fits_no_empty_cluster=_fits_no_empty_cluster(cycle, verdicts),
        nearest_row=nearest_row,
    )


def _raise_if_scoring_fails(evaluation: Evaluation) -> None:
    """Score the candidates, because an item that fits waits too if a custom plugin fails to score it."""
    if evaluation.cycle.profile.custom:
        _ = evaluation.ranked


def _cause_of_empty_pool(evaluation: Evaluation, verdict: Verdict) -> WaitCause:
    messages = evaluation.kind.messages
    summary = f"needs {messages.describe(evaluation.cycle.item.pool)}, and there is none"
    wait = WaitCause((messages.none,), summary, unschedulable=True, message=verdict.message, verdict=verdict)
    return wait.with_clause(f"it {summary}")


def _reasons_against_row(cycle: Cycle, verdicts: Codes, row: int) -> tuple[str, ...]:
    """Return the reasons of all filters that reject one candidate."""
    reasons = []
    for code in verdicts[:, row].tolist():
        if code != FEASIBLE:
            _plugin, reason = cycle.profile.reasons[code - 1]
            reasons.append(reason)
    return tuple(reasons)


def _fits_no_empty_cluster(cycle: Cycle, verdicts: Codes) -> bool:
    """Whether every candidate has a rejection that no eviction resolves, such as a taint."""
    code_count = len(cycle.profile.reasons) + 1
    is_resolvable_by_code = np.zeros(code_count, np.bool_)
    is_resolvable_by_code[[FEASIBLE, *cycle.profile.resolvable]] = True

    is_verdict_resolvable = is_resolvable_by_code[verdicts]
    is_candidate_usable = is_verdict_resolvable.all(axis=0)
    return not is_candidate_usable.any()
