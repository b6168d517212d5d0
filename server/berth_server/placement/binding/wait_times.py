"""Measures how long an item has waited for its assignment.

Kubernetes cuts a creationTimestamp to whole seconds, which would add up to a second to each wait. So a wait begins when
Berth first sees the item, and at the latest at the end of the second in which the item was created.
"""

from berth_server.objects.clock import SECOND, Clock
from berth_server.objects.item import Item
from berth_server.objects.jobs import Progress, job_of, progress
from berth_server.observability.metrics import Metrics
from berth_server.placement.context.updates import Update
from berth_server.state.cluster import ClusterState


class WaitTimes:
    """Subscribe `updated` to the changes of the state."""

    def __init__(self, state: ClusterState, clock: Clock, metrics: Metrics) -> None:
        self._state = state
        self._clock = clock
        self._metrics = metrics
        self._first_seen: dict[str, int] = {}
        """In wall microseconds, by UID. It has only the items that were seen within the second of their creation."""

    def updated(self, change: Update) -> None:
        """Note a new item, or forget a deleted one."""
        if change.before is None and change.after is not None:
            now = self._clock.wall()
            if now < change.after.arrival + SECOND:
                self._first_seen[change.after.uid] = now
        elif change.before is not None and change.after is None:
            self._first_seen.pop(change.before.uid, None)

    def end_wait(self, item: Item) -> None:
        """Record the seconds for which the item has waited until now."""
        began = self._first_seen.pop(item.uid, item.arrival + SECOND)
        seconds = max(self._clock.wall() - began, 0) / SECOND
        self._metrics.run_queue_duration.observe(seconds)
        if self._metrics.pool_waits.max_pools and self._begins_work(item):
            pool = item.namespace, item.pool.name
            self._metrics.pool_waits.observe(pool, item.share or "", seconds, self._clock.monotonic())

    def _begins_work(self, item: Item) -> bool:
        """A later step has its job's slot, and would hide the waits. The age of a retry includes earlier attempts."""
        if not item.pool.is_of_runs or item.is_function or item.attempt > 1:
            return False
        return not item.job or progress(job_of(item, self._state.related), item.step) is Progress.NOT_BEGUN
