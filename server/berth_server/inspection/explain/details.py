"""Numbers that Explain adds to a diagnosis: how many candidates miss equally narrowly, and how old a heartbeat is.

They take another pass over the pool, or a clock, which plugins do not have. No count or reason is changed here.
"""

from dataclasses import replace

import numpy as np

from berth_server.api.results import Diagnosis, ReasonCount
from berth_server.framework.cycle import Cycle
from berth_server.framework.kind import Messages
from berth_server.objects.clock import SECOND
from berth_server.state.cluster import ClusterState
from berth_server.state.view import Rows


def with_details(state: ClusterState, words: Messages, cycle: Cycle, diagnosis: Diagnosis, now: int) -> Diagnosis:
    """Return the cycle's diagnosis with fuller nearest misses. `now`: wall microseconds."""
    codes, reasons = cycle.filter(), []
    for each in diagnosis.reasons:
        rows = np.flatnonzero(codes == cycle.profile.reasons.index((each.plugin, each.reason)) + 1)
        if each.lacks:
            reasons.append(_with_ties(words, cycle, rows, each))
        else:
            reasons.append(_with_age(state, cycle, rows, each, now) if each.reason in words.unavailable else each)
    return replace(diagnosis, reasons=tuple(reasons))


def _with_ties(words: Messages, cycle: Cycle, rows: Rows, reason: ReasonCount) -> ReasonCount:
    """Count the candidates that would fit with exactly what the nearest one lacks."""
    view, least = cycle.view, dict(cycle.item.requests) | {lack.resource: lack.free for lack in reason.lacks}
    free = view.columns.capacity - view.used - (0 if view.nominated is None else view.nominated)
    for resource, amount in least.items():
        if (index := view.columns.resources.get(resource)) is not None:
            rows = rows[free[index, rows] >= amount]
    if len(rows) < 2:
        return reason
    return replace(reason, nearest_miss=f"{reason.nearest_miss} on {len(rows)} {words.candidates}")


def _with_age(state: ClusterState, cycle: Cycle, rows: Rows, reason: ReasonCount, now: int) -> ReasonCount:
    """Name the oldest heartbeat, if silence is what makes these candidates unavailable."""
    columns = cycle.view.columns
    first, code = state.candidates[columns.uids[rows[0]]], columns.availability[rows[0]]
    if first.silent is None or code != first.silent[0] or code == first.unavailable:
        return reason
    oldest = min((state.candidates[columns.uids[row]] for row in rows), key=lambda each: each.stamp or 0)
    says = "no heartbeat yet" if oldest.stamp is None else f"oldest {max(now - oldest.stamp, 0) // SECOND} s"
    return replace(reason, nearest_miss=says, nearest=oldest.ref)
