"""Computes the result of Plan without reserving anything, for dry runs and Explain.

A dry run evaluates an item even if the item is reserved or belongs to a group, and the result names the reservation and
the group. It changes nothing.
"""

from collections.abc import Sequence
from typing import Final

from berth_server.api import results
from berth_server.api.verdict import Verdict
from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import NO_ROW
from berth_server.objects.eligibility import LastingIneligibility
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import reservation_info
from berth_server.placement.cycle.diagnosis import EMPTY_DIAGNOSIS
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.cycle.result_builders import best_rows, candidate_at
from berth_server.state.reservations import Reservations

BEST_ROWS: Final = 3
"""How many of the best candidates the result lists with their scores."""


def dry_run(
    reader: Reader, reservations: Reservations, evaluation: Evaluation, *, now: int | None = None
) -> results.PlanResult:
    """Return the result of Plan for an evaluated item.

    With `now`, in wall microseconds, the diagnosis of an item that does not fit has more details, such as the age of a
    stale heartbeat.
    """
    cycle = evaluation.cycle
    verdict = evaluation.verdict()
    ineligibility = _ineligibility(reader, evaluation)
    if ineligibility is not None:
        return build_plan_result(reader, cycle, EMPTY_DIAGNOSIS, ineligibility, verdict)

    held = reservations.of_item(evaluation.item.uid)
    row = evaluation.row
    reservation = None if held is None else reservation_info(reader.clock, held)
    group = evaluation.item.group or ""

    outcome: results.PlanOutcome
    if row == NO_ROW:
        outcome = results.Unschedulable(reservation, group)
        diagnosis = evaluation.diagnosis(now)
    else:
        outcome = results.Fits(candidate_at(cycle, row), reservation, group)
        diagnosis = evaluation.diagnosis()
    best = best_rows(cycle, evaluation.ranked, BEST_ROWS)
    return build_plan_result(reader, cycle, diagnosis, outcome, verdict, best)


def _ineligibility(reader: Reader, evaluation: Evaluation) -> LastingIneligibility | None:
    """Return why the item needs no candidate, cannot get one, or is in its retry delay. Its group is no obstacle."""
    eligibility = evaluation.kind.eligibility
    if ineligibility := eligibility.lasting_ineligibility(evaluation.item):
        return ineligibility
    return eligibility.delayed(evaluation.item, wall=reader.clock.wall(), monotonic=reader.clock.monotonic())


def build_plan_result(
    reader: Reader,
    cycle: Cycle,
    diagnosis: results.Diagnosis,
    result: results.PlanOutcome,
    verdict: Verdict,
    best: Sequence[results.ScoredCandidate] = (),
) -> results.PlanResult:
    """Wrap the outcome of a cycle in a PlanResult, with the cycle's snapshot and pool."""
    return results.PlanResult(reader.snapshot(cycle), cycle.item.pool, diagnosis, result, best, verdict)
