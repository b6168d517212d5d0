"""Builds the objects that plan, reserve and release trees of groups. `PlacementService` calls them."""

from collections.abc import Callable

from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.parts import CycleParts
from berth_server.placement.cycle.post_filter import PostFilter
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.placer import GroupPlacer
from berth_server.placement.groups.planner import GroupPlanner
from berth_server.placement.groups.reserver import OutcomeListener
from berth_server.placement.groups.trees import Trees


class GroupParts:
    """`planner` serves PlanGroup, `placer` serves ReserveGroup, and `holds` checks and releases what was reserved.

    `decided` gets the outcome of each evaluation that ReserveGroup makes. `report` gets the root's UID, a reason and a
    message after each cycle of a driver. The last two are empty unless the tree could not be evaluated.
    """

    def __init__(
        self,
        context: ContextParts,
        cycle: CycleParts,
        post_filter: PostFilter,
        *,
        decided: OutcomeListener,
        report: Callable[[str, str, str], None],
    ) -> None:
        trees = Trees(context.reader)
        self.planner = GroupPlanner(context.reader, trees, context.reservations)
        self.holds = GroupHolds(context.reader, context.reservations, context.telemetry, trees)
        self.placer = GroupPlacer(context, cycle, self.planner, self.holds, decided, report, post_filter)
