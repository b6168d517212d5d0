"""Builds the two objects through which the other packages write to the API server."""

from berth_server.placement.context.parts import ContextParts
from berth_server.placement.writes.dispatcher import Dispatcher
from berth_server.placement.writes.reconciler import Reconciler


class WriteParts:
    """The `dispatcher` sends a write once. The `reconciler` repeats a write until it has succeeded."""

    def __init__(self, context: ContextParts) -> None:
        given = context.given
        self.dispatcher = Dispatcher(given.store, given.writer, context.ingest, given.clock, given.log)
        self.reconciler = Reconciler(self.dispatcher, given.clock, given.log, context.timers.schedule_wakeup)
        context.timers.add(self.reconciler)
