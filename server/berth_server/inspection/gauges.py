"""Periodically updates the gauges that describe the scheduler's state.

They are set from the event loop instead of at scrape time, because scrapes run on another thread.
"""

from typing import Final

from berth_server.objects.clock import SECOND
from berth_server.observability.memory import memory_limit
from berth_server.placement.recovery import rescue
from berth_server.placement.service import PlacementService
from berth_server.queue.wait import WaitReason

PERIOD_SECONDS: Final = 5.0


def refresh(service: PlacementService) -> None:
    """Update all gauges from the state. The cost grows with the number of items, so call this infrequently."""
    metrics = service.metrics
    counts = service.queueing.work.counts()
    metrics.pending["active"].set(counts["active"])
    metrics.pending["backoff"].set(counts["backoff"] + counts["retry_delay"])
    metrics.pending["unschedulable"].set(counts["unschedulable"])
    gated = (item for item in service.state.items.values() if not item.assigned and item.gates)
    # Only the items of which Berth is the scheduler count.
    metrics.pending["gated"].set(sum(service.kinds.of(item).eligibility.is_ours(item) for item in gated))
    waiting = service.queue.waiting()
    for reason, gauge in metrics.waiting.items():
        gauge.set(waiting[WaitReason(reason)])
    metrics.standing.set(len(service.state.holds.standings))
    metrics.partly_bound_groups.set(len(service.recovery.partial_groups))
    metrics.partly_bound_oldest_age.set(service.recovery.partial_groups.oldest_age)
    metrics.inflight_events.set(counts["inflight_events"])
    metrics.history["decisions"].set(len(service.decisions))
    metrics.history["journal"].set(len(service.state.journal))
    metrics.assumed.set(len(service.reservations))
    oldest = next(iter(service.reservations), None)  # reservations are kept in the order of their creation
    age = 0.0 if oldest is None else (service.clock.wall() - oldest.created_at) / SECOND
    metrics.assumed_oldest_age.set(max(age, 0.0))
    metrics.snapshot_age.set(service.reader.view_age())
    metrics.memory_limit.set(memory_limit())
    metrics.leader.set(1 if service.reader.replica.leader else 0)
    metrics.overcommitted_candidates.set(len(service.state.overcommits))
    metrics.overcommits.inc(service.state.overcommits.take_count())  # those since the last refresh
    service.recovery.conflicts.check()  # sets the gauge of device conflicts, and logs the new ones
    # A lost item is assigned to a candidate that no longer exists.
    metrics.scheduled_on_missing_pod.set(sum(1 for _ in rescue.lost(service.reader)))
    for kind, view in service.ingest.views.items():
        metrics.undecodable_objects[kind].set(view.undecodable)
    post_filter = service.preemption.post_filter  # None if preemption is off
    metrics.preemptions_ongoing.set(0 if post_filter is None else len(post_filter.actuator.ongoing))
