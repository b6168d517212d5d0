"""Bind: rechecks a reservation, sends one write, and returns when the outcome is known.

The write runs in its own task, so its outcome is recorded even if the call is cancelled or times out. A repeated call
waits for the same task. A reservation goes from HELD to BINDING with no await between the check and the
change. If the item's claims have to be written first, PreBind runs in between, and the check is repeated after it.

A reservation sets aside capacity for an item on a candidate. An attempt is a driver's work on one queue entry, from Pop
to Done.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from berth_server.api import results
from berth_server.api.errors import KEPT, PlacementError, Reason
from berth_server.api.ports import (
    LONGEST_WRITE_SECONDS,
    ConflictError,
    FencedError,
    KubeError,
    NotFoundError,
    ObjectRef,
    OutcomeUnknownError,
    RefusedError,
    ThrottledError,
)
from berth_server.api.requests import BindRequest, ExistingItem, ReadOptions, ReserveRequest
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item
from berth_server.placement.binding.assign import assign
from berth_server.placement.binding.failures import UNREACHABLE, BindFailure, is_transient, refused, status_of
from berth_server.placement.binding.health import BindHealth
from berth_server.placement.binding.pre_bind import PreBinder, waiting_for_claims
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.cycle_result import CONFLICT, RESERVED_FOR_OTHER, CycleResult, Done
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.cycle.descriptions import check_owner, check_single, stale_item, unknown_reservation
from berth_server.placement.cycle.reserve import Reserver
from berth_server.placement.cycle.validity import Invalidity, invalidity
from berth_server.placement.writes.dispatcher import Dispatcher
from berth_server.placement.writes.requests import ref_of
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.reservations import EXTENDER, End, Reservation, Reservations, State

DEFAULT_HOLD_SECONDS: Final = 30.0
"""The lifetime of a reservation that a bind makes for itself."""


@dataclass(eq=False)
class Binder:
    """Turns reservations into assignments. Capacity stays reserved for as long as its write may still be applied."""

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _dispatcher: Dispatcher
    _health: BindHealth
    _telemetry: Telemetry
    _reserver: Reserver
    _pre_binder: PreBinder
    _unsettled: Callable[[Reservation], None]
    """Called with each reservation whose write has an unknown outcome."""
    _writes: dict[str, asyncio.Task[CycleResult[int]]] = field(default_factory=dict)
    """Reservation ID -> the task of its write. The answer of each task is the item's new version."""
    _pre_binds: dict[str, asyncio.Task[CycleResult[int]]] = field(default_factory=dict)
    """Reservation ID -> the task that waits for its claims, and then writes."""

    async def bind(self, request: BindRequest, *, with_group: bool = False) -> results.BindResult:
        """Recheck and write an assignment. BindGroup sets `with_group`, which allows the item to be a group member."""
        self._attempts.of(request.attempt_id)  # raises if the attempt is over
        target = await self._target(request)
        if isinstance(target, results.BindResult):
            return target  # the item is already on the named candidate
        check_owner(target, request.owner)
        if not with_group:
            check_single(target)  # raises for the reservation of a group's member
        attempt = self._attempts.of(request.attempt_id, target.item.uid)
        if attempt is not None:
            # From now on, the attempt learns the result of the write.
            self._reservations.adopt(target, attempt.id)
        # Start the bind, unless an earlier call has done so. Then wait for whichever step it is in.
        if target.state is State.HELD:
            self._check(target)
            # BindGroup has already run PreBind for all members.
            if with_group or not self._pre_binder.is_needed(target):
                self.send(target)
            else:
                self._start_pre_bind(target)
        if target.state is State.PRE_BINDING:
            if attempt is not None:
                # Claims can take minutes, and a driver must go on with other keys.
                raise waiting_for_claims(target.item.title)
            outcome = results.BindOutcome.BOUND
            result = await asyncio.shield(self._pre_binds[target.id])
        elif target.state is State.BINDING:
            # Shield the task, because the write's outcome must be recorded even if the caller disconnects.
            outcome = results.BindOutcome.BOUND
            result = await asyncio.shield(self._writes[target.id])
        else:
            # The write of an earlier call has ended: with success, or with an unknown outcome, which `unwrap` raises.
            result = CycleResult(Done.BOUND, target.version) if target.state is State.BOUND else _unconfirmed(target)
            outcome = results.BindOutcome.ALREADY_BOUND
            result = self._attempts.record(target.attempt_id, result)
        return results.BindResult(outcome, target.candidate.ref, result.unwrap())

    # --- the reservation ------------------------------------------------------------------------------------------

    async def _target(self, request: BindRequest) -> Reservation | results.BindResult:
        """Return the reservation to bind, or the result if the item is already on the named candidate."""
        if isinstance(request.what, str):
            reservation = self._reservations.get(request.what)
            if reservation is None:
                raise unknown_reservation(request.what)
            return reservation
        named, candidate = request.what
        item = await self._reader.locate(named, ReadOptions(deadline=request.deadline))
        return self._by_item(item, named, candidate, request)

    def _by_item(
        self, item: Item, named: ExistingItem, candidate: CandidateRef, request: BindRequest
    ) -> Reservation | results.BindResult:
        """Like `_target`, for a request that names an item and a candidate. Reserves the candidate if necessary."""
        if item.holds_capacity and candidate.uid == self._reader.state.occupancy.assigned_to(item):
            return results.BindResult(results.BindOutcome.ALREADY_BOUND, candidate, item.version)
        held = self._reservations.of_item(item.uid)
        if held is not None and held.owner == request.owner and held.candidate.uid == candidate.uid:
            return held
        take = ReserveRequest(named, candidate, request.owner, hold=DEFAULT_HOLD_SECONDS, attempt_id=request.attempt_id)
        held = self._reserver.take(self._reader.new_cycle(item), take)
        # Without a term, a reservation ends when its bind fails. The caller never learns the ID, so it could not
        # release this one.
        held.term = 0.0
        return held

    def _start_pre_bind(self, reservation: Reservation) -> None:
        work = self._pre_bind(reservation)
        name = f"pre-bind {reservation.item.uid}"
        task = self._pre_binder.start([reservation], work, reservation.attempt_id, name)
        self._pre_binds[reservation.id] = task
        task.add_done_callback(partial(_forget, self._pre_binds, reservation.id))

    async def _pre_bind(self, reservation: Reservation) -> CycleResult[int]:
        """Wait for the item's claims, then bind it. Returns errors, because there may be no caller to await them."""
        if error := await self._pre_binder.run(reservation):
            self._reservations.drop(reservation, End.PRE_BIND_FAILED)
            return CycleResult(Wait(WaitReason.PRE_BIND_FAILED), error)
        try:
            self._check(reservation)
        except Exception as lost:  # noqa: BLE001 -- `_check` has recorded it
            return CycleResult(CONFLICT, lost)
        self.send(reservation)
        return await asyncio.shield(self._writes[reservation.id])

    def _check(self, reservation: Reservation) -> None:
        """Check the reservation again. If the check fails, drop the reservation and raise."""
        try:
            lost = self._recheck(reservation)
        except Exception as bug:
            message = "the check before the bind failed with an internal error"
            self._abort(reservation, End.REJECTED, CycleResult(Wait(WaitReason.ERROR, message), bug))
            raise
        if lost is not None:
            self._abort(reservation, lost.end, CycleResult(CONFLICT, lost.error))
            raise lost.error

    def send(self, reservation: Reservation) -> None:
        """Start the write of a reservation that was checked since the last await. `bind` waits for its outcome."""
        item = self._reader.state.items[reservation.item.uid]
        self._reservations.send(reservation, item.version)
        task = asyncio.create_task(self._write(reservation, item), name=f"bind {item.uid}")
        self._writes[reservation.id] = task
        self._dispatcher.tasks.add(task)
        task.add_done_callback(partial(_forget, self._writes, reservation.id))

    def _recheck(self, reservation: Reservation) -> Invalidity | None:
        """Evaluate the reservation again. Return why it is no longer valid, or None if it still is."""
        invalid = invalidity(self._reader, self._reservations, reservation)
        if invalid is not None and invalid.error.reason is Reason.RESERVATION_CONFLICT:
            self._telemetry.metrics.reservation_conflicts["bind"].inc()
        return invalid

    def _abort(self, reservation: Reservation, end: End, result: CycleResult[int]) -> CycleResult[int]:
        """Record a failure on the attempt, then drop the reservation.

        The order matters, because the callback for a dropped reservation reads the attempt's result.
        """
        self._attempts.record(reservation.attempt_id, result)
        self._reservations.drop(reservation, end)
        return result

    # --- the write ------------------------------------------------------------------------------------------------

    async def _write(self, reservation: Reservation, item: Item) -> CycleResult[int]:
        """Write the assignment. On success, the result's answer is the item's new version."""
        clock = self._reader.clock
        tracer = self._telemetry.tracer
        began = clock.monotonic()
        attempt = self._attempts.find(reservation.attempt_id)
        ids = {"run_uid": item.uid, "decision_id": reservation.decision_id}
        # Failures are handled inside the span, so that their log lines belong to it.
        with tracer.span("bind", default_parent=attempt and attempt.trace, **ids):
            try:
                stalled = partial(self._stalled, reservation)
                version = await assign(self._dispatcher, self._reader.kind(item), reservation, item, stalled)
            except OutcomeUnknownError as error:
                tracer.failed(error)
                message = "outcome of a bind is unknown"
                self._telemetry.log.warning(
                    message, item=item.title, **ids, namespace=item.namespace, reason=str(error)
                )
                return self._unknown(reservation, error)
            except KubeError as error:
                tracer.failed(error)
                # A reservation that a caller renews stays, so that the caller can repeat the Bind.
                if reservation.outlasts_bind and is_transient(error):
                    return self._hold_again(reservation, error)
                # The caller gets this cause in its error, so name a deletion as such.
                end = End.ITEM_GONE if isinstance(error, NotFoundError) and reservation.is_callers else End.REFUSED
                return self._abort(reservation, end, self._refused(reservation, error))
            except Exception as bug:
                # Nothing was sent. Once a request is sent, the writer raises OutcomeUnknownError even for a bug.
                tracer.failed(bug)
                self._telemetry.log.exception(
                    "internal error during a bind", item=item.title, **ids, namespace=item.namespace
                )
                return self._abort(reservation, End.REFUSED, _internal(item, bug))
        self._telemetry.metrics.cycle_duration["bind"].observe(clock.monotonic() - began)
        self.count_scheduled(reservation)
        result = self._attempts.record(reservation.attempt_id, CycleResult(Done.BOUND, version))
        self._reservations.succeeded(reservation, version)
        return result

    def _hold_again(self, reservation: Reservation, error: KubeError) -> CycleResult[int]:
        """Return a caller's reservation to HELD, unless its item or its candidate has gone during the write."""
        item = self._reader.state.items.get(reservation.item.uid)
        if item and self._reader.state.occupancy.assigned_to(item) == reservation.candidate.uid:
            self._reservations.succeeded(reservation, item.version)  # a write of the previous leader has landed late
            return CycleResult(Done.BOUND, item.version)
        result = self._refused(reservation, error)
        self._reservations.not_written(reservation, End.REFUSED)
        is_held_again = self._reservations.get(reservation.id) is not None
        if is_held_again and isinstance(result.answer, PlacementError):
            result.answer.metadata[KEPT] = "true"  # tells the caller that it may repeat the Bind
        return result

    def _stalled(self, reservation: Reservation) -> None:
        """Note that a write is slow, or has an unknown outcome."""
        item = reservation.item
        is_open = self._reservations.get(reservation.id) is not None
        # `stalled` counts this write, and returns True if that pauses the item's workload.
        if is_open and self._health.stalled(item):
            self._telemetry.log.warning("binds have stalled", reason=self._health.reason_for(item))
        if reservation.group:
            # Extend the attempt's lease until the write must have ended. Otherwise the members whose writes are still
            # to be sent would be released, and the gang split.
            answered_by = self._reader.clock.monotonic() + LONGEST_WRITE_SECONDS + 1
            self._attempts.extend(reservation.attempt_id, answered_by)

    def count_scheduled(self, reservation: Reservation) -> None:
        """Update the health and the metrics, and emit the Scheduled Event. Call once, when the bind is confirmed."""
        self._health.answered(reservation.item)
        if reservation.owner == EXTENDER:
            return  # the item's own scheduler reports it
        self._health.bound(reservation)
        self._telemetry.metrics.sync["scheduled"].inc()
        waited = (self._reader.clock.wall() - reservation.item.arrival) / SECOND
        self._telemetry.metrics.run_queue_duration.observe(max(waited, 0.0))
        item = reservation.item
        candidate = reservation.candidate
        note = self._reader.kind(item).messages.scheduled
        self._telemetry.recorder.record(
            ref_of(item),
            "Scheduled",
            note.format(namespace=item.namespace, name=item.name, candidate=candidate.name),
            related=ObjectRef(candidate.kind, candidate.namespace, candidate.name, candidate.uid),
            decision_id=reservation.decision_id,
        )

    def _unknown(self, reservation: Reservation, error: OutcomeUnknownError) -> CycleResult[int]:
        """Record a write that may have been applied. The capacity stays reserved until `settle` knows the outcome."""
        result = _unconfirmed(reservation)
        if status := status_of(error):
            # A webhook that fails closed gives a 500 each time. So from the second one on, back off as after a refusal.
            has_failed_before = self._health.failures(reservation.item.uid).refused_as
            if has_failed_before:
                result = CycleResult(refused(status), result.answer, cause=status, detail=str(error))
            self._count_failure(reservation, BindFailure(status, "the admission webhooks and the API server"), error)
        self._attempts.record(reservation.attempt_id, result)
        self._stalled(reservation)
        # The writer may have sent a newer resourceVersion than the watch has delivered. Only versions after the sent
        # one can show whether the write was applied.
        self._reservations.unknown(reservation, max(reservation.version, error.version))
        self._unsettled(reservation)
        return result

    def _refused(self, reservation: Reservation, error: KubeError) -> CycleResult[int]:
        """Record a write that definitely failed, and return its result."""
        item = reservation.item
        answer = _refusal(reservation.item, error)
        if isinstance(error, ConflictError):
            self._telemetry.metrics.reservation_conflicts["bind"].inc()
            return CycleResult(CONFLICT, answer, stale_version=reservation.version)
        if isinstance(error, RefusedError):
            remedy = f"the rights on {self._reader.kind(item).messages.rights} and the admission policies and webhooks"
            cause = UNREACHABLE if error.is_unreachable else BindFailure(status_of(error), remedy)
            self._count_failure(reservation, cause, error)
            return CycleResult(refused(cause.status), answer, cause=cause.status, detail=str(error))
        until = self._reader.clock.monotonic() + error.retry_after if isinstance(error, ThrottledError) else None
        return CycleResult(Wait(WaitReason.ERROR, str(error), until), answer)

    def _count_failure(self, reservation: Reservation, cause: BindFailure, error: KubeError) -> None:
        """Count a driver's bind that is likely to fail again. Conflicts and throttling are not."""
        item = self._reader.state.items.get(reservation.item.uid)
        if not reservation.attempt_id:
            return  # a caller retries by itself
        if item is None or not self._reader.kind(item).eligibility.is_queued(item):
            return  # the queue will not try the item again
        engages_brake = self._health.refused(reservation, cause)
        if engages_brake:
            self._telemetry.log.warning("scheduling is paused", reason=self._health.reason_for(item), error=str(error))


