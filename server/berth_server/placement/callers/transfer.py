"""Implements TransferReservation, which passes a reservation to another item of its owner.

A caller uses it to secure capacity before the real Pod exists. It reserves for a *stand-in*, a Pod that it never binds,
and later transfers the place. Below, `old` is the stand-in's reservation, and `item` is the real Pod.

The item must pass the filters without the stand-in, and its priority must have been able to win the place (see
`lending`). No await lies between the end of `old` and the start of the new reservation, so no other item can get in.
"""

import asyncio
from contextlib import suppress
from dataclasses import replace

from berth_server.api import results
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import TransferRequest
from berth_server.framework.cycle import Cycle
from berth_server.framework.recheck import unjudged
from berth_server.kinds.pod.devices.reserved import reserve_preferring
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.item import Item
from berth_server.placement.callers.lending import Lending
from berth_server.placement.callers.losses import LOSSES, NEW_LEADER, Losses
from berth_server.placement.callers.new_claims import NewClaims
from berth_server.placement.callers.records import ReservationRecords
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.descriptions import (
    check_owner,
    check_single,
    conflict,
    not_eligible,
    reservation_info,
)
from berth_server.placement.cycle.quota import Quota
from berth_server.placement.cycle.reserve import in_progress, row_of
from berth_server.placement.cycle.rows import rejection_at
from berth_server.state.holds import above_holds
from berth_server.state.reservation_ids import ITEM_DIGITS, item_digits
from berth_server.state.reservations import End, Reservation, State
from berth_server.state.trial import Trial


