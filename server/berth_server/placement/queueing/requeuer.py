"""Decides how a key (a queue entry: a Pod, a Run or a tree of groups) is requeued after its attempt.

An attempt is a driver's work on one key, from Pop to Done. Group members that the attempt bound stay bound and count
towards the minimum. The other members are retried.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from berth_server.api.ports import KubeError
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.item import Stage
from berth_server.placement.context.attempts import Attempt
from berth_server.placement.context.breaker import UNREACHABLE, CircuitBreaker
from berth_server.placement.context.cycle_result import FAILED_BINDS, CycleStatus
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.queueing.group_keys import GroupKeys
from berth_server.placement.queueing.stale_view import StaleViewTracker
from berth_server.placement.status.reporter import Reporter
from berth_server.placement.writes.dispatcher import Dispatcher, Lane
from berth_server.placement.writes.requests import change_item
from berth_server.queue.backoff import backoff
from berth_server.queue.outcomes import (
    Conflict,
    DidNotFit,
    Error,
    Forget,
    Held,
    Left,
    Postponed,
    Requeue,
    ReservedForOther,
    RetryAt,
)
from berth_server.queue.pending import PendingQueue
from berth_server.state.reservations import End, Reservations, State

RESERVED_RETRY_SECONDS: Final = 1.0
_SYNC_RESULTS: Final = {
    CycleStatus.UNSCHEDULABLE: "no_pods",
    CycleStatus.NOT_JUDGED: "no_pods",
    CycleStatus.INVALID: "invalid",
    CycleStatus.CANCELLED: "cancelled",
    CycleStatus.CONFLICT: "conflict",
}


@dataclass(eq=False)
class Requeuer:
    """Finishes attempts after they have been removed from `Attempts`."""

    _reader: Reader
    _reservations: Reservations
    _queue: PendingQueue
    _dispatcher: Dispatcher
    _breaker: CircuitBreaker
    _telemetry: Telemetry
    _reporter: Reporter
    _stale: StaleViewTracker
    _groups: GroupKeys

    async def end(self, attempt: Attempt) -> None:
        """Count, report and requeue a finished attempt. The key is requeued even if this call is cancelled."""
        self._telemetry.metrics.sync_duration.observe(self._reader.clock.monotonic() - attempt.started)
        requeue: Requeue = Error("the attempt was not ended")
        try:
            requeue = await self._requeue(attempt, *self._status(attempt))
        except Exception as error:  # a bug: this key backs off, and the others go on
            self._telemetry.log.exception("internal error during an attempt", run_uid=attempt.uid)
            requeue = Error(repr(error))
        finally:
            self._count(attempt.result.status, requeue)
            self._report(attempt, requeue)
            self._queue.done(attempt.number, requeue, self._reader.clock.monotonic())
            self._breaker.ended(attempt.uid)
            self._reporter.schedule_messages()

    def lose(self, attempt: Attempt) -> None:
        """Requeue the key of an attempt whose driver is gone.

        A write that is already in flight continues, and its end activates the key if necessary.
        """
        self._release(attempt)
        self._queue.done(attempt.number, Error("the lease of the attempt ended"), self._reader.clock.monotonic())

    def _status(self, attempt: Attempt) -> tuple[CycleStatus, Sequence[Attempt]]:
        """Return the status that determines how the key is requeued, and the attempts that have this status.

        For a tree that was reserved, this is the worst status among the child attempts of its members.
        """
        key = self._groups.key(attempt.uid) if attempt.is_group else None
        if key is not None:
            # The tree's rank depends on which members are bound.
            self._queue.rekey(key, self._reader.clock.monotonic())
        if not attempt.is_group or attempt.result.status is not CycleStatus.RESERVED:
            return attempt.result.status, [attempt]
        for status in (CycleStatus.RESERVED, *(() if key is None else FAILED_BINDS)):
            if members := [part for part in attempt.parts.values() if part.result.status is status]:
                return status, members
        return CycleStatus.SETTLED if key is None else CycleStatus.BOUND, [attempt]

    async def _requeue(self, attempt: Attempt, status: CycleStatus, having: Sequence[Attempt]) -> Requeue:
        result, size = having[0].result, attempt.result.size
        not_before = max(attempt.result.not_before for attempt in having)
        match status:
            case CycleStatus.SETTLED:
                return Forget()
            case CycleStatus.BOUND:
                return Left() if attempt.is_group else self._bound(attempt.uid)
            case CycleStatus.UNSCHEDULABLE | CycleStatus.NOT_JUDGED:
                shared = status is CycleStatus.UNSCHEDULABLE and result.shared
                return DidNotFit(result.reasons, result.message, shared, size, result.is_preempting)
            case CycleStatus.HELD:
                return Held(result.reasons[0], result.message)
            case CycleStatus.RESERVED_BY_OTHER if attempt.is_group:
                # Retry on a timer. When the other owner binds its reservations, the key does not change, so no event
                # would wake the remaining members.
                return RetryAt(self._reader.clock.monotonic() + RESERVED_RETRY_SECONDS)
            case CycleStatus.RESERVED_BY_OTHER:
                return ReservedForOther()
            case CycleStatus.CONFLICT:
                return self._conflict(having)
            case CycleStatus.POSTPONED:
                return Postponed()
            case CycleStatus.RETRY_DELAY:
                return RetryAt(not_before)
            case CycleStatus.INVALID | CycleStatus.CANCELLED:
                return await self._terminate(attempt.uid, result.reasons[0], result.message)
            case CycleStatus.RESERVED:
                self._release(attempt)
                return Error("reserved, but not bound before the attempt was done", size=size)
            case CycleStatus.REFUSED:
                what = f"to assign {len(having)} of {len(attempt.parts)} members" if attempt.parts else "the assignment"
                # If other binds have succeeded since, the refusal is specific to these items, so they back off longer.
                alone = all(self._breaker.is_alone(attempt.uid) for attempt in having)
                message = f"the API server refuses {what}: {result.reasons[0]}"
                if result.reasons[0] == UNREACHABLE.status:
                    message = "the API server could not be reached"
                return Error(message, not_before, refused=True, alone=alone, size=size)
            case CycleStatus.PRE_BIND_FAILED:
                return Error(result.message, refused=True, size=size)
            case CycleStatus.SELECTION_ERROR | CycleStatus.ERROR | CycleStatus.NOTHING:
                return Error(result.message, not_before, size=size)

    def _bound(self, uid: str) -> Requeue:
        """Forget the key of a bound item, unless the view already shows the item as Pending again."""
        item = self._reader.state.items.get(uid)
        pending = item is not None and self._reader.kind(item).eligibility.is_queued(item)
        return Conflict() if pending and self._reservations.of_item(uid) is None else Forget()

    def _conflict(self, attempts: Sequence[Attempt]) -> Requeue:
        """Retry at once, unless our cached copy of an item is known to be stale and would conflict again."""
        times = 0
        for attempt in attempts:
            item = self._reader.state.items.get(attempt.uid)
            if item is None or item.version > attempt.result.stale_version:
                self._stale.forget(attempt.uid)
            else:
                times = max(times, self._stale.refused(attempt.uid, attempt.result.stale_version))
        # The item's next update activates the key. The timer is a fallback in case no update arrives.
        return RetryAt(self._reader.clock.monotonic() + backoff(times, lambda: 0.0)) if times else Conflict()

    async def _terminate(self, uid: str, reason: str, message: str) -> Requeue:
        """Write the terminal status of an item that will never be placed."""
        item = self._reader.state.items.get(uid)
        if item is None or item.stage is not Stage.PENDING:
            return Forget()
        try:
            write = self._reader.kind(item).writes.end(reason, message)
            await self._dispatcher.send(change_item(item, write), Lane.BIND)
        except KubeError as error:
            self._telemetry.log.warning("terminal status not written", item=item.title, run_uid=uid, reason=str(error))
            return Error(str(error))
        return Forget()

    def _release(self, attempt: Attempt) -> None:
        """Drop the attempt's reservations for which no write has been sent."""
        ids = {part.uid: part.id for part in (attempt.parts.values() if attempt.is_group else (attempt,))}
        held = filter(None, map(self._reservations.of_item, ids))
        unsent = [
            reservation
            for reservation in held
            if reservation.state is State.HELD and reservation.attempt_id == ids[reservation.item.uid]
        ]
        self._reservations.drop_all(unsent, End.LEASE_ENDED)

    def _count(self, status: CycleStatus, requeue: Requeue) -> None:
        """Count a failed attempt. The binder counts assignments."""
        metrics = self._telemetry.metrics
        if isinstance(requeue, Error):
            metrics.sync["selection_error" if status is CycleStatus.SELECTION_ERROR else "error"].inc()
        elif status in _SYNC_RESULTS:
            metrics.sync[_SYNC_RESULTS[status]].inc()
        if isinstance(requeue, DidNotFit):
            metrics.no_pods.inc()

    def _report(self, attempt: Attempt, requeue: Requeue) -> None:
        """Report in the items' status why they are pending. Members of an incomplete group get no message."""
        result, item = attempt.result, self._reader.state.items.get(attempt.uid)
        plugin_failed = result.status is CycleStatus.SELECTION_ERROR and item is not None and bool(result.message)
        if not isinstance(requeue, (DidNotFit, Held, Error)) or (
            isinstance(requeue, Error) and not (requeue.refused or plugin_failed)
        ):
            return
        is_rejected = result.status is CycleStatus.UNSCHEDULABLE
        reason = SCHEDULER_ERROR if isinstance(requeue, Error) else "" if is_rejected else result.reasons[0]
        if item is not None:
            self._reporter.waits(item, requeue.message, result.message, reason=reason, decision_id=result.decision_id)
        elif attempt.is_group and (isinstance(requeue, Error) or is_rejected):
            self._reporter.group_waits(attempt.uid, requeue.message, result.decision_id, reason)
