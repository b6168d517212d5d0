"""Implements TransferReservation, which passes a reservation to another item of its owner.

A caller uses it to secure capacity before the real Pod exists. It reserves for a stand-in, and later transfers the
place. Below, `old` is the stand-in's reservation, and `item` is the real Pod.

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
from berth_server.framework.recheck import not_judged_reason
from berth_server.kinds.pod.devices.reserved import reserve_preferring
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.item import Item
from berth_server.placement.callers.lending import Lending
from berth_server.placement.callers.loss_messages import LOSSES, NEW_LEADER
from berth_server.placement.callers.losses import Losses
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
from berth_server.state.kept_places import above_kept_places
from berth_server.state.reservation_ids import ITEM_DIGITS, item_digits
from berth_server.state.reservation_records import End, Reservation, State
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
        """Transfer, and return the new reservation."""
        await self._new_claims.wait_for_item(request.item, request.read)
        with self._new_claims.transient_while_claims_are_missing(request.item):
            await self._check_priority(request)

            # That check may have paused, so look up both sides again. From here on, nothing can get in between.
            item = self._reader.find(request.item)
            old = self._find_old_reservation(request)
            if old is None:
                return reservation_info(self._reader.clock, self._find_earlier_transfer(item, request))
            new = self._pass_place(old, item, request)

        if new is not old:  # they are the same if the request names the stand-in itself
            self._losses.record_transfer(old, new)
        await self._store_for_next_leader([new, old], request)
        return reservation_info(self._reader.clock, new)

    async def _check_priority(self, request: TransferRequest) -> None:
        """Raise PlacementError if the item does not fit, or its priority could not have won the place."""
        item = await self._reader.locate(request.item, request.read)
        old = self._find_old_reservation(request)
        if old is None or self._reservations.of_item(item.uid) is not None:
            return  # the item wins no place by this call
        volumes_and_devices = self._require_fit(old, item)
        await self._lending.check(old, item, volumes_and_devices)

    def _find_old_reservation(self, request: TransferRequest) -> Reservation | None:
        """Return the reservation to pass on, or None if it has ended. Raises PlacementError if it may not pass."""
        old = self._reservations.get(request.reservation_id)
        if old is None:
            return None
        check_owner(old, request.owner)
        check_single(old)  # raises for the reservation of a group's member
        if old.state is not State.HELD:
            raise in_progress(old)
        return old

    async def _store_for_next_leader(self, reservations: list[Reservation], request: TransferRequest) -> None:
        """Start the writes that store the transfer, and wait briefly for them.

        The caller cannot renew before it has the ID, so slow writes must use up neither its TTL nor its deadline.
        """
        seconds = self._reader.patience(request.read, request.hold / 2)
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await asyncio.shield(self._records.store_now(reservations))

    # --- a repeated call ------------------------------------------------------------------------------------------

    def _find_earlier_transfer(self, item: Item, request: TransferRequest) -> Reservation:
        """Return and renew the reservation that an earlier call has made, whose answer was lost.

        Raises PlacementError if the old reservation has not passed to this item, or the new one has ended too.
        """
        old_has_ended = self._losses.unknown_id_error(request.reservation_id, request.owner)
        current = self._reservations.of_item(item.uid)

        # Only the leader that has made the transfer knows the ID of the new reservation, the heir.
        heir_id = self._losses.heir_of(request.reservation_id, request.owner)
        if heir_id and not _is_id_for_item(heir_id, item):
            raise old_has_ended  # the place has passed to another item
        if heir_id and (current is None or current.id != heir_id):
            raise self._losses.unknown_id_error(heir_id, request.owner)  # the heir has ended too

        # Every leader checks the rest. A new one can check no more, so it accepts any reservation that the same owner
        # has for this item.
        if not _may_have_been_transferred(old_has_ended):
            raise old_has_ended
        if current is None or current.owner != request.owner:
            raise old_has_ended

        if current.state is State.HELD:
            self._reservations.restart_ttl(current, request.hold, self._reader.clock.monotonic())
        return current

    # --- passing the place ----------------------------------------------------------------------------------------

    def _pass_place(self, old: Reservation, item: Item, request: TransferRequest) -> Reservation:
        """End `old`, and reserve its candidate for the item. On PlacementError, `old` stays."""
        existing = self._reservations.of_item(item.uid)
        if existing is not None:
            return self._merge(old, existing)

        volumes_and_devices = self._require_fit(old, item)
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
            profile=self._choose_profile(old, item),
            assumed=volumes_and_devices,
            ttl=request.hold,
        )
        new.decision_id = old.decision_id
        # A further transfer is checked against what was evicted for this place too.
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

    def _choose_profile(self, old: Reservation, item: Item) -> str:
        """Return the profile that the caller has named for the stand-in, or else the item's own."""
        caller_named_profile = old.profile != self._reader.profile_of(old.item).name
        return old.profile if caller_named_profile else self._reader.profile_of(item).name

    # --- whether the item fits ------------------------------------------------------------------------------------

    def _require_fit(self, old: Reservation, item: Item) -> Assumptions:
        """Run the filters for the item without the stand-in, and return the volumes and devices that it would get.

        Raises PlacementError if it does not fit.
        """
        profile = self._choose_profile(old, item)
        without_stand_in = Trial(self._reader.state, without=[old.item.uid])
        cycle = self._reader.new_cycle(item, profile, without_stand_in)
        self._require_eligible(item, cycle)

        row = row_of(cycle, old.candidate.ref, self._reader.kind(item))
        rejection_code = cycle.filter_one(row)  # 0 if the item fits
        if rejection_code and self._may_use_kept_capacity(old, item, cycle, row, without_stand_in):
            view_with_nothing_kept = without_stand_in.view(above_kept_places(item))
            cycle = Cycle(cycle.profile, item, view_with_nothing_kept)
            rejection_code = cycle.filter_one(row)
        if rejection_code:
            raise conflict(item, old.candidate.name, rejection_at(cycle, row, rejection_code))
        return reserve_preferring(cycle, row, old.devices)

    def _require_eligible(self, item: Item, cycle: Cycle) -> None:
        ineligibility = self._reader.ineligibility(item)
        if ineligibility:
            raise not_eligible(item, ineligibility)
        unsupported_constraint = not_judged_reason(self._reader.kind(item), item, cycle.view, cycle.profile)
        if unsupported_constraint:
            raise not_eligible(item, unsupported_constraint)

    def _may_use_kept_capacity(
        self, old: Reservation, item: Item, cycle: Cycle, row: int, without_stand_in: Trial
    ) -> bool:
        """Whether the item may be filtered as if no capacity were kept for waiting items.

        If the stand-in is in the way of those items just as much, the transfer takes nothing more from them. The
        exception is a stand-in that needed its higher priority to get past a standing reservation.
        """
        stand_in = self._reader.state.items[old.item.uid]
        if not _is_as_much_in_the_way(stand_in, cycle, row, without_stand_in):
            return False
        return not self._lending.overrides_standing(old, item)