class Transfers:
    """Implements TransferReservation. A call that fails changes nothing, and a repeated call has the same result."""

    def __init__(
        self, context: ContextParts, quota: Quota, losses: Losses, records: ReservationRecords, new_claims: NewClaims
    ) -> None:
        self._reader = context.reader
        self._reservations = context.reservations
        self._quota = quota
        self._losses = losses
        self._records = records
        self._new_claims = new_claims
        self._lending = Lending(context)

    async def transfer(self, request: TransferRequest) -> results.ReservationInfo:
        """Transfer, and return the new reservation. First wait briefly until it is stored for the next leader."""
        reader = self._reader
        await self._new_claims.wait_for_item(request.item, request.read)
        with self._new_claims.transient_while_claims_are_missing(request.item):
            item = await reader.locate(request.item, request.read)
            old = self._movable(request)
            # An item that is reserved already wins no place here: see `_merge`.
            if old and not self._reservations.of_item(item.uid):
                assumed = self._fit(old, item)
                await self._lending.check(old, item, assumed)
            # That check may have paused, so look at both again. From here on, nothing can get in between.
            item = reader.find(request.item)
            old = self._movable(request)
            if old is None:
                return reservation_info(reader.clock, self._transferred_earlier(item, request))
            new = self._replace(old, item, request)
        if new is not old:  # they are the same if the request names the stand-in itself
            self._losses.transferred(old, new)
        # The caller cannot renew before it has the ID, so slow writes must use up neither its term nor its deadline.
        with suppress(TimeoutError):
            async with asyncio.timeout(reader.patience(request.read, request.hold / 2)):
                await asyncio.shield(self._records.store_now([new, old]))
        return reservation_info(reader.clock, new)

    def _movable(self, request: TransferRequest) -> Reservation | None:
        """Return the reservation to pass on, or None if it has ended. Raises PlacementError if it may not pass."""
        old = self._reservations.get(request.reservation_id)
        if old is not None:
            check_owner(old, request.owner)
            check_single(old)  # raises for the reservation of a group's member
            if old.state is not State.HELD:
                raise in_progress(old)
        return old

    def _transferred_earlier(self, item: Item, request: TransferRequest) -> Reservation:
        """Answer a call that is repeated because its answer was lost, with what has become of the new reservation."""
        error = self._losses.unknown(request.reservation_id, request.owner)
        held = self._reservations.of_item(item.uid)
        # The heir is the reservation that the earlier call has made. Its ID has digits that stand for its item.
        if heir_id := self._losses.heir_of(request.reservation_id, request.owner):
            if heir_id[ITEM_DIGITS] != item_digits(item.uid):
                raise error  # it has passed to another item
            if held is None or held.id != heir_id:
                raise self._losses.unknown(heir_id, request.owner)  # the heir has ended too
        # A new leader cannot tell to which item the previous one has passed the place.
        may_have_passed = error.metadata.get("cause") in {LOSSES[End.TRANSFERRED].cause, NEW_LEADER.cause}
        if held is None or held.owner != request.owner or not may_have_passed:
            raise error
        if held.state is State.HELD:
            self._reservations.start_term(held, request.hold, self._reader.clock.monotonic())
        return held

    def _replace(self, old: Reservation, item: Item, request: TransferRequest) -> Reservation:
        """End `old`, and reserve its candidate for the item. On PlacementError, `old` stays."""
        if existing := self._reservations.of_item(item.uid):
            return self._merge(old, existing)
        assumed = self._fit(old, item)
        self._quota.check([item], request.owner, replaced=old.item.uid)
        self._reservations.drop(old, End.TRANSFERRED)
        clock = self._reader.clock
        new = self._reservations.hold(
            item,
            self._reader.state.candidates[old.candidate.uid],
            owner=old.owner,
            attempt_id="",
            held_until=clock.monotonic() + request.hold,
            wall=clock.wall(),
            profile=self._profile(old, item),
            assumed=assumed,
            term=request.hold,
        )
        new.decision_id = old.decision_id
        new.evicted_priority = old.evicted_priority
        return new

    def _merge(self, old: Reservation, existing: Reservation) -> Reservation:
        """Transfer to an item that is reserved already, which must be on the same candidate.

        If a leader crashes during a transfer, the next one may inherit both reservations.
        """
        check_owner(existing, old.owner)
        if existing.candidate.uid != old.candidate.uid:
            message = f"{existing.item.title} is reserved on {existing.candidate.name}: release that first."
            raise PlacementError(Reason.RESERVATION_CONFLICT, message, metadata={"candidate": existing.candidate.name})
        if existing is not old:
            self._reservations.drop(old, End.TRANSFERRED)
        return existing

    def _profile(self, old: Reservation, item: Item) -> str:
        """Return the profile that the caller has named, or else the item's own."""
        is_named = old.profile != self._reader.profile_of(old.item).name
        return old.profile if is_named else self._reader.profile_of(item).name

    def _fit(self, old: Reservation, item: Item) -> Assumptions:
        """Run the filters for the item without the stand-in, and choose its volumes and devices.

        Raises PlacementError if it does not fit.
        """
        reader = self._reader
        profile = self._profile(old, item)
        trial = Trial(reader.state, without=[old.item.uid])
        cycle = reader.new_cycle(item, profile, trial)
        # `unjudged` objects to an item with a constraint that Berth cannot evaluate.
        if why := reader.ineligibility(item) or unjudged(reader.kind(item), item, cycle.view, cycle.profile):
            raise not_eligible(item, why)
        row = row_of(cycle, old.candidate.ref, reader.kind(item))
        code = cycle.filter_one(row)  # the reason of the rejection, or 0 if the item fits
        # The rejection may come from the hold of a waiting item. If the stand-in is in that item's way just as much,
        # the transfer takes nothing more from it, so filter again without the holds. The exception is a stand-in that
        # needed its higher priority to get past a standing reservation.
        if code and self._takes_no_more(old, cycle, row, trial) and not self._lending.overrides_standing(old, item):
            cycle = Cycle(cycle.profile, item, trial.view(above_holds(item)))
            code = cycle.filter_one(row)
        if code:
            raise conflict(item, old.candidate.name, rejection_at(cycle, row, code))
        return reserve_preferring(cycle, row, old.devices)

    def _takes_no_more(self, old: Reservation, cycle: Cycle, row: int, trial: Trial) -> bool:
        """Whether the item requests no more than the stand-in, and has no rejection that the stand-in lacks.

        For this comparison, the stand-in gets the item's priority.
        """
        stand_in = self._reader.state.items[old.item.uid]
        requested = dict(stand_in.requests)
        if any(amount > requested.get(resource, 0) for resource, amount in cycle.item.requests):
            return False
        of_stand_in = Cycle(cycle.profile, stand_in, trial.view(replace(stand_in, priority=cycle.item.priority)))
        return set(cycle.filter_all(row)) <= set(of_stand_in.filter_all(row))
