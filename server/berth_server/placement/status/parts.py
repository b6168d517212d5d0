"""Builds the objects that decide what the status of items and groups says. The reconciler sends their writes."""

from collections.abc import Callable, Iterable

from berth_server.objects.item import Item
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.status.group_reporter import GroupReporter
from berth_server.placement.status.reporter import PendingStatusReporter
from berth_server.placement.status.volcano_phases import VolcanoPhases
from berth_server.placement.writes.reconciler import Reconciler


class StatusParts:
    """The reporters of status. `members` returns the pending members of a tree, given the UID of its root."""

    def __init__(self, context: ContextParts, reconciler: Reconciler, members: Callable[[str], Iterable[Item]]) -> None:
        reader = context.reader
        ingest = context.ingest
        telemetry = context.telemetry
        self.reporter = PendingStatusReporter(
            reader, ingest, context.reservations, context.queue, reconciler, telemetry, members=members
        )
        self.group_reporter = GroupReporter(reader, reconciler, telemetry, ingest)
        self.volcano_phases = VolcanoPhases(reader, ingest, reconciler)
