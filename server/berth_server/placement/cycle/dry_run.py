"""What Plan would come to, without the reservation: for dry runs, and for whoever explains or simulates one.

It passes over a reservation and a membership, but says so. Nothing but the trial that it is given is changed.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np

from berth_server.api import results
from berth_server.framework.cycle import Cycle
from berth_server.placement.context.core import Core
from berth_server.placement.context.reader import best_rows, candidate_at, chosen
from berth_server.placement.cycle.descriptions import reservation_info
from berth_server.placement.cycle.diagnosis import EMPTY_DIAGNOSIS, diagnose
from berth_server.state.trial import Trial

BEST_ROWS: Final = 3


def dry_run(core: Core, cycle: Cycle, trial: Trial | None = None) -> results.PlanResult:
    """Judge the cycle's item; if it fits, place it in `trial`. The cycle must be of this moment."""
    item, kind = cycle.item, core.kind(cycle.item)
    why = kind.settled(item) or kind.delayed(item, wall=core.clock.wall(), monotonic=core.clock.monotonic())
    if why is not None:
        return answered(core, cycle, EMPTY_DIAGNOSIS, why)
    codes = cycle.filter()
    ranked = cycle.score(np.flatnonzero(codes == 0))
    held, row = core.reservations.of_item(item.uid), chosen(kind, cycle, ranked.best())
    reservation = None if held is None else reservation_info(core, held)
    group = item.group or ""
    if trial is not None and row >= 0 and held is None:
        # What is reserved has its room already, and keeps it.
        trial.place(item, cycle.view.columns.uids[row])
    result: results.PlanOutcome = (
        results.Unschedulable(reservation, group)
        if row < 0
        else results.Fits(candidate_at(cycle, row), reservation, group)
    )
    diagnosis = diagnose(cycle, codes, kind.MESSAGES, kind.caveats(item, cycle.view))
    return answered(core, cycle, diagnosis, result, best_rows(cycle, ranked, BEST_ROWS))


def answered(
    core: Core,
    cycle: Cycle,
    diagnosis: results.Diagnosis,
    result: results.PlanOutcome,
    best: Sequence[results.ScoredCandidate] = (),
) -> results.PlanResult:
    """Return what a cycle came to, with what it looked at."""
    return results.PlanResult(core.reader.snapshot(cycle), cycle.item.pool, diagnosis, result, best)
