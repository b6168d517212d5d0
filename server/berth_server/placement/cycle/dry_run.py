"""What Plan would come to, without the reservation: for dry runs, and for whoever explains or simulates one.

It passes over a reservation and a membership, but says so. Nothing but the trial that it is given is changed.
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
    """Evaluate the cycle's item, and place it in `trial` if it fits. `now`: see `diagnose`."""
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
        # What is reserved has its room already, and keeps it.
        trial.place(item, cycle.view.columns.uids[row])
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
    """Return what a cycle came to, with what it looked at."""
    return results.PlanResult(reader.snapshot(cycle), cycle.item.pool, diagnosis, result, best)
