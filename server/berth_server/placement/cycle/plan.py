"""Plan: Filter, Score and Reserve in one synchronous step. No await lies between the look and the reservation."""

from collections.abc import Callable, Sequence
from typing import Final

from berth_server.api import results
from berth_server.api.decisions import Basis
from berth_server.api.errors import PlacementError
from berth_server.api.requests import PlanRequest, existing
from berth_server.framework.contracts import PluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.eligibility import (
    AlreadyAssigned,
    Ineligibility,
    Ineligible,
    IneligibleReason,
    Invalid,
    Member,
)
from berth_server.framework.kind import Kind
from berth_server.objects.item import Item
from berth_server.placement.context import decision_results
from berth_server.placement.context.attempts import Attempt, CycleStatus
from berth_server.placement.context.core import Core
from berth_server.placement.context.reader import chosen, rejection_at
from berth_server.placement.context.steps import ShortSteps
from berth_server.placement.cycle.descriptions import check_owner, conflict, not_eligible, reservation_info
from berth_server.placement.cycle.diagnosis import EMPTY_DIAGNOSIS, summarize
from berth_server.placement.cycle.dry_run import answered, dry_run
from berth_server.placement.cycle.quota import check_quota
from berth_server.state.reservations import Reservation
from berth_server.state.trial import Trial

_OF_INELIGIBLE: Final = {
    IneligibleReason.TERMINAL: CycleStatus.SETTLED,
    IneligibleReason.TERMINATING: CycleStatus.SETTLED,
    IneligibleReason.NO_RUNTIME: CycleStatus.SETTLED,
    IneligibleReason.CANCELLED: CycleStatus.CANCELLED,
    IneligibleReason.UNSUPPORTED_FIELD: CycleStatus.HELD,
    IneligibleReason.RETRY_DELAY: CycleStatus.RETRY_DELAY,
    IneligibleReason.OTHER_SCHEDULER: CycleStatus.SETTLED,
    IneligibleReason.SCHEDULING_GATED: CycleStatus.SETTLED,
    IneligibleReason.NOT_JUDGED: CycleStatus.NOT_JUDGED,
}


