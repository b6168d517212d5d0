"""Keeps a preemptor from evicting again while its place is still being freed.

The queue may try a preemptor again before its victims have gone, and that attempt fails like the first. The preemptor
must then go on waiting if items are still leaving its place. It must also wait if the victims have gone, but their
devices or volumes are not released yet.
"""

from dataclasses import dataclass
from typing import Final

from berth_server.framework.extension_points import PluginError
from berth_server.framework.profile import Profile
from berth_server.framework.recheck import Rejected, refilter
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Placed
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.post_filter import PostFilterRequest, pending_of
from berth_server.placement.preemption.actuator import Actuator
from berth_server.placement.preemption.ongoing import Ongoing, subject_of
from berth_server.placement.preemption.search.cost import NO_PRIORITY, Cost
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.validity import Validator
from berth_server.placement.preemption.waits import PreemptionWait, format_suffix, wait_for_place

_AWAITS_DEVICES: Final = (
    "not eligible while ResourceClaims of preempted pods on the nominated node are being deallocated"
)
_AWAITS_VOLUMES: Final = "not eligible while volumes of preempted pods on the nominated node are being detached"


class _NomineeRejection(Frozen):
    """Why the candidate to which an item is nominated rejects the item now."""

    profile: Profile
    code: int

    @property
    def is_unresolvable(self) -> bool:
        """Whether no eviction can end the rejection, as with a taint."""
        return self.code in self.profile.unresolvable

    @property
    def is_for_devices(self) -> bool:
        plugin, _reason = self.profile.reasons[self.code - 1]  # codes count from 1, because 0 means feasible
        return plugin == DYNAMIC_RESOURCES


@dataclass(eq=False)
class DrainCheck:
    """Decides whether a preemptor goes on waiting for its place, or needs a new plan."""

    _reader: Reader
    _actuator: Actuator
    _validator: Validator

    async def find_wait(self, request: PostFilterRequest) -> "PreemptionWait | None":
        """Return the wait of a preemptor whose place is still being freed, or None if it must plan."""
        ongoing = self._find_or_take_over(request)
        if ongoing is None:
            return None
        if isinstance(request.preemptor, Item):
            return await self._find_wait_of_item(request, ongoing)
        is_draining = self._is_draining(ongoing)
        if is_draining or await self._awaits_release(request, ongoing):
            return wait_for_place(ongoing, "ongoing preemption on nominated nodes", rests=is_draining)
        return None

    async def _find_wait_of_item(self, request: PostFilterRequest, ongoing: Ongoing) -> "PreemptionWait | None":
        placement = ongoing.waiting_members()[0]  # a single item is its own only member
        rejection = self._find_rejection(placement, request.profile)
        if rejection is not None and rejection.is_unresolvable:
            self._actuator.end(ongoing, "its nominated place no longer accepts it", "cancelled")
            return None

        if self._is_draining(ongoing):
            return wait_for_place(ongoing, "not eligible due to a terminating pod on the nominated node.")
        if await self._awaits_release(request, ongoing):
            text = self._describe_awaited_release(placement, request.profile)
            self._show_in_status(request, ongoing, placement, text)
            return wait_for_place(ongoing, text)
        return None

    def _is_draining(self, ongoing: Ongoing) -> bool:
        # A later preemptor on the same candidate may have its share of the freed capacity until its own victims go.
        # So every item that leaves the candidates counts, not only those that this preemption awaits.
        leaving = self._validator.departures.on(member.candidate for member in ongoing.waiting_members())
        return ongoing.is_writing or bool(ongoing.awaited or leaving)

    async def _awaits_release(self, request: PostFilterRequest, ongoing: Ongoing) -> bool:
        """Whether the preemptor lacks only devices or volumes that victims have yet to release."""
        return await self._validator.awaits_only_release(
            request.preemptor, ongoing.plan, request.profile, request.pause
        )

    def _describe_awaited_release(self, placement: Placed, profile: str) -> str:
        rejection = self._find_rejection(placement, profile)
        if rejection is not None and rejection.is_for_devices:
            return _AWAITS_DEVICES
        return _AWAITS_VOLUMES

    def _show_in_status(self, request: PostFilterRequest, ongoing: Ongoing, placement: Placed, text: str) -> None:
        item = self._reader.state.items.get(placement.item.uid)
        if item is None or not self._actuator.table.is_current(ongoing):
            return  # the preemption has ended while its devices were checked
        if text not in item.message:
            self._actuator.replace_message(item, request.message + format_suffix(request, text))

    def _find_rejection(self, placement: Placed, profile: str) -> _NomineeRejection | None:
        """Run the filters for the current version of an item, on the candidate to which it is nominated."""
        item = self._reader.state.items.get(placement.item.uid, placement.item)
        cycle = self._reader.new_cycle(item, profile)
        try:
            why_not = refilter(cycle, placement.candidate)
        except PluginError:
            return None
        return _NomineeRejection(cycle.profile, why_not.code) if isinstance(why_not, Rejected) else None

    # --- after a failover -----------------------------------------------------------------------------------------

    def _find_or_take_over(self, request: PostFilterRequest) -> Ongoing | None:
        """Return the preemptor's preemption, if this replica or an earlier leader has started one."""
        preemptor = request.preemptor
        if ongoing := self._actuator.ongoing.get(subject_of(preemptor).uid):
            return ongoing
        plan = self._reconstruct_plan(preemptor)
        if plan is None:
            return None
        return self._actuator.take_over(preemptor, plan, request.profile)

    def _reconstruct_plan(self, preemptor: Item | ReadyTree) -> Preemption | None:
        """Reconstruct the plan of an earlier leader, or return None if there is no trace of one.

        The trace is a member that is nominated to a candidate from which items are leaving. The plan only awaits those.
        """
        placed = self._find_inherited_nominations(preemptor)
        leaving_uids = self._validator.departures.on(member.candidate for member in placed)
        if not leaving_uids:
            return None

        awaited = tuple(self._reader.state.items[uid] for uid in sorted(leaving_uids))
        priority = subject_of(preemptor).priority
        no_cost = Cost(violations=0, priority=NO_PRIORITY, stopped=0)
        return Preemption(priority, placed, victims=(), awaited=awaited, cost=no_cost, budgets=())

    def _find_inherited_nominations(self, preemptor: Item | ReadyTree) -> tuple[Placed, ...]:
        """Return the waiting members that are nominated, but not by a preemption of this replica."""
        state = self._reader.state
        placed = []
        for member in pending_of(preemptor):
            item = state.items.get(member.uid)
            if item is None or not item.nominated or not is_waiting(item):
                continue
            if state.kept_places.is_preempting(item.uid):
                continue
            if candidate := state.candidate_named(item.pool, item.nominated):
                placed.append(Placed(item, candidate.uid))
        return tuple(placed)
