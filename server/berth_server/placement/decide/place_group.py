"""Places a whole tree of groups: decides on a trial, and takes room for all that goes in one step, or for nobody.

A large tree is decided in short steps, between which the cluster goes on. So the decision is looked at again before
room is taken: it stands unless something changed that it rests on, and then it is made anew, a few times at most.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from berth_server.framework.contracts import PluginError
from berth_server.framework.standing import IneligibleReason
from berth_server.groups.assembly import Broken, Holding, Whole
from berth_server.groups.evaluation import evaluate
from berth_server.groups.ground import Ground
from berth_server.groups.outcome import Outcome, Verdict
from berth_server.groups.recheck import stands
from berth_server.groups.tree import leaves
from berth_server.objects.group import Group
from berth_server.placement.core import Core
from berth_server.placement.decide.described import not_eligible, reservation_info
from berth_server.placement.decide.group_holds import GroupHolds
from berth_server.placement.decide.groups import GroupPlanner
from berth_server.placement.decide.quota import check_quota
from berth_server.placement.decide.rejections import Rejections
from berth_server.placement.decide.steps import ShortSteps
from berth_server.placement.decide.trees import Trees
from berth_server.placement.decisions import Basis
from berth_server.placement.failures import PlacementError, Reason
from berth_server.placement.group_answers import GroupOutcome, PlanGroupAnswer, ReserveGroupAnswer
from berth_server.placement.history import results
from berth_server.placement.questions import ReserveGroupQuestion
from berth_server.placement.work import attempts
from berth_server.placement.work.attempts import Attempt
from berth_server.state.reservations import Reservation, Seat
from berth_server.state.trial import Trial

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey
    from berth_server.state.view import View

TRIES: Final = 4
"""How often a tree is decided before its attempt ends in a conflict."""


class GroupPlacer:
    """Decides on one tree at a time, each its own transaction."""

    def __init__(
        self, core: Core, trees: Trees, planner: GroupPlanner, decided: Callable[[Whole, Outcome], None]
    ) -> None:
        """`decided` is told what became of each tree."""
        self._core = core
        self._decided = decided
        self._trees = trees
        self._planner = planner
        self._holds = GroupHolds(core, trees)

    async def reserve(self, question: ReserveGroupQuestion) -> ReserveGroupAnswer:
        """See ports.Service."""
        core = self._core
        core.reader.engines_of(question.read.profile)
        core.attempts.of(question.attempt_id)
        found = await self._trees.find(question.what, question.read)
        with core.tracer.span("group_cycle"):
            for _ in range(TRIES):
                answer = await self._decide(found, question)
                if answer is not None:
                    return answer
        raise self._conflict(found, question)

    # --- one decision ---------------------------------------------------------------------------------------------

    async def _decide(self, found: Group | Holding, question: ReserveGroupQuestion) -> ReserveGroupAnswer | None:
        """Decide once; None: what the decision rests on changed meanwhile."""
        core = self._core
        core.reader.let_time_pass()
        root = self._trees.root(found)
        attempt = core.attempts.of(question.attempt_id, None if root is None else root.uid)
        if attempt is not None:
            core.queue.planned(attempt.number, core.clock.monotonic())
        held = [] if root is None else self._own(root, question.owner, attempt)
        if root is not None and held:
            return await self._renewed(root, held, question)
        began = core.clock.wall(), core.clock.monotonic()
        whole = self._trees.assembled(found)
        if not isinstance(whole, Whole):
            _note(attempt, attempts.Verdict.HELD, *_words(whole))
            return ReserveGroupAnswer(self._planner.not_evaluated(whole))
        self._check_ours(whole, attempt)
        assert root is not None
        if attempt is not None:
            attempt.size = sum(len(leaf.pending) for leaf in leaves(whole.tree))
        rejections = Rejections(core, self._planner.explain if question.explained else None)
        generation, ground = core.state.generation, self._ground(question.read.profile)
        outcome = await evaluate(ground, whole.tree, rejections)
        core.reader.let_time_pass()
        attempt = core.attempts.of(question.attempt_id)
        if outcome.fits and not self._stands(found, outcome, generation, question.read.profile):
            return None
        plan = self._answer(whole, outcome, explained=question.explained)
        if plan.outcome is not GroupOutcome.SCHEDULED:
            self._decided(whole, outcome)
        if not outcome.fits:
            if plan.outcome is not GroupOutcome.SCHEDULED:
                self._record(root, outcome, question, generation, began)
            self._failed(attempt, whole, outcome, rejections)
            return ReserveGroupAnswer(plan)
        unjudged = self._unjudged(outcome)
        if unjudged:
            _note(attempt, attempts.Verdict.NOT_JUDGED, (IneligibleReason.NOT_JUDGED.value,), unjudged)
            why = {"why": IneligibleReason.NOT_JUDGED.value}
            raise PlacementError(Reason.NOT_ELIGIBLE, f"{unjudged}. Its group is not placed.", metadata=why)
        if attempt is None:
            check_quota(core, [each.item for each in outcome.placed], question.owner)
        decision_id = self._record(root, outcome, question, generation, began)
        taken = self._take(whole.tree.uid, outcome, question, attempt)
        for reservation in taken:
            reservation.decision_id = decision_id
        return self._held_by(plan, taken, question)

    def _own(self, root: Group, owner: str, attempt: Attempt | None) -> list[Reservation]:
        try:
            return self._holds.own(root, owner)
        except PlacementError:
            if attempt is not None and not attempt.parts:
                _note(attempt, attempts.Verdict.RESERVED_BY_OTHER)
            raise

    def _check_ours(self, whole: Whole, attempt: Attempt | None) -> None:
        """Raise PlacementError NOT_ELIGIBLE if a waiting member is another scheduler's: its bind would be refused."""
        core = self._core
        for item in (item for leaf in leaves(whole.tree) for item in leaf.pending):
            if not core.kind(item).is_ours(item) and (why := core.standing_in_group(item)) is not None:
                error = not_eligible(item, why)
                _note(attempt, attempts.Verdict.HELD, (error.metadata["why"],), error.message)
                raise error

    def _record(
        self, root: Group, outcome: Outcome, question: ReserveGroupQuestion, generation: int, began: tuple[int, float]
    ) -> str:
        """Record a decision whose evaluation began at `generation`, and return its id."""
        core = self._core
        basis = Basis.INTERLEAVED if core.state.journal.changed_since(generation) else Basis.SNAPSHOT
        result = results.of_group(core.state, outcome)
        profile = question.read.profile or next(iter(core.reader.engines))
        decision_id = core.decisions.record(root, result, question.owner, profile, basis, began)
        if (attempt := core.attempts.find(question.attempt_id)) is not None:
            attempt.decision_id = decision_id
        return decision_id

    def _held_by(
        self, plan: PlanGroupAnswer, held: Sequence[Reservation], question: ReserveGroupQuestion
    ) -> ReserveGroupAnswer:
        told = held if question.explained else ()
        return ReserveGroupAnswer(plan, len(held), [reservation_info(self._core, each) for each in told])

    def _ground(self, profile: str) -> Ground:
        core = self._core
        engines = core.reader.engines_of(profile)
        return Ground(core.state, engines, core.kinds, Trial(core.state), ShortSteps(core.clock))

    def _stands(self, found: Group | Holding, outcome: Outcome, generation: int, profile: str) -> bool:
        """Whether a decision can be taken in this step. It was made at `generation`, or since."""
        if generation == self._core.state.generation:
            return True
        whole = self._trees.assembled(found)
        try:
            return isinstance(whole, Whole) and stands(self._ground(profile), whole.tree, outcome)
        except PluginError:
            return False  # the next evaluation says so

    def _take(
        self, root: str, outcome: Outcome, question: ReserveGroupQuestion, attempt: Attempt | None
    ) -> list[Reservation]:
        core = self._core
        seats = []
        for each in outcome.placed:
            part = None if attempt is None else core.attempts.part(attempt, each.item.uid)
            _note(part, attempts.Verdict.RESERVED)
            item, candidate = core.state.items[each.item.uid], core.state.candidates[each.candidate]
            seats.append(Seat(item, candidate, "" if part is None else part.id))
        held = core.reservations.hold_all(
            seats,
            group=root,
            owner=question.owner,
            held_until=core.clock.monotonic() + question.hold,
            wall=core.clock.wall(),
            profile=question.read.profile,
        )
        _note(attempt, attempts.Verdict.RESERVED)
        core.ingest.tell()
        if attempt is not None:
            core.queue.reserved(attempt.number, core.clock.monotonic())
        return held

    async def _renewed(
        self, root: Group, held: Sequence[Reservation], question: ReserveGroupQuestion
    ) -> ReserveGroupAnswer:
        core = self._core
        await self._holds.confirm(root, held, "reserve")
        for reservation in held:
            core.reservations.renew(reservation, core.clock.monotonic() + question.hold)
        plan = PlanGroupAnswer(core.reader.snapshot_of_all(), GroupOutcome.FITS, message=f"{root.title} is reserved")
        return replace(self._held_by(plan, held, question), renewed=True)

    # --- what it came to ------------------------------------------------------------------------------------------

    def _answer(self, whole: Whole, outcome: Outcome, *, explained: bool) -> PlanGroupAnswer:
        if explained:
            return self._planner.evaluated(whole, outcome)
        return self._planner.briefly(outcome)

    def _failed(self, attempt: Attempt | None, whole: Whole, outcome: Outcome, rejections: Rejections) -> None:
        match outcome.verdict:
            case Verdict.UNSCHEDULABLE:
                reasons = rejections.reasons(whole)
                _note(attempt, attempts.Verdict.UNSCHEDULABLE, reasons, rejections.told(outcome.message))
            case Verdict.UNRESOLVABLE:
                # Only members can mend that, and whatever happens to them activates the key.
                _note(attempt, attempts.Verdict.HELD, (GroupOutcome.UNRESOLVABLE.value,), outcome.message)
            case _:
                _note(attempt, attempts.Verdict.SELECTION_ERROR, (), outcome.message)

    def _unjudged(self, outcome: Outcome) -> str:
        """Return what bears on a member that goes and is judged by nobody here; then nobody goes. Empty: nothing."""
        views: dict[PoolKey, View] = {}
        for each in outcome.placed:
            view = views.get(each.item.pool)
            if view is None:
                view = views[each.item.pool] = self._core.state.view(each.item)
            caveats = self._core.kind(each.item).caveats(each.item, view)
            if caveats:
                return f"{each.item.title} is not judged: {', '.join(caveats)}"
        return ""

    def _conflict(self, found: Group | Holding, question: ReserveGroupQuestion) -> PlacementError:
        title = found.title if isinstance(found, Group) else "the group"
        message = f"{title} was decided {TRIES} times, and each time what that rested on changed before it was taken."
        _note(self._core.attempts.of(question.attempt_id), attempts.Verdict.ERROR, (), message)
        return PlacementError(Reason.RESERVATION_CONFLICT, f"{message} Try again.", retry_after=1.0)


def _words(why: Holding | Broken) -> tuple[tuple[str], str]:
    word = GroupOutcome.POD_GROUP_ERROR.value if isinstance(why, Broken) else why.why.value
    return (word,), why.message


def _note(attempt: Attempt | None, verdict: attempts.Verdict, reasons: tuple[str, ...] = (), message: str = "") -> None:
    if attempt is not None:
        attempt.verdict, attempt.reasons, attempt.message = verdict, reasons, message
