"""Implements Bind: checks a reservation again, has its assignment written, and returns when the outcome is known.

Bind moves the reservation through these states:

    HELD ──▶ PRE_BINDING, only if the item's claims must be prepared ──▶ BINDING ──▶ BOUND or UNCONFIRMED

PreBind and the write each run in a task of their own, so their outcome is recorded even if the call is cancelled. A
repeated call starts nothing, and waits for the same task.

The filters run again right before the write, with no await in between. With claims, they also run before PreBind.
"""

import asyncio
from dataclasses import dataclass, field
from typing import Final

from berth_server.api.errors import Reason
from berth_server.api.requests import BindRequest, ExistingItem, ReadOptions, ReserveRequest
from berth_server.api.results import BindOutcome, BindResult
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.item import Item
from berth_server.placement.binding.assignment_writer import AssignmentWriter
from berth_server.placement.binding.bind_errors import outcome_unknown, waiting_for_claims
from berth_server.placement.binding.bind_tasks import BindTasks, WriteResult
from berth_server.placement.binding.pre_bind import PreBinder
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.cycle_result import CONFLICT, RESERVED_FOR_OTHER, CycleResult, Done
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.cycle.descriptions import check_owner, check_single, unknown_reservation
from berth_server.placement.cycle.reserve import Reserver
from berth_server.placement.cycle.validity import Invalidity, revalidate
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.reservation_records import End, Reservation, State
from berth_server.state.reservations import Reservations

DEFAULT_HOLD_SECONDS: Final = 30.0
"""The lifetime of a reservation that a bind makes for itself."""