def _is_id_for_item(reservation_id: str, item: Item) -> bool:
    """Whether an ID was made for this item. The slice ITEM_DIGITS of every ID is a hash of the item's UID."""
    return reservation_id[ITEM_DIGITS] == item_digits(item.uid)


def _may_have_been_transferred(has_ended: PlacementError) -> bool:
    """Whether the error says that a reservation was transferred, or that only an earlier leader knew its end."""
    return has_ended.metadata.get("cause") in {LOSSES[End.TRANSFERRED].cause, NEW_LEADER.cause}


def _is_as_much_in_the_way(stand_in: Item, item_cycle: Cycle, row: int, without_stand_in: Trial) -> bool:
    """Whether the stand-in requests at least as much as the cycle's item, and gets each of its rejections on `row`."""
    item = item_cycle.item
    if _requests_more(item, than=stand_in):
        return False

    # The priority for which a view is made decides which kept capacity counts. It must be the same for both.
    view_at_item_priority = without_stand_in.view(replace(stand_in, priority=item.priority))
    stand_in_cycle = Cycle(item_cycle.profile, stand_in, view_at_item_priority)
    rejections_of_item = set(item_cycle.filter_all(row))
    rejections_of_stand_in = set(stand_in_cycle.filter_all(row))
    return rejections_of_item.issubset(rejections_of_stand_in)


def _requests_more(item: Item, *, than: Item) -> bool:
    """Whether the item requests more of any resource than the other item."""
    other_requests = dict(than.requests)
    return any(amount > other_requests.get(resource, 0) for resource, amount in item.requests)
