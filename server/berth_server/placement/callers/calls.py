"""What callers get besides the driver's calls: renewals by ID, the causes of losses, and the status of their items."""

from collections.abc import Sequence
from contextlib import suppress

from berth_server.api import results
from berth_server.api.errors import PlacementError
from berth_server.api.group_results import BindGroupResult, GroupOutcome, PlanGroupResult
from berth_server.api.requests import (
    BindGroupRequest,
    ExistingItem,
    GroupRef,
    PlanRequest,
    RenewRequest,
    ReserveGroupRequest,
    existing,
)
from berth_server.objects.group import POD_GROUP
from berth_server.objects.item import is_waiting
from berth_server.placement.binding.group_binder import nothing_held
from berth_server.placement.callers.losses import Losses
from berth_server.placement.callers.records import ReservationRecords
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.descriptions import check_owner, reservation_info, unknown_reservation
from berth_server.placement.cycle.reserve import invalidity
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.trees import Trees
from berth_server.placement.status.reporter import Reporter
from berth_server.state.reservations import End, Reservation, State


class CallerSupport:
    """Not thread-safe."""

    def __init__(self, context: ContextParts, reporter: Reporter, holds: GroupHolds) -> None:
        self._reader, self._reservations = context.reader, context.reservations
        self._reporter = reporter
        self._holds = holds
        self._trees = Trees(context.reader)
        self.losses = Losses(context.reservations)
        self.records = ReservationRecords(context, reporter, self.losses)
        context.reservations.began = self._began

    def _began(self, reservation: Reservation) -> None:
        if reservation.is_callers:
            self.losses.began(reservation)
            self.records.began(reservation)

    def reservation_ended(self, reservation: Reservation, end: End) -> None:
        """Follow the end of any reservation."""
        if reservation.is_callers:
            self.losses.ended((reservation.id, reservation.group), reservation.owner, end)
            self.records.ended(reservation, end)

    async def renew(self, request: RenewRequest) -> results.ReservationInfo:
        """Check a reservation with those of its tree, and extend them. Once the bind has begun, only read it."""
        held = self._own(request)
        if held.state is State.HELD and self._reservations.is_revocable(held):
            members = self._reservations.of_group(held.group) or [held]
            until = self._reader.clock.monotonic() + request.hold
            for member in members:
                self._reservations.renew(member, until)
            await self._check(members)
        return reservation_info(self._reader.clock, self._own(request))

    def _own(self, request: RenewRequest) -> Reservation:
        held = self._reservations.get(request.reservation_id)
        if held is None:
            error = unknown_reservation(request.reservation_id)
            raise self.losses.explained(error, request.reservation_id, request.owner)
        check_owner(held, request.owner)
        return held

    async def _check(self, members: Sequence[Reservation]) -> None:
        """End the reservations if they could not be bound now."""
        if root := self._reader.state.groups.get(members[0].group):
            with suppress(PlacementError):
                await self._holds.confirm(root, members, "reserve")
        elif members[0].group:
            self._reservations.drop_all(members, End.ITEM_GONE)
        elif invalid := invalidity(self._reader, members[0]):
            self._reservations.drop(members[0], invalid[0])

    def unless_lost(self, request: BindGroupRequest, result: BindGroupResult) -> BindGroupResult:
        """A group that runs at its minimum looks bound, although the hold of its further members may have ended."""
        root = "" if request.attempt_id else self._root_of(request.what)
        state, outcomes = self._reader.state, (getattr(member.result, "outcome", None) for member in result.members)
        if self.losses.was_lost(root, request.owner) and set(outcomes) == {results.BindOutcome.ALREADY_BOUND}:
            group = state.groups.get(root)
            if group and any(
                is_waiting(item) and item.uid not in state.reserved for item in self._holds.members(group)
            ):
                raise nothing_held(request)
        return result

    def explained(self, error: PlacementError, request: BindGroupRequest) -> PlacementError:
        """Return the error of a BindGroup, with the cause if the hold has ended."""
        return self.losses.explained(error, self._root_of(request.what), request.owner)

    def planned(self, request: PlanRequest, plan: results.PlanResult) -> None:
        """Tell autoscalers that a caller's Plan has found no place. A driver's attempt does so at Done."""
        if request.attempt_id or request.dry_run or not isinstance(plan.result, results.Unschedulable):
            return
        if item := self._reader.state.items.get(existing(request.item).uid):
            self._reporter.waits(item, plan.diagnosis.message)

    def planned_group(self, request: ReserveGroupRequest, plan: PlanGroupResult) -> None:
        """Like `planned`, for ReserveGroup."""
        if not request.attempt_id and plan.outcome is GroupOutcome.UNSCHEDULABLE:
            self._reporter.group_waits(self._root_of(request.what), plan.message)

    def _root_of(self, what: GroupRef | ExistingItem) -> str:
        """Return the UID of the tree's root, or that of `what` if the tree is gone."""
        state = self._reader.state
        member = state.items.get(what.uid)
        kind, name = (what.kind, what.name) if member is None else (POD_GROUP, member.group or "")
        group = state.groups.named(kind, what.namespace, name)
        return ((group and self._trees.root(group)) or what).uid
