"""The safety net under the wake-ups: looks whether anything that waits would fit, a few keys at a time.

Every key that it has to rescue is a wake-up that was lost, that is, a bug: it is counted and logged. Nothing relies on
it, so it may be slow.
"""

from typing import Final

from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.queue.pending import PendingQueue

PERIOD_SECONDS: Final = 30.0
KEYS_A_SWEEP: Final = 256


class Sweeper:
    """Goes round all keys that wait for a cure, so many at a time."""

    def __init__(self, reader: Reader, queue: PendingQueue, telemetry: Telemetry, *, keys: int = KEYS_A_SWEEP) -> None:
        self._reader = reader
        self._queue = queue
        self._telemetry = telemetry
        self._keys = keys
        self._left: list[str] = []

    def sweep(self) -> int:
        """Look at the next keys and activate those that would fit; return how many."""
        if not self._left:
            self._left = self._queue.unschedulable()
        looked, self._left = self._left[: self._keys], self._left[self._keys :]
        rescued = 0
        for uid in looked:
            item = self._reader.state.items.get(uid)
            if item is not None and self._queue.waits_for_event(uid) and self._fits(item):
                rescued += 1
                self._queue.activate(item.uid, self._reader.clock.monotonic())
                self._telemetry.metrics.queue_activations["sweep"].inc()
                self._telemetry.log.warning("a wake-up was lost", run_uid=item.uid, namespace=item.namespace)
        return rescued

    def _fits(self, item: Item) -> bool:
        if item.uid in self._reader.state.holds:
            return False
        cycle = self._reader.new_cycle(item)
        if self._reader.ineligibility(item) is not None or self._reader.kind(item).blockers(item, cycle.view):
            return False
        return self._reader.engine("", item.kind).decide(cycle).row >= 0
