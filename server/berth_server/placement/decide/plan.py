"""Plan: Filter, Score and Reserve in one synchronous step. No await lies between the look and the reservation."""

from collections.abc import Callable, Sequence
from typing import Final

from berth_server.framework.contracts import PluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.kind import Kind
from berth_server.framework.standing import AlreadyAssigned, Ineligible, IneligibleReason, Invalid, Member, Standing
from berth_server.objects.item import Item
from berth_server.placement import answers
from berth_server.placement.core import Core
from berth_server.placement.decide.described import check_owner, conflict, not_eligible, reservation_info
from berth_server.placement.decide.diagnosis import NOTHING_TO_JUDGE, summarize
from berth_server.placement.decide.dry_run import answered, dry_run
from berth_server.placement.decide.quota import check_quota
from berth_server.placement.decide.read import chosen, rejection_at
from berth_server.placement.decide.steps import ShortSteps
from berth_server.placement.decisions import Basis
from berth_server.placement.failures import PlacementError
from berth_server.placement.history import results
from berth_server.placement.questions import PlanQuestion, existing
from berth_server.placement.work.attempts import Attempt, Verdict
from berth_server.state.reservations import Reservation
from berth_server.state.trial import Trial

_OF_INELIGIBLE: Final = {
    IneligibleReason.TERMINAL: Verdict.SETTLED,
    IneligibleReason.TERMINATING: Verdict.SETTLED,
    IneligibleReason.NO_RUNTIME: Verdict.SETTLED,
    IneligibleReason.CANCELLED: Verdict.CANCELLED,
    IneligibleReason.UNSUPPORTED_FIELD: Verdict.HELD,
    IneligibleReason.RETRY_DELAY: Verdict.RETRY_DELAY,
    IneligibleReason.OTHER_SCHEDULER: Verdict.SETTLED,
    IneligibleReason.SCHEDULING_GATED: Verdict.SETTLED,
    IneligibleReason.NOT_JUDGED: Verdict.NOT_JUDGED,
}


