"""Builds the steps that the scheduling cycles of items and of trees share."""

from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.caller_limits import CallerLimits
from berth_server.placement.cycle.other_schedulers import ForeignItems
from berth_server.placement.cycle.reserve import Reserver
from berth_server.placement.cycle.warm_ups import WarmUps


class CycleParts:
    """The checks before and after the plugins run, and the `reserver`, which makes the reservation."""

    def __init__(self, context: ContextParts) -> None:
        reader = context.reader
        telemetry = context.telemetry
        self.warm_ups = WarmUps(reader, context.queue, telemetry.log)
        """Puts an entry back while slow work for its plugins, such as device selectors, is done in the background."""
        self.foreign_items = ForeignItems(reader, context.ingest)
        """Puts an entry back while another scheduler may be binding to the same capacity."""
        self.caller_limits = CallerLimits(reader, context.reservations, context.given.reservations)
        """Limits how much one caller may reserve."""
        self.reserver = Reserver(
            reader, context.reservations, context.attempts, context.decisions, telemetry, self.caller_limits
        )
