"""Wakes preemptors in the queue when no cluster event would: after a limit has passed, or after their victims."""

from typing import TYPE_CHECKING

from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import Clock
from berth_server.placement.context.attempts import Attempt
from berth_server.placement.context.notifier import Notifier
from berth_server.placement.context.timers import Timers
from berth_server.queue.events import ClusterEvent
from berth_server.queue.pending import PendingQueue

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey


class Wakeups:
    """Keys are named by UID. Not thread-safe."""

    def __init__(self, queue: PendingQueue, notifier: Notifier, clock: Clock, timers: Timers) -> None:
        self._queue = queue
        self._notifier = notifier
        self._clock = clock
        self._deadlines = timers.deadlines(self._wake)
        self._pools: dict[str, PoolKey] = {}

    def now(self, uid: str, *, skip_backoff: bool = False) -> None:
        """Activate a key."""
        self._queue.activate(uid, self._clock.monotonic(), reset=skip_backoff)
        self._notifier.notify()

    def at(self, uid: str, at: float) -> None:
        """Activate a key at a monotonic time, instead of any time given before."""
        key = self._queue.key(uid)
        if key is not None:
            self._deadlines.set(uid, at)
            self._pools[uid] = key.pool

    def next_of_class(self, attempt: Attempt) -> None:
        """Activate the next key that waits in the class of an attempt's key, because it may be able to preempt too."""
        self._queue.reserved(attempt.number, self._clock.monotonic())
        self._notifier.notify()

    def _wake(self, uid: str) -> None:
        pool = self._pools.pop(uid)
        if uid in self._queue:
            self.now(uid)
            return
        # A key that is gone may have stood in for a class of keys, which were never tried and have no timer.
        for change in (ChangeKind.CAPACITY_RELEASED, ChangeKind.TARGET_REMOVED):
            self._queue.happened(ClusterEvent(change, pool), self._clock.monotonic())
