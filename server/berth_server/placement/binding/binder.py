"""Bind: look again, send one write, and answer when its outcome is known.

The write belongs to a supervised task, never to the call that asked for it: a call that is cancelled or out of time
leaves the write to be settled, and the next call joins it. HELD becomes BINDING once, in one synchronous step.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from berth_server.api import results
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import (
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
from berth_server.placement.context.attempts import Attempt, CycleStatus
from berth_server.placement.context.core import Core
from berth_server.placement.context.outgoing import outgoing
from berth_server.placement.context.reader import rejection_at
from berth_server.placement.cycle.descriptions import check_owner, check_single, conflict, not_eligible
from berth_server.placement.cycle.reserve import Reserver, stale_target
from berth_server.state.reservations import End, Reservation, State

MAX_BINDS_IN_FLIGHT: Final = 64
DEFAULT_HOLD_SECONDS: Final = 30.0


@dataclass(frozen=True, slots=True)
class _Written:
    """The outcome of one write: the version that it made, or why nothing was written."""

    version: int
    failure: PlacementError | None = None


class Binder:
    """Turns reservations into assignments, at most 64 writes at once."""

    def __init__(self, core: Core, reserver: Reserver, unsettled: Callable[[Reservation], None]) -> None:
        """`unsettled` is told of every reservation whose write has an unknown outcome."""
        self._core = core
        self._reserver = reserver
        self._unsettled = unsettled
        self._room = asyncio.Semaphore(MAX_BINDS_IN_FLIGHT)
        self._writes: dict[str, asyncio.Task[_Written]] = {}

    async def bind(self, request: BindRequest, *, with_group: bool = False) -> results.BindResult:
        """See ports.Service. `with_group`: BindGroup asks, so the item may be a member."""
        self._core.attempts.of(request.attempt_id)
        found = await self._target(request)
        if isinstance(found, results.BindResult):
            return found
        check_owner(found, request.owner)
        if not with_group:
            check_single(found)
        attempt = self._core.attempts.of(request.attempt_id, found.item.uid)
        if attempt is not None:
            self._core.reservations.adopt(found, attempt.id)
        candidate = found.candidate.ref
        match found.state:
            case State.HELD:
                self._begin(found)
            case State.UNCONFIRMED:
                self._note(found, CycleStatus.RESERVED_BY_OTHER)
                raise _unconfirmed(found.item)
            case State.BOUND:
                self._note(found, CycleStatus.BOUND)
                return results.BindResult(results.BindOutcome.ALREADY_BOUND, candidate, found.version)
            case State.BINDING:
                pass
        # Shielded: the caller may go, the write is settled all the same.
        written = await asyncio.shield(self._writes[found.id])
        if written.failure is not None:
            raise written.failure
        return results.BindResult(results.BindOutcome.BOUND, candidate, written.version)

    async def drain(self) -> None:
        """Wait until no write is in flight."""
        while self._writes:
            await asyncio.wait(list(self._writes.values()))

    # --- what is bound --------------------------------------------------------------------------------------------

    async def _target(self, request: BindRequest) -> Reservation | results.BindResult:
        core = self._core
        if isinstance(request.what, str):
            core.reader.run_due_timers()
            reservation = core.reservations.get(request.what)
            if reservation is None:
                raise PlacementError(
                    Reason.UNKNOWN_RESERVATION,
                    f"there is no reservation {request.what}: it was released, has expired or ended. Plan again.",
                    metadata={"reservation_id": request.what},
                )
            return reservation
        named, candidate = request.what
        item = await core.reader.locate(named, ReadOptions(deadline=request.deadline))
        return self._by_item(item, named, candidate, request)

    def _by_item(
        self, item: Item, named: ExistingItem, candidate: CandidateRef, request: BindRequest
    ) -> Reservation | results.BindResult:
        core = self._core
        if item.holds_capacity and candidate.uid == core.state.occupancy.assigned_to(item):
            return results.BindResult(results.BindOutcome.ALREADY_BOUND, candidate, item.version)
        held = core.reservations.of_item(item.uid)
        if held is not None and held.owner == request.owner and held.candidate.uid == candidate.uid:
            return held
        take = ReserveRequest(named, candidate, request.owner, hold=DEFAULT_HOLD_SECONDS, attempt_id=request.attempt_id)
        return self._reserver.take(core.reader.new_cycle(item), take)

    def _begin(self, reservation: Reservation) -> None:
        """Look again and send. Raises PlacementError or by a bug; then the room is given back."""
        try:
            self._look_again(reservation)
        except PlacementError:
            raise
        except Exception:
            self._note(reservation, CycleStatus.ERROR, "the second look failed by a bug")
            self._drop(reservation, End.REJECTED)
            raise
        self._send(reservation)

    def _look_again(self, reservation: Reservation) -> None:
        """Judge the reservation as if it were new. Raises PlacementError; then it is dropped."""
        core, uid, candidate = self._core, reservation.item.uid, reservation.candidate
        core.reader.run_due_timers()
        item = core.state.items.get(uid)
        if item is None or item.attempt != reservation.item.attempt:
            raise self._lost(reservation, End.ITEM_CHANGED, _stale_item(reservation.item))
        why = core.member_ineligibility(item) if reservation.group else core.ineligibility(item)
        if why is not None:
            raise self._lost(reservation, End.ITEM_CHANGED, not_eligible(item, why))
        if reservation.judged == core.state.generation:
            # Nothing of what the filters look at has changed since they took it.
            return
        cycle = core.reader.new_cycle(item, reservation.profile)
        row = cycle.view.columns.row_of_uid.get(candidate.uid)
        if row is None:
            now = core.state.candidate_named(item.pool, candidate.name)
            uid = now.uid if now is not None and now.uid != candidate.uid else ""
            lost = stale_target(item, candidate.ref, uid, core.kind(item))
            raise self._lost(reservation, End.CANDIDATE_GONE, lost)
        code = cycle.judge(row, reservation.waived)
        if code:
            rejection = rejection_at(cycle, row, code)
            core.metrics.reservation_conflicts["bind"].inc()
            raise self._lost(reservation, End.REJECTED, conflict(item, candidate.name, rejection))

    def _lost(self, reservation: Reservation, end: End, error: PlacementError) -> PlacementError:
        self._note(reservation, CycleStatus.CONFLICT)
        self._drop(reservation, end)
        return error

    # --- the write ------------------------------------------------------------------------------------------------

    def _send(self, reservation: Reservation) -> None:
        core = self._core
        item = core.state.items[reservation.item.uid]
        core.reservations.send(reservation, item.version)
        task = asyncio.create_task(self._write(reservation, item), name=f"bind {item.uid}")
        self._writes[reservation.id] = task
        task.add_done_callback(lambda _: self._writes.pop(reservation.id, None))

    async def _write(self, reservation: Reservation, item: Item) -> _Written:
        core = self._core
        began = core.clock.monotonic()
        async with self._room:
            # The failures are told inside of the span, so that their log lines belong to it.
            with core.tracer.span(
                "bind",
                default_parent=self._trace_of(reservation),
                run_uid=item.uid,
                decision_id=reservation.decision_id,
            ):
                core.budget.record_write(core.clock.monotonic())
                try:
                    version = await assign(core, reservation, item)
                except OutcomeUnknownError as error:
                    return self._unknown(reservation, error)
                except KubeError as error:
                    return self._refused(reservation, error)
                except Exception as error:
                    # A bug, and before anything was sent: whatever comes later the writer calls an unknown outcome.
                    core.log.exception(
                        "bind failed by a bug",
                        run_uid=item.uid,
                        decision_id=reservation.decision_id,
                        namespace=item.namespace,
                    )
                    return self._failed(reservation, error)
        core.metrics.cycle_duration["bind"].observe(core.clock.monotonic() - began)
        self.count_scheduled(reservation)
        self._note(reservation, CycleStatus.BOUND)
        core.reservations.succeeded(reservation, version)
        core.ingest.flush_events()
        return _Written(version)

    def count_scheduled(self, reservation: Reservation) -> None:
        """Count that the item was assigned: once, when the success is known."""
        core = self._core
        core.breaker.bound(reservation.item)
        core.metrics.sync["scheduled"].inc()
        waited = (core.clock.wall() - reservation.item.arrival) / SECOND
        core.metrics.run_queue_duration.observe(max(waited, 0.0))
        item, candidate = reservation.item, reservation.candidate
        core.recorder.record(
            outgoing(item).ref,
            "Scheduled",
            f"assigned to {candidate.name}",
            related=ObjectRef(candidate.kind, candidate.namespace, candidate.name, candidate.uid),
            decision_id=reservation.decision_id,
        )

    def _unknown(self, reservation: Reservation, error: OutcomeUnknownError) -> _Written:
        core, item = self._core, reservation.item
        core.tracer.failed(error)
        self._note(reservation, CycleStatus.RESERVED_BY_OTHER)
        # The writer may know a newer version than the view: what is at it, or below, tells nothing of this write.
        core.reservations.unknown(reservation, max(reservation.version, error.version))
        self._unsettled(reservation)
        core.ingest.flush_events()
        core.log.warning(
            "outcome of a bind is unknown",
            run_uid=item.uid,
            decision_id=reservation.decision_id,
            namespace=item.namespace,
            reason=str(error),
        )
        return _Written(0, _unconfirmed(item))

    def _refused(self, reservation: Reservation, error: KubeError) -> _Written:
        core = self._core
        core.tracer.failed(error)
        if isinstance(error, ConflictError):
            core.metrics.reservation_conflicts["bind"].inc()
        attempt = self._note(reservation, _verdict_on(error), str(error))
        if attempt is not None:
            self._tell(attempt, reservation, error)
        self._drop(reservation, End.REFUSED)
        return _Written(0, _refusal(reservation.item, error))

    def _tell(self, attempt: Attempt, reservation: Reservation, error: KubeError) -> None:
        """Let an attempt, and the brakes, know more of a refusal."""
        core = self._core
        if isinstance(error, ConflictError):
            attempt.refused = reservation.version
        if isinstance(error, ThrottledError):
            attempt.until = core.clock.monotonic() + error.retry_after
        if isinstance(error, RefusedError):
            attempt.reasons = (f"{error.code} {error.reason}",)
        if core.breaker.refused(reservation.item, error, core.kind(reservation.item).MESSAGES.rights):
            reason = core.breaker.reason(reservation.item.kind)
            core.log.warning("the driver stops taking keys", reason=reason, error=str(error))

    def _failed(self, reservation: Reservation, error: Exception) -> _Written:
        item = reservation.item
        self._core.tracer.failed(error)
        self._note(reservation, CycleStatus.ERROR, repr(error))
        self._drop(reservation, End.REFUSED)
        message = f"{item.title} was not assigned, by a fault of this server: its log has the rest."
        return _Written(0, PlacementError(Reason.INTERNAL, message))

    def _trace_of(self, reservation: Reservation) -> object:
        attempt = self._core.attempts.find(reservation.attempt_id)
        return None if attempt is None else attempt.trace

    def _note(self, reservation: Reservation, verdict: CycleStatus, message: str = "") -> Attempt | None:
        """Tell the attempt whose reservation this is, if it is still in flight, and return it."""
        attempt = self._core.attempts.find(reservation.attempt_id)
        if attempt is not None:
            attempt.verdict, attempt.message = verdict, message
        return attempt

    def _drop(self, reservation: Reservation, end: End) -> None:
        self._core.reservations.drop(reservation, end)
        self._core.ingest.flush_events()


def _verdict_on(error: KubeError) -> CycleStatus:
    if isinstance(error, ConflictError):
        return CycleStatus.CONFLICT
    return CycleStatus.REFUSED if isinstance(error, RefusedError) else CycleStatus.ERROR


def _unconfirmed(item: Item) -> PlacementError:
    message = f"the outcome of binding {item.title} is unknown: call Bind again to follow it."
    return PlacementError(Reason.BIND_IN_PROGRESS, message, metadata={"state": State.UNCONFIRMED.value})


def _stale_item(item: Item) -> PlacementError:
    return PlacementError(
        Reason.STALE_ITEM,
        f"{item.title} is gone or in another attempt than the one reserved: plan again.",
        metadata={"namespace": item.namespace, "name": item.name, "uid": item.uid},
        retry_after=0.0,
    )


def _refusal(item: Item, error: KubeError) -> PlacementError:
    if isinstance(error, ConflictError):
        return PlacementError(
            Reason.STALE_ITEM,
            f"{item.title} was changed by somebody else meanwhile: plan again.",
            metadata={"namespace": item.namespace, "name": item.name, "uid": item.uid},
        )
    if isinstance(error, NotFoundError):
        return _stale_item(item)
    if isinstance(error, FencedError):
        return PlacementError(
            Reason.NO_LEADER,
            f"{item.title} was not assigned, because this replica is no longer sure that it leads: try again shortly.",
        )
    reason = error.reason if isinstance(error, RefusedError) else type(error).__name__.removesuffix("Error")
    after = error.retry_after if isinstance(error, ThrottledError) else None
    return PlacementError(
        Reason.BIND_REFUSED,
        f"the API server refused to assign {item.title}: {error}.",
        metadata={"reason": reason},
        retry_after=after,
    )