@dataclass(eq=False)
class Binder:
    """Turns reservations into assignments. Capacity stays reserved for as long as its write may still be applied."""

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _telemetry: Telemetry
    _reserver: Reserver
    _pre_binder: PreBinder
    _writer: AssignmentWriter
    _pre_bind_tasks: BindTasks = field(default_factory=BindTasks)
    """The tasks that wait for an item's claims, and then write its assignment."""

    async def bind(self, request: BindRequest, *, with_group: bool = False) -> BindResult:
        """Bind one item. BindGroup sets `with_group`, which allows the item to be the member of a group."""
        self._attempts.of(request.attempt_id)  # raises if the driver's attempt is over

        # A request names either a reservation by its ID, or an item with a candidate.
        if isinstance(request.what, str):
            reservation = self._reservation_by_id(request.what)
        else:
            item_ref, candidate = request.what
            item = await self._reader.locate(item_ref, ReadOptions(deadline=request.deadline))
            if self._is_assigned_to(item, candidate):
                return BindResult(BindOutcome.ALREADY_BOUND, candidate, item.version)
            reservation = self._find_or_reserve(item, item_ref, candidate, request)

        check_owner(reservation, request.owner)
        if not with_group:
            check_single(reservation)  # raises for the member of a group
        attempt = self._attempts.of(request.attempt_id, reservation.item.uid)
        if attempt is not None:
            # From now on, the result of the write is recorded on the driver's attempt.
            self._reservations.adopt(reservation, attempt.id)

        # In any other state, an earlier call has already started the bind.
        if reservation.state is State.HELD:
            self._start_bind(reservation, with_group=with_group)
        return await self._wait_for_outcome(reservation, is_from_driver=attempt is not None)

    def send(self, reservation: Reservation) -> None:
        """Start the write of a reservation that was checked since the last await. `bind` waits for its outcome."""
        self._writer.start(reservation)

    # --- finding the reservation ----------------------------------------------------------------------------------

    def _reservation_by_id(self, reservation_id: str) -> Reservation:
        reservation = self._reservations.get(reservation_id)
        if reservation is None:
            raise unknown_reservation(reservation_id)
        return reservation

    def _is_assigned_to(self, item: Item, candidate: CandidateRef) -> bool:
        return item.uses_capacity and self._reader.state.occupancy.assigned_to(item) == candidate.uid

    def _find_or_reserve(
        self, item: Item, item_ref: ExistingItem, candidate: CandidateRef, request: BindRequest
    ) -> Reservation:
        """Return the owner's reservation of the candidate for this item. Make one if there is none."""
        existing = self._reservations.of_item(item.uid)
        if existing is not None and existing.owner == request.owner and existing.candidate.uid == candidate.uid:
            return existing

        reserve_request = ReserveRequest(
            item_ref, candidate, request.owner, hold=DEFAULT_HOLD_SECONDS, attempt_id=request.attempt_id
        )
        reservation = self._reserver.take(self._reader.new_cycle(item), reserve_request)
        # The caller never learns the ID of this reservation, and so could not release it. Without a TTL, the
        # reservation ends by itself if the bind fails.
        reservation.ttl = 0.0
        return reservation

    # --- starting the bind ----------------------------------------------------------------------------------------

    def _start_bind(self, reservation: Reservation, *, with_group: bool) -> None:
        """Take a HELD reservation to BINDING, or to PRE_BINDING if its claims are not ready."""
        self._require_valid(reservation)
        # For the members of a group, BindGroup has already run PreBind.
        if with_group or not self._pre_binder.is_needed(reservation):
            self.send(reservation)
        else:
            self._start_pre_bind(reservation)

    def _start_pre_bind(self, reservation: Reservation) -> None:
        work = self._pre_bind_and_write(reservation)
        task_name = f"pre-bind {reservation.item.uid}"
        task = self._pre_binder.start([reservation], work, reservation.attempt_id, task_name)
        self._pre_bind_tasks.add(reservation, task)

    async def _pre_bind_and_write(self, reservation: Reservation) -> WriteResult:
        """Wait for the item's claims, then bind it. Errors are returned, because no call may be awaiting this task."""
        pre_bind_error = await self._pre_binder.run(reservation)
        if pre_bind_error is not None:
            self._reservations.drop(reservation, End.PRE_BIND_FAILED)
            return CycleResult(Wait(WaitReason.PRE_BIND_FAILED), pre_bind_error)

        # The cluster may have changed while the claims were prepared.
        try:
            self._require_valid(reservation)
        except Exception as error:  # noqa: BLE001 -- `_require_valid` has recorded it
            return CycleResult(CONFLICT, error)

        self.send(reservation)
        return await asyncio.shield(self._writer.tasks.task_of(reservation))

    def _require_valid(self, reservation: Reservation) -> None:
        """Run the filters again. If the item no longer fits, drop the reservation and raise."""
        try:
            invalid = self._find_invalidity(reservation)
        except Exception as bug:
            wait = Wait(WaitReason.ERROR, "the check before the bind failed with an internal error")
            self._writer.abort(reservation, End.REJECTED, CycleResult(wait, bug))
            raise
        if invalid is not None:
            self._writer.abort(reservation, invalid.end, CycleResult(CONFLICT, invalid.error))
            raise invalid.error

    def _find_invalidity(self, reservation: Reservation) -> Invalidity | None:
        """Return why the reservation is no longer valid, or None if it still is."""
        invalid = revalidate(self._reader, self._reservations, reservation)
        if invalid is not None and invalid.error.reason is Reason.RESERVATION_CONFLICT:
            self._telemetry.metrics.reservation_conflicts["bind"].inc()
        return invalid

    # --- waiting for the outcome ----------------------------------------------------------------------------------

    async def _wait_for_outcome(self, reservation: Reservation, *, is_from_driver: bool) -> BindResult:
        """Wait for a bind that has been started. The tasks are shielded, so that a cancelled call leaves them alone."""
        if reservation.state is State.PRE_BINDING:
            if is_from_driver:
                # Claims can take minutes, and a driver must go on with other entries.
                raise waiting_for_claims(reservation.item.title)
            result = await asyncio.shield(self._pre_bind_tasks.task_of(reservation))
        elif reservation.state is State.BINDING:
            result = await asyncio.shield(self._writer.tasks.task_of(reservation))
        else:
            return self._answer_after_write(reservation)
        version = result.unwrap()  # raises the error of a bind that has failed
        return BindResult(BindOutcome.BOUND, reservation.candidate.ref, version)

    def _answer_after_write(self, reservation: Reservation) -> BindResult:
        """Answer a repeated call whose write has already ended. Raises PlacementError if its outcome is unknown."""
        if reservation.state is not State.BOUND:
            error = outcome_unknown(reservation)
            self._attempts.record(reservation.attempt_id, CycleResult(RESERVED_FOR_OTHER, error))
            raise error
        self._attempts.record(reservation.attempt_id, CycleResult(Done.BOUND, reservation.version))
        return BindResult(BindOutcome.ALREADY_BOUND, reservation.candidate.ref, reservation.version)
