"""Renews callers' reservations by their IDs, and ends those that are no longer valid.

A renewal extends a *hold*, which is the reservation of one item or the reservations of one tree. It also tells the
caller if the place no longer fits. A single renewal always runs the filters for that.

The SDK renews thousands of holds each second in batches, which is too many to filter. A batch therefore checks only the
*suspects*, which `suspects` has marked after a change of the cluster, and one other hold in turn.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from math import inf
from operator import attrgetter
from typing import Final

from berth_server.api import results
from berth_server.api.errors import PlacementError
from berth_server.api.requests import RenewBatchRequest, RenewRequest
from berth_server.framework.contracts import PluginError
from berth_server.objects.steps import ShortSteps
from berth_server.placement.callers.losses import Losses
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.descriptions import check_owner, reservation_info
from berth_server.placement.cycle.validity import invalidity
from berth_server.placement.groups.holds import GroupHolds
from berth_server.state.reservations import UNCHECKED, End, Reservation, State

_ROUTINE_SHARE: Final = 0.02
"""The share of the time for checking holds that are no suspects. One check costs more than a hundred renewals."""
_LAST_CHECK: Final = attrgetter("checked_generation")
"""Reads the state's generation at which the filters last accepted a reservation. A suspect has UNCHECKED, or -1."""


class Renewer:
    """Implements the renewal of one reservation and of a batch. Once a bind has begun, a renewal only reads.

    The ID of any member stands for the hold of its tree.
    """

    def __init__(self, context: ContextParts, holds: GroupHolds, losses: Losses) -> None:
        self._reader = context.reader
        self._reservations = context.reservations
        self._holds = holds
        self._losses = losses
        self._next_routine_check = -inf
        """The monotonic time from which the next hold that is no suspect may be checked."""

    async def renew(self, request: RenewRequest) -> results.ReservationInfo:
        """Extend one hold, and run its filters."""
        held = self._own(request.reservation_id, request.owner)
        if request.authorize:
            await request.authorize(held.item.namespace)
        if request.hold:  # GetReservation passes 0, and only checks
            self._extend(held, request.hold)
        await self._check(held)
        return reservation_info(self._reader.clock, self._own(request.reservation_id, request.owner))

    async def renew_batch(self, request: RenewBatchRequest) -> Mapping[str, results.Failure]:
        """Extend all holds, check some, and return the failure of each ID that has one."""
        errors: dict[str, PlacementError] = {}
        pause = ShortSteps(self._reader.clock)
        renewed = await self._extend_all(request, errors, pause)
        suspects = [held for held in renewed if held.checked_generation == UNCHECKED]
        others = [held for held in renewed if held.checked_generation != UNCHECKED]
        async for held in pause.each(suspects):
            await self._check_in_batch(held)
        began = self._reader.clock.monotonic()
        if others and began >= self._next_routine_check:
            await self._check_in_batch(min(others, key=_LAST_CHECK))
            # For example, after a check of 1 ms, the next one may begin 50 ms after this one.
            duration = self._reader.clock.monotonic() - began
            self._next_routine_check = began + duration / _ROUTINE_SHARE
        errors = self._ended(request) | errors
        return {key: results.Failure.of(error) for key, error in errors.items()}

    async def _check_in_batch(self, held: Reservation) -> None:
        # A broken plugin or a removed profile must not fail the other renewals. The bind of this hold reports it.
        with suppress(PluginError, PlacementError):
            await self._check(held)

    def _ended(self, request: RenewBatchRequest) -> dict[str, PlacementError]:
        """Return the error for each ID that has ended. One check can end a whole gang, or a weaker hold nearby."""
        errors = {}
        for renewal in request.renewals:
            for reservation_id in renewal.reservation_ids:
                if self._find(reservation_id, renewal.owner) is None:
                    errors[reservation_id] = self._losses.unknown(reservation_id, renewal.owner)
        return errors

    async def _extend_all(
        self, request: RenewBatchRequest, errors: dict[str, PlacementError], pause: ShortSteps
    ) -> list[Reservation]:
        """Extend the holds, and return the least recently checked member of each. Put failures into `errors` by ID."""
        renewed = []
        allowed_namespaces = set[str]()
        clock = self._reader.clock
        for renewal in request.renewals:
            for reservation_id in renewal.reservation_ids:
                try:
                    held = self._own(reservation_id, renewal.owner)
                    if request.authorize and held.item.namespace not in allowed_namespaces:
                        await request.authorize(held.item.namespace)
                        allowed_namespaces.add(held.item.namespace)
                        held = self._own(reservation_id, renewal.owner)  # it may have ended during the await
                except PlacementError as error:
                    errors[reservation_id] = error
                    continue
                # A shortcut of `_extend` for the usual case of a single item.
                if not held.group and held.state is State.HELD:
                    self._reservations.start_term(held, renewal.hold, clock.monotonic())
                    renewed.append(held)
                elif members := self._extend(held, renewal.hold):
                    renewed.append(min(members, key=_LAST_CHECK))
                    await pause()
        return list(dict.fromkeys(renewed))

    def _find(self, reservation_id: str, owner: str) -> Reservation | None:
        """Return the reservation of an ID. If that member is bound, return one of its tree that is not."""
        if held := self._reservations.get(reservation_id):
            return held
        root = self._reader.state.groups.get(self._losses.root_of_bound(reservation_id, owner))
        if root is None:
            return None
        return next((held for held in self._holds.unbound(root) if held.owner == owner), None)

    def _own(self, reservation_id: str, owner: str) -> Reservation:
        """Like `_find`, but raise PlacementError if the reservation has ended, or is another owner's."""
        held = self._find(reservation_id, owner)
        if held is None:
            raise self._losses.unknown(reservation_id, owner)
        check_owner(held, owner)
        return held

    def _hold_of(self, held: Reservation) -> Sequence[Reservation]:
        """Return the reservations that are renewed with this one. There are none while they are being bound."""
        members = self._reservations.of_key(held.key)
        return members if members and members[0].state is State.HELD and members[0].owner == held.owner else ()

    def _extend(self, held: Reservation, term: float) -> Sequence[Reservation]:
        members = self._hold_of(held)
        now = self._reader.clock.monotonic()
        for member in members:
            self._reservations.start_term(member, term, now)
        return members

    async def _check(self, held: Reservation) -> None:
        """End the hold if it could not be bound now."""
        state = self._reader.state
        members = self._hold_of(held)
        if not members:
            return
        # Clear the marks of `Suspects` first, so that a mark which is set during the check stays. Do not clear them
        # with the current generation: the check would take that as proof that nothing has changed, and run no filter.
        for member in members:
            member.checked_generation = max(member.checked_generation, state.generation - 1)
        if root := state.groups.get(held.group):
            with suppress(PlacementError):
                # If the hold is invalid, this drops it and raises. The renewal then finds that it has ended.
                await self._holds.confirm(root, members, stage="reserve")
        elif held.group:  # the root was deleted
            self._reservations.drop_all(members, End.ITEM_GONE)
        elif invalid := invalidity(self._reader, self._reservations, held):
            self._reservations.drop(held, invalid.end)
