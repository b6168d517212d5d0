"""Shows the result of evaluating a deferred resize, as kube-scheduler 1.38 does.

The kubelet defers the in-place resize of a running Pod while its Node lacks the capacity. `Resizes` preempts for such a
Pod, and reports here.

A resize that fits gets the condition SchedulerEvaluationCompleted, which the kubelet removes when it has looked at the
resize again. A resize that does not fit gets the Event FailedScheduling. The Pod runs, so PodScheduled stays True.
"""

from functools import partial
from typing import Final

from berth_server.kinds.pod.writes import RESIZE_EVALUATED, shows_resize_evaluated
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.preemption.search.resize import shortage
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.placement.writes.requests import WriteRequest, note_item, ref_of
from berth_server.queue.wait import PREEMPTION_LEAD

_WHAT: Final = "the evaluation of a resize"
"""With an item's UID, the key of its write in the reconciler."""


class ResizeReporter(Frozen):
    """Writes the condition and the Events of deferred resizes. No decision waits for them."""

    reader: Reader
    ingest: Ingest
    reconciler: Reconciler
    telemetry: Telemetry

    def lacks_capacity(self, item: Item, outcome: str) -> None:
        """Record an Event, unless the resize fits by now. `outcome` says what preemption does about it."""
        if lacking := shortage(self.reader.state, item):
            resources = " and ".join(sorted(lacking))
            note = f"the resize lacks {resources} on node {item.assigned_name}. {PREEMPTION_LEAD}{outcome}"
            self.telemetry.recorder.record(ref_of(item), "FailedScheduling", note)

    def may_fit(self, uid: str) -> None:
        """Set the condition if the item's resize fits, and is still deferred."""
        self.reconciler.reconcile((_WHAT, uid), partial(self._desired, uid), Lane.CONDITION)

    def _desired(self, uid: str) -> WriteRequest[int | None] | None:
        """Return the write of the condition, or None if it is not due. The reconciler calls this before each try."""
        state = self.reader.state
        item = state.items.get(uid)
        if item is None or item.resizing_from is None:
            return None  # no resize is deferred any more
        if not (self.reader.replica.leader and self.ingest.synced):
            return None
        # Without its Node, an item has no shortage, but does not fit either.
        has_candidate = state.occupancy.assigned_to(item) in state.candidates
        if not has_candidate or shortage(state, item):
            return None
        if shows_resize_evaluated(item):
            return None  # it has the condition already
        # The write fails if the item has changed, so the condition never vouches for a later size.
        return note_item(item, RESIZE_EVALUATED)