class Planner:
    """Decides. One question at a time, each its own transaction."""

    def __init__(self, core: Core, reserved: Callable[[str], None]) -> None:
        """`reserved` is told of every attempt that got room, by its id."""
        self._core = core
        self._reserved = reserved

    async def plan(self, question: PlanQuestion, trial: Trial | None = None) -> answers.PlanAnswer:
        """See ports.Service. A dry run sees what is placed in `trial`, and is placed there if it fits."""
        if question.dry_run:
            item = await self._core.reader.locate(question.item, question.read)
            return dry_run(self._core, self._core.reader.look(item, question.read.profile, trial), trial)
        existing(question.item)
        item = await self._core.reader.locate(question.item, question.read)
        return self._decide(item, question)

    async def plan_batch(
        self, batch: Sequence[PlanQuestion | answers.Failure], *, independent: bool
    ) -> Sequence[answers.PlanAnswer | answers.Failure]:
        """See ports.Service."""
        trial = None if independent else Trial(self._core.state)
        results: list[answers.PlanAnswer | answers.Failure] = []
        pause = ShortSteps(self._core.clock)
        for question in batch:
            await pause()
            if isinstance(question, answers.Failure):
                results.append(question)
                continue
            try:
                results.append(await self.plan(question, trial))
            except PlacementError as error:
                results.append(answers.Failure(error.reason, error.message, error.metadata))
        return results

    # --- the decision ---------------------------------------------------------------------------------------------

    def _decide(self, item: Item, question: PlanQuestion) -> answers.PlanAnswer:
        core = self._core
        attempt = core.attempts.of(question.attempt_id, item.uid)
        with core.tracer.span("scheduling_cycle", run_uid=item.uid) as trace:
            if attempt is not None:
                attempt.trace = trace
            return self._cycle(item, question, attempt)

    def _cycle(self, item: Item, question: PlanQuestion, attempt: Attempt | None) -> answers.PlanAnswer:
        core, kind = self._core, self._core.kind(item)
        with core.tracer.span("snapshot"):
            cycle = core.reader.look(item, question.read.profile)
        if attempt is not None:
            core.queue.planned(attempt.number, core.clock.monotonic())
        why = core.standing(item)
        if why is not None:
            return self._not_planned(cycle, why, attempt)
        held = core.reservations.of_item(item.uid)
        if held is not None:
            return self._reserved_before(cycle, held, question.owner, attempt)
        why = not_judged(kind, cycle)
        if why is not None:
            return self._not_planned(cycle, why, attempt)
        began = core.clock.monotonic()
        try:
            decision = core.reader.engine(question.read.profile, item.kind).decide(cycle)
        except PluginError:
            _note(attempt, Verdict.SELECTION_ERROR)
            raise
        core.metrics.cycle_duration["decide"].observe(core.clock.monotonic() - began)
        diagnosis = summarize(cycle, decision.counts, kind.WORDS)
        self._count(diagnosis)
        if decision.row < 0:
            reasons = tuple(reason.reason for reason in diagnosis.reasons) or (kind.WORDS.none,)
            _note(attempt, Verdict.UNSCHEDULABLE, reasons, diagnosis.message)
            result = results.of_cycle(cycle, decision.row, diagnosis)
            decision_id = core.decisions.record(item, result, question.owner, cycle.profile.name)
            if attempt is not None:
                attempt.decision_id = decision_id
            return answered(core, cycle, diagnosis, answers.Unschedulable())
        with core.tracer.span("reserve"):
            row = chosen(kind, cycle, decision.row)
            reservation = self.reserve(cycle, row, question.owner, question.hold, question.attempt_id, diagnosis)
        core.tracer.annotate("decision_id", reservation.decision_id)
        return answered(core, cycle, diagnosis, answers.Reserved(reservation_info(core, reservation)))

    def reserve(
        self,
        cycle: Cycle,
        row: int,
        owner: str,
        hold: float,
        attempt_id: str,
        diagnosis: answers.Diagnosis | None = None,
    ) -> Reservation:
        """Ask the whole filter chain about `row` as it is now, then take the room.

        `diagnosis`: of the cycle that chose the row; None if the caller named it.
        Raises PlacementError RESERVATION_CONFLICT with the rejection, or TOO_MANY_HELD; then nothing was taken.
        """
        core, item = self._core, cycle.item
        attempt = core.attempts.find(attempt_id)
        code = cycle.judge(row)
        if code:
            _note(attempt, Verdict.CONFLICT)
            core.metrics.reservation_conflicts["reserve"].inc()
            raise conflict(item, cycle.view.columns.names[row], rejection_at(cycle, row, code))
        check_quota(core, (item,), owner)
        result = results.of_cycle(cycle, row, diagnosis or NOTHING_TO_JUDGE)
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
        _note(attempt, Verdict.RESERVED)
        core.ingest.tell()
        self._reserved(attempt_id)
        return reservation

    def _not_planned(self, cycle: Cycle, why: Standing, attempt: Attempt | None) -> answers.PlanAnswer:
        match why:
            case Ineligible(why=word, detail=detail):
                _note(attempt, _OF_INELIGIBLE[word], (word.value,), detail, until=why.retry_at)
            case Invalid(violations=violations):
                _note(attempt, Verdict.INVALID, (violations[0].reason,), violations[0].message)
            case AlreadyAssigned():
                _note(attempt, Verdict.SETTLED)
            case Member():
                error = not_eligible(cycle.item, why)
                _note(attempt, Verdict.HELD, ("MemberOfGroup",), error.message)
                raise error
        return answered(self._core, cycle, NOTHING_TO_JUDGE, why)

    def _reserved_before(
        self, cycle: Cycle, held: Reservation, owner: str, attempt: Attempt | None
    ) -> answers.PlanAnswer:
        if held.owner != owner:
            _note(attempt, Verdict.RESERVED_BY_OTHER)
        check_owner(held, owner)
        if attempt is not None:
            self._core.reservations.adopt(held, attempt.id)
            self._reserved(attempt.id)
        _note(attempt, Verdict.RESERVED)
        info = reservation_info(self._core, held)
        return answered(self._core, cycle, NOTHING_TO_JUDGE, answers.AlreadyReserved(info))

    def _count(self, diagnosis: answers.Diagnosis) -> None:
        for reason in diagnosis.reasons:
            self._core.metrics.filter_rejections[reason.plugin, reason.reason].inc(reason.count)


def not_judged(kind: Kind, cycle: Cycle) -> Ineligible | None:
    """Return why the item is never placed as it is: something bears on it that nobody here judges; None: nothing."""
    caveats = kind.blockers(cycle.item, cycle.view)
    if not caveats:
        return None
    return Ineligible(IneligibleReason.NOT_JUDGED, detail=f"not judged: {', '.join(caveats)}")


def _note(
    attempt: Attempt | None, verdict: Verdict, reasons: tuple[str, ...] = (), message: str = "", *, until: float = 0.0
) -> None:
    if attempt is not None:
        attempt.verdict, attempt.reasons, attempt.message, attempt.until = verdict, reasons, message, until
