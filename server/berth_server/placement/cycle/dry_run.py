"""Computes the result of Plan without reserving anything, for dry runs and Explain.

A dry run evaluates an item even if the item is reserved or belongs to a group, and the result names the reservation and
the group. It changes nothing except the optional `Trial`, which collects the tentative placements of a batch.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np

from berth_server.api import results
from berth_server.framework.cycle import Cycle
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import reservation_info
from berth_server.placement.cycle.diagnosis import EMPTY_DIAGNOSIS, diagnose
from berth_server.placement.cycle.rows import best_rows, candidate_at, chosen
from berth_server.state.reservations import Reservations
from berth_server.state.trial import Trial

BEST_ROWS: Final = 3


def dry_run(
    reader: Reader, reservations: Reservations, cycle: Cycle, trial: Trial | None = None, *, now: int | None = None
) -> results.PlanResult:
    """Evaluate the cycle's item, and place it in `trial` if it fits. See `diagnose` for `now`."""
    item, kind = cycle.item, reader.kind(cycle.item)
    why = kind.settled(item) or kind.delayed(item, wall=reader.clock.wall(), monotonic=reader.clock.monotonic())
    if why is not None:
        return answered(reader, cycle, EMPTY_DIAGNOSIS, why)
    codes = cycle.filter()
    ranked = cycle.score(np.flatnonzero(codes == 0))
    held, row = reservations.of_item(item.uid), chosen(kind, cycle, ranked.best())
    reservation = None if held is None else reservation_info(reader.clock, held)
    group = item.group or ""
    if trial is not None and row >= 0 and held is None:
        # A reserved item already uses capacity, so it is not placed again.
        trial.place(item, cycle.view.columns.uids[row], cycle.reserve(row))
    result: results.PlanOutcome = (
        results.Unschedulable(reservation, group)
        if row < 0
        else results.Fits(candidate_at(cycle, row), reservation, group)
    )
    diagnosis = diagnose(cycle, codes, kind, now if row < 0 else None)
    return answered(reader, cycle, diagnosis, result, best_rows(cycle, ranked, BEST_ROWS))


def answered(
    reader: Reader,
    cycle: Cycle,
    diagnosis: results.Diagnosis,
    result: results.PlanOutcome,
    best: Sequence[results.ScoredCandidate] = (),
) -> results.PlanResult:
    """Wrap the outcome of a cycle in a PlanResult, with the cycle's snapshot and pool."""
    return results.PlanResult(reader.snapshot(cycle), cycle.item.pool, diagnosis, result, best)
