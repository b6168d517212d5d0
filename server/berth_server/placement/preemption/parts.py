"""Builds what preemption needs even while it is off, and the PostFilter if it is on."""

from dataclasses import replace

from berth_server.api.preemption import PreviewRequest, PreviewResult
from berth_server.placement.binding.brake import BindBrake
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.other_schedulers import ForeignItems
from berth_server.placement.preemption.default_preemption import DefaultPreemption
from berth_server.placement.preemption.ongoing import Ongoing
from berth_server.placement.preemption.planner import PreemptionPlanner
from berth_server.placement.preemption.previewer import Previewer
from berth_server.placement.preemption.search.units import InFlight
from berth_server.placement.preemption.tainter import Tainter
from berth_server.placement.status.reporter import PendingStatusReporter
from berth_server.placement.writes.parts import WriteParts


class PreemptionParts:
    """The objects of preemption. `post_filter` is None unless preemption is enabled.

    The others exist in any case: previews use the planner, and the tainter removes the taints of an earlier leader.
    """

    def __init__(
        self,
        context: ContextParts,
        writes: WriteParts,
        reporter: PendingStatusReporter,
        brake: BindBrake,
        foreign_items: ForeignItems,
    ) -> None:
        config = context.given.preemption
        self._reservations = context.reservations
        self.tainter = Tainter(context.reader, context.ingest, writes.reconciler)
        self.planner = PreemptionPlanner(context.reader, config, self._in_flight, foreign_items=foreign_items)
        self.default_planner = PreemptionPlanner(context.reader)
        """For the simulations of remedies. It has the default settings, and knows of no eviction under way."""
        self.post_filter: DefaultPreemption | None = None
        if config.enabled:
            self.post_filter = DefaultPreemption(context, self.planner, self.tainter, writes, reporter, brake)

    async def preview(self, request: PreviewRequest, planner: PreemptionPlanner, *, is_live: bool) -> PreviewResult:
        """Implement PreviewPreemption. For a live cluster, the answer says so if preemption is off."""
        is_off = is_live and self.post_filter is None
        return await Previewer(planner, request.read, is_off=is_off).preview(request.what)

    def resume(self) -> None:
        """Take over the taints and evictions of the previous leader, once this replica leads."""
        self.tainter.resume()
        if self.post_filter is not None:
            self.post_filter.resume()

    def end(self, uid: str, why: str, result: str) -> None:
        """End the preemption of a queue entry, if it has one. `result` is the label of the metric."""
        if self.post_filter is not None and (ongoing := self.ongoing(uid)):
            self.post_filter.actuator.end(ongoing, why, result)

    def ongoing(self, uid: str) -> Ongoing | None:
        """Return the preemption of a queue entry, if it has one."""
        return None if self.post_filter is None else self.post_filter.actuator.ongoing.get(uid)

    def _in_flight(self) -> InFlight:
        """Return what a new plan must allow for: the preemptions in progress, and the reservations that can yield.

        A reservation can yield if its bind still waits for claims (`pre_binding`), or if a caller has made it.
        """
        flight = self.post_filter.in_flight() if self.post_filter else InFlight()
        reservations = self._reservations
        return replace(flight, pre_binding=reservations.pre_binding(), revocable=reservations.of_callers())
