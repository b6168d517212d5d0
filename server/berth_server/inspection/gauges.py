"""Numbers that are read off the state now and then, for the metrics. Changes nothing else.

They are set from the event loop and not when they are scraped, because the scrape comes from another thread.
"""

from typing import Final

from berth_server.placement.context.core import Core
from berth_server.placement.queueing.work_queue import WorkQueue
from berth_server.placement.recovery import rescue
from berth_server.placement.recovery.partial import PartialGroups

PERIOD_SECONDS: Final = 5.0


def show_partial_groups(core: Core, groups: PartialGroups) -> None:
    """Set what tells of groups that have a part of what they need."""
    core.metrics.partly_bound_groups.set(len(groups))
    core.metrics.partly_bound_oldest_age.set(groups.oldest_age)


def refresh(core: Core, work: WorkQueue) -> None:
    """Set every gauge of `Metrics` that speaks of the state. Costs with the number of items: call it seldom."""
    metrics, counts = core.metrics, work.counts()
    metrics.pending["active"].set(counts["active"])
    metrics.pending["backoff"].set(counts["backoff"] + counts["retry_delay"])
    metrics.pending["unschedulable"].set(counts["unschedulable"])
    metrics.inflight_events.set(counts["inflight_events"])
    metrics.history["decisions"].set(len(core.decisions))
    metrics.history["journal"].set(len(core.state.journal))
    metrics.assumed.set(len(core.reservations))
    oldest = next(iter(core.reservations), None)
    age = 0.0 if oldest is None else (core.clock.wall() - oldest.created_at) / 1_000_000
    metrics.assumed_oldest_age.set(max(age, 0.0))
    metrics.snapshot_age.set(core.reader.view_age())
    metrics.leader.set(1 if core.reader.identity.leader else 0)
    metrics.overcommitted_candidates.set(len(core.state.overcommits))
    metrics.overcommits.inc(core.state.overcommits.take_count())
    metrics.scheduled_on_missing_pod.set(sum(1 for _ in rescue.lost(core)))
    for kind, view in core.ingest.views.items():
        metrics.undecodable_objects[kind].set(view.undecodable)
