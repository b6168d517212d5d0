"""Builds the periodic checks. `app.upkeep` calls them."""

from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.parts import CycleParts
from berth_server.placement.groups.parts import GroupParts
from berth_server.placement.queueing.group_entries import GroupEntries
from berth_server.placement.recovery.conflicts import ConflictReporter
from berth_server.placement.recovery.failing_pods import FailingPods
from berth_server.placement.recovery.partial import PartialGroups
from berth_server.placement.recovery.rescue import Rescuer
from berth_server.placement.recovery.sweep import GroupSweeper, Sweeper
from berth_server.placement.writes.parts import WriteParts


class RecoveryParts:
    """The periodic checks. Each is a safety net: normal scheduling depends on none of them."""

    def __init__(
        self, context: ContextParts, writes: WriteParts, cycle: CycleParts, groups: GroupParts, entries: GroupEntries
    ) -> None:
        reader = context.reader
        telemetry = context.telemetry
        self.sweeper = Sweeper(reader, context.queue, telemetry, cycle.warm_ups)
        self.group_sweeper = GroupSweeper(reader, context.queue, telemetry, entries, groups.placer.dry_run)
        self.conflicts = ConflictReporter(reader, telemetry)
        failing_pods = FailingPods(context) if context.given.pauses_failing_pods else None
        self.rescuer = Rescuer(reader, writes.reconciler, telemetry, failing_pods)
        self.partial_groups = PartialGroups(
            reader, writes.dispatcher, telemetry, entries, timeout=context.given.partial_timeout
        )
