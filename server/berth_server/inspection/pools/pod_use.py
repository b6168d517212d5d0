"""Says what is used and what is free on a Runtime Pod. Every list, sum and gauge takes both from `use_of`.

A slot is free if a task without a priority, a timeout or a workspace would get it now.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Final, NamedTuple

from berth_server.objects.candidate import Candidate
from berth_server.objects.jobs import describe_job
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.cluster import ClusterState
from berth_server.state.pauses import Pauses
from berth_server.state.shortfall import capacity_to_keep

_DEFAULT_PRIORITY: Final = 0


class PodUse(NamedTuple):
    """The amounts are by resource, for each resource that the Pod advertises."""

    used: Mapping[str, int]
    """What Runs use or have reserved, and what is kept for a waiting one. A session uses the whole Pod."""
    kept: Mapping[str, int]
    """The part of `used` that is kept for waiting Runs, if there is any."""
    free: Mapping[str, int]
    is_closed: bool = False
    """Whether the Pod has nothing free, whatever its use."""
    has_session: bool = False


def use_of(state: ClusterState, pod: Candidate) -> PodUse:
    """Return the Pod's use as the filters see it."""
    is_paused = pod.uid in state.indexes.get(Pauses).of(pod.pool)
    is_closed = bool(state.availability(pod)) or pod.is_draining or is_paused
    has_session = any(run.is_exclusive for run in state.items_placed_on(pod.uid))
    requested = state.occupancy.ledger.use(pod.uid)
    to_keep = _kept_on(state, pod)

    used = {}
    kept = {}
    free = {}
    for resource, capacity in (pod.open_capacity or {}).items():
        by_runs = min(requested.get(resource, 0), MAX_UNITS)  # the ledger's exact sum may exceed an int64
        unused = 0 if has_session else max(capacity - by_runs, 0)
        if amount := min(to_keep[resource], unused):
            kept[resource] = amount
        used[resource] = max(by_runs, capacity) if has_session else by_runs + amount
        free[resource] = 0 if is_closed else unused - amount
    return PodUse(used, kept, free, is_closed, has_session)


def jobs_with_slot_on(state: ClusterState, pod: Candidate) -> list[str]:
    """Describe the jobs that keep a slot on the Pod between two steps."""
    steps = [run for run in state.kept_places.nominees_on(pod) if run.job_slot and run.uid not in state.reserved]
    return sorted(map(describe_job, steps))


def _kept_on(state: ClusterState, pod: Candidate) -> Counter[str]:
    """Return what is kept for Runs that still wait: after a preemption, for a job, or by a standing reservation."""
    kept = Counter[str]()
    for nominee in state.kept_places.nominees_on(pod):
        if nominee.uid not in state.reserved:  # the ledger has the others
            kept.update(pod.capacity if nominee.is_exclusive else dict(nominee.requests))

    standings = [each for each in state.kept_places.standings_in(pod.pool) if each.blocks(_DEFAULT_PRIORITY)]
    if any(pod.uid in each.kept for each in standings):
        pool = state.pools[pod.pool]
        columns = pool.columns()
        amounts = capacity_to_keep(pool, state.occupancy.ledger, standings)[:, columns.row_of_uid[pod.uid]]
        kept.update({resource: amounts.item(index) for resource, index in columns.resources.items()})
    return kept
