"""Computes the result of Plan without reserving anything, for dry runs and Explain.

A dry run evaluates an item even if the item is reserved or belongs to a group, and the result names the reservation and
the group. It changes nothing.
"""

from collections.abc import Sequence
from typing import Final

from berth_server.api import results
from berth_server.api.verdict import Verdict
from berth_server.framework.cycle import Cycle
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import reservation_info
from berth_server.placement.cycle.diagnosis import EMPTY_DIAGNOSIS
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.cycle.rows import best_rows, candidate_at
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
    item = evaluation.item
    kind = evaluation.kind
    verdict = evaluation.verdict()
    # `settled` objects to an item that needs no candidate or cannot get one, and `delayed` to one in its retry delay.
    ineligibility = kind.eligibility.settled(item) or kind.eligibility.delayed(
        item, wall=reader.clock.wall(), monotonic=reader.clock.monotonic()
    )
    if ineligibility is not None:
        return answered(reader, cycle, EMPTY_DIAGNOSIS, ineligibility, verdict)
    held = reservations.of_item(item.uid)
    row = evaluation.row  # the index of the chosen candidate, or -1
    fits = row >= 0
    reservation = None if held is None else reservation_info(reader.clock, held)
    group = item.group or ""
    result: results.PlanOutcome = (
        results.Fits(candidate_at(cycle, row), reservation, group)
        if fits
        else results.Unschedulable(reservation, group)
    )
    diagnosis = evaluation.diagnosis(None if fits else now)
    return answered(reader, cycle, diagnosis, result, verdict, best_rows(cycle, evaluation.ranked, BEST_ROWS))


def answered(
    reader: Reader,
    cycle: Cycle,
    diagnosis: results.Diagnosis,
    result: results.PlanOutcome,
    verdict: Verdict,
    best: Sequence[results.ScoredCandidate] = (),
) -> results.PlanResult:
    """Wrap the outcome of a cycle in a PlanResult, with the cycle's snapshot and pool."""
    return results.PlanResult(reader.snapshot(cycle), cycle.item.pool, diagnosis, result, best, verdict)