class Planner:
    """Decides. One question at a time, each its own transaction."""

    def __init__(self, core: Core, reserved: Callable[[str], None]) -> None:
        """`reserved` is told of every attempt that got room, by its id."""
        self._core = core
        self._reserved = reserved

    async def plan(self, request: PlanRequest, trial: Trial | None = None) -> results.PlanResult:
        """See ports.Service. A dry run sees what is placed in `trial`, and is placed there if it fits."""
        if request.dry_run:
            item = await self._core.reader.locate(request.item, request.read)
            return dry_run(self._core, self._core.reader.new_cycle(item, request.read.profile, trial), trial)
        existing(request.item)
        item = await self._core.reader.locate(request.item, request.read)
        return self._decide(item, request)

    async def plan_batch(
        self, batch: Sequence[PlanRequest | results.Failure], *, independent: bool
    ) -> Sequence[results.PlanResult | results.Failure]:
        """See ports.Service."""
        trial = None if independent else Trial(self._core.state)
        decision_results: list[results.PlanResult | results.Failure] = []
        pause = ShortSteps(self._core.clock)
        for request in batch:
            await pause()
            if isinstance(request, results.Failure):
                decision_results.append(request)
                continue
            try:
                decision_results.append(await self.plan(request, trial))
            except PlacementError as error:
                decision_results.append(results.Failure(error.reason, error.message, error.metadata))
        return decision_results

    # --- the decision ---------------------------------------------------------------------------------------------

    def _decide(self, item: Item, request: PlanRequest) -> results.PlanResult:
        core = self._core
        attempt = core.attempts.of(request.attempt_id, item.uid)
        with core.tracer.span("scheduling_cycle", run_uid=item.uid) as trace:
            if attempt is not None:
                attempt.trace = trace
            return self._cycle(item, request, attempt)

    def _cycle(self, item: Item, request: PlanRequest, attempt: Attempt | None) -> results.PlanResult:
        core, kind = self._core, self._core.kind(item)
        with core.tracer.span("snapshot"):
            cycle = core.reader.new_cycle(item, request.read.profile)
        if attempt is not None:
            core.queue.planned(attempt.number, core.clock.monotonic())
        why = core.ineligibility(item)
        if why is not None:
            return self._not_planned(cycle, why, attempt)
        held = core.reservations.of_item(item.uid)
        if held is not None:
            return self._reserved_before(cycle, held, request.owner, attempt)
        why = not_judged(kind, cycle)
        if why is not None:
            return self._not_planned(cycle, why, attempt)
        began = core.clock.monotonic()
        try:
            decision = core.reader.engine(request.read.profile, item.kind).decide(cycle)
        except PluginError:
            _note(attempt, CycleStatus.SELECTION_ERROR)
            raise
        core.metrics.cycle_duration["decide"].observe(core.clock.monotonic() - began)
        diagnosis = summarize(cycle, decision.counts, kind.MESSAGES)
        self._count(diagnosis)
        if decision.row < 0:
            reasons = tuple(reason.reason for reason in diagnosis.reasons) or (kind.MESSAGES.none,)
            _note(attempt, CycleStatus.UNSCHEDULABLE, reasons, diagnosis.message)
            result = decision_results.of_cycle(cycle, decision.row, diagnosis)
            decision_id = core.decisions.record(item, result, request.owner, cycle.profile.name)
            if attempt is not None:
                attempt.decision_id = decision_id
            return answered(core, cycle, diagnosis, results.Unschedulable())
        with core.tracer.span("reserve"):
            row = chosen(kind, cycle, decision.row)
            reservation = self.reserve(cycle, row, request.owner, request.hold, request.attempt_id, diagnosis)
        core.tracer.annotate("decision_id", reservation.decision_id)
        return answered(core, cycle, diagnosis, results.Reserved(reservation_info(core, reservation)))

    def reserve(
        self,
        cycle: Cycle,
        row: int,
        owner: str,
        hold: float,
        attempt_id: str,
        diagnosis: results.Diagnosis | None = None,
    ) -> Reservation:
        """Ask the whole filter chain about `row` as it is now, then take the room.

        `diagnosis`: of the cycle that chose the row; None if the caller named it.
        Raises PlacementError RESERVATION_CONFLICT with the rejection, or TOO_MANY_HELD; then nothing was taken.
        """
        core, item = self._core, cycle.item
        attempt = core.attempts.find(attempt_id)
        code = cycle.judge(row)
        if code:
            _note(attempt, CycleStatus.CONFLICT)
            core.metrics.reservation_conflicts["reserve"].inc()
            raise conflict(item, cycle.view.columns.names[row], rejection_at(cycle, row, code))
        check_quota(core, (item,), owner)
        result = decision_results.of_cycle(cycle, row, diagnosis or EMPTY_DIAGNOSIS)
        basis = Basis.CALLER if diagnosis is None else Basis.SNAPSHOT
        decision_id = core.decisions.record(item, result, owner, cycle.profile.name, basis)
        reservation = core.reservations.hold(
            item,
            core.state.candidates[cycle.view.columns.uids[row]],
            owner=owner,
            attempt_id=attempt_id,
            held_until=core.clock.monotonic() + hold,
            wall=core.clock.wall(),
            profile=cycle.profile.name,
        )
        reservation.decision_id = decision_id
        _note(attempt, CycleStatus.RESERVED)
        core.ingest.flush_events()
        self._reserved(attempt_id)
        return reservation

    def _not_planned(self, cycle: Cycle, why: Ineligibility, attempt: Attempt | None) -> results.PlanResult:
        match why:
            case Ineligible(why=word, detail=detail):
                _note(attempt, _OF_INELIGIBLE[word], (word.value,), detail, until=why.retry_at)
            case Invalid(violations=violations):
                _note(attempt, CycleStatus.INVALID, (violations[0].reason,), violations[0].message)
            case AlreadyAssigned():
                _note(attempt, CycleStatus.SETTLED)
            case Member():
                error = not_eligible(cycle.item, why)
                _note(attempt, CycleStatus.HELD, ("MemberOfGroup",), error.message)
                raise error
        return answered(self._core, cycle, EMPTY_DIAGNOSIS, why)

    def _reserved_before(
        self, cycle: Cycle, held: Reservation, owner: str, attempt: Attempt | None
    ) -> results.PlanResult:
        if held.owner != owner:
            _note(attempt, CycleStatus.RESERVED_BY_OTHER)
        check_owner(held, owner)
        if attempt is not None:
            self._core.reservations.adopt(held, attempt.id)
            self._reserved(attempt.id)
        _note(attempt, CycleStatus.RESERVED)
        info = reservation_info(self._core, held)
        return answered(self._core, cycle, EMPTY_DIAGNOSIS, results.AlreadyReserved(info))

    def _count(self, diagnosis: results.Diagnosis) -> None:
        for reason in diagnosis.reasons:
            self._core.metrics.filter_rejections[reason.plugin, reason.reason].inc(reason.count)


def not_judged(kind: Kind, cycle: Cycle) -> Ineligible | None:
    """Return why the item is never placed as it is: something bears on it that nobody here judges; None: nothing."""
    caveats = kind.blockers(cycle.item, cycle.view)
    if not caveats:
        return None
    return Ineligible(IneligibleReason.NOT_JUDGED, detail=f"not judged: {', '.join(caveats)}")


def _note(
    attempt: Attempt | None,
    verdict: CycleStatus,
    reasons: tuple[str, ...] = (),
    message: str = "",
    *,
    until: float = 0.0,
) -> None:
    if attempt is not None:
        attempt.verdict, attempt.reasons, attempt.message, attempt.until = verdict, reasons, message, until