def _forget(tasks: dict[str, asyncio.Task[CycleResult[int]]], reservation_id: str, ended: object) -> None:
    if tasks.get(reservation_id) is ended:  # a repeated Bind may have started the next one
        del tasks[reservation_id]


def _internal(item: Item, bug: Exception) -> CycleResult[int]:
    error = PlacementError(Reason.INTERNAL, f"{item.title} was not assigned because of an internal error: see the log.")
    return CycleResult(Wait(WaitReason.ERROR, repr(bug)), error)


def _unconfirmed(reservation: Reservation) -> CycleResult[int]:
    """Return the result for a write whose outcome is still unknown."""
    message = f"the outcome of binding {reservation.item.title} is unknown: call Bind again to get the result."
    error = PlacementError(Reason.BIND_IN_PROGRESS, message, metadata={"state": State.UNCONFIRMED.value})
    if reservation.outlasts_bind:
        error.metadata[KEPT] = "true"
    # The key waits until the reservation ends, just as if another owner had reserved the item.
    return CycleResult(RESERVED_FOR_OTHER, error)


def _refusal(item: Item, error: KubeError) -> PlacementError:
    """Return the caller's error for a write that has definitely failed."""
    if isinstance(error, ConflictError):
        return PlacementError(
            Reason.STALE_ITEM,
            f"{item.title} was changed by another client: plan again.",
            metadata={"namespace": item.namespace, "name": item.name, "uid": item.uid},
        )
    if isinstance(error, NotFoundError):
        return stale_item(item)
    if isinstance(error, FencedError):
        return PlacementError(
            Reason.NO_LEADER,
            f"{item.title} was not assigned, because this replica may no longer be the leader: try again shortly.",
        )
    reason = error.reason if isinstance(error, RefusedError) else type(error).__name__.removesuffix("Error")
    retry_after = error.retry_after if isinstance(error, ThrottledError) else None
    summary = (
        f"{item.title} was not assigned" if error.is_unreachable else f"the API server refused to assign {item.title}"
    )
    return PlacementError(
        Reason.BIND_REFUSED,
        f"{summary}: {error}.",
        metadata={"reason": reason},
        retry_after=retry_after,
    )
