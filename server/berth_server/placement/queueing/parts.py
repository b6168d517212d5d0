"""Builds the objects that fill the queue and hand out its entries."""

from berth_server.framework.extension_points import PluginError
from berth_server.objects.item import Item
from berth_server.placement.binding.brake import BindBrake
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.left_to_callers import why_left_to_caller
from berth_server.placement.queueing.event_handlers import EventHandlers
from berth_server.placement.queueing.group_entries import GroupEntries
from berth_server.placement.queueing.pop_and_done import PopAndDone
from berth_server.placement.queueing.requeuer import Requeuer
from berth_server.placement.status.reporter import PendingStatusReporter
from berth_server.placement.writes.dispatcher import Dispatcher
from berth_server.queue.unschedulable import Signature


class QueueingParts:
    """`handlers` and `entries` fill the queue, `pop_and_done` hands entries out, and `requeuer` puts one back."""

    def __init__(
        self, context: ContextParts, dispatcher: Dispatcher, reporter: PendingStatusReporter, brake: BindBrake
    ) -> None:
        self._reader = context.reader
        reader = context.reader
        reservations = context.reservations
        attempts = context.attempts
        queue = context.queue
        ingest = context.ingest
        telemetry = context.telemetry

        def report(uid: str, reason: str, message: str) -> None:
            reporter.group_waits(uid, message, reason=reason)

        self.entries = GroupEntries(reader, queue, context.timers, report)
        ingest.subscribe(self.entries.cluster_changed)
        self.handlers = EventHandlers(
            reader, reservations, attempts, queue, brake, telemetry.metrics, reporter, self.entries
        )
        ingest.subscribe(self.handlers.updated)
        ingest.subscribe_etcd_restore(reservations.forget_versions)

        self.requeuer = Requeuer(reader, reservations, queue, dispatcher, brake, telemetry, reporter, self.entries)
        self.pop_and_done = PopAndDone(
            reader, reservations, attempts, queue, brake, reporter, self.requeuer, self.entries, context.notifier
        )

    def signature(self, uid: str) -> Signature:
        """Return the values that determine whether a queued item or tree fits, or None if it must be tried alone.

        Entries with equal signatures wait as a class, and the queue tries one of them on behalf of all.
        """
        item = self._reader.state.items.get(uid)
        try:
            if item is None:
                return self.entries.signature(uid)  # the entry is a tree of groups
            return self._signature_of_item(item)
        except PluginError:
            return None  # its attempt reports the error

    def _signature_of_item(self, item: Item) -> Signature:
        if item.group is not None or item.nominated:
            return None  # its result depends on its own group or nomination
        if self._reader.kind(item).eligibility.lasting_ineligibility(item):
            return None  # it cannot be scheduled until it changes, whatever the filters say
        if why_left_to_caller(self._reader, [item]):
            return None
        return self._reader.signature(item)
