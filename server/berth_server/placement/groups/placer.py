"""Places a whole tree of groups: decides on a trial, and takes room for all that goes or for nobody.

A large tree is decided in short steps, between which the cluster goes on. So the decision is looked at again before
room is taken: it stands unless something changed that it rests on, and then it is made anew, a few times at most.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.group_results import GroupOutcome, PlanGroupResult, ReserveGroupResult
from berth_server.api.requests import ReserveGroupRequest
from berth_server.framework.contracts import PluginError
from berth_server.framework.eligibility import IneligibleReason
from berth_server.groups.algorithm.context import Pause, PlacementContext, chunks
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.algorithm.recheck import caused_by_later
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree
from berth_server.groups.model.outcome import Outcome, Verdict
from berth_server.groups.model.tree import leaves
from berth_server.objects.group import Group
from berth_server.placement.context import attempts
from berth_server.placement.context.attempts import Attempt
from berth_server.placement.context.core import Core
from berth_server.placement.context.steps import ShortSteps
from berth_server.placement.cycle.descriptions import not_eligible, reservation_info
from berth_server.placement.groups.commit import GroupCommitter, GroupDecision
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.planner import GroupPlanner
from berth_server.placement.groups.rejections import Rejections
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservations import Reservation
from berth_server.state.trial import Trial

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey
    from berth_server.state.view import View

TRIES: Final = 4
"""How often a tree is decided before its attempt ends in a conflict."""


class GroupPlacer:
    """Decides on one tree at a time, each its own transaction."""

    def __init__(
        self, core: Core, trees: Trees, planner: GroupPlanner, decided: Callable[[ReadyTree, Outcome], None]
    ) -> None:
        """`decided` is told what became of each tree."""
        self._core = core
        self._decided = decided
        self._trees = trees
        self._planner = planner
        self._committer = GroupCommitter(core)
        self._holds = GroupHolds(core, trees)
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        """By root. A second call on a tree must find the whole hold of the first or none, never a part of it."""

    async def reserve(self, request: ReserveGroupRequest) -> ReserveGroupResult:
        """See ports.Service."""
        core = self._core
        core.reader.engines_of(request.read.profile)
        core.attempts.of(request.attempt_id)
        found = await self._trees.find(request.what, request.read)
        root = self._trees.root(found)
        async with self._locks.setdefault("" if root is None else root.uid, asyncio.Lock()):
            with core.tracer.span("group_cycle"):
                for _ in range(TRIES):
                    answer = await self._decide(found, request)
                    if answer is not None:
                        return answer
        raise self._conflict(found, request)

    async def would_fit(self, root: Group) -> bool:
        """Whether an attempt on the tree would reserve room now. Changes nothing."""
        core, pause = self._core, ShortSteps(self._core.clock)
        whole = await self._trees.assembled_in_steps(root, pause)
        if not isinstance(whole, ReadyTree):
            return False
        if not all(core.kind(item).is_ours(item) for leaf in leaves(whole.tree) for item in leaf.pending):
            return False
        outcome = await evaluate(self._context("", pause), whole.tree)
        return outcome.fits and not await self._unjudged(outcome, pause)

    # --- one decision ---------------------------------------------------------------------------------------------

    async def _decide(self, found: Group | IncompleteTree, request: ReserveGroupRequest) -> ReserveGroupResult | None:
        """Decide once; None: what the decision rests on changed meanwhile."""
        core = self._core
        core.reader.run_due_timers()
        began = core.clock.wall(), core.clock.monotonic()
        root = self._trees.root(found)
        attempt = core.attempts.of(request.attempt_id, None if root is None else root.uid)
        if attempt is not None:
            core.queue.planned(attempt.number, core.clock.monotonic())
        held = [] if root is None else self._own(root, request.owner, attempt)
        if root is not None and held:
            return await self._renewed(root, held, request)
        generation, pause = core.state.generation, self._steps(request.attempt_id)
        whole = await self._trees.assembled_in_steps(found, pause)
        if not isinstance(whole, ReadyTree):
            _note(attempt, attempts.CycleStatus.HELD, *_words(whole))
            return ReserveGroupResult(self._planner.not_evaluated(whole))
        self._check_ours(whole, attempt)
        if attempt is not None:
            attempt.size = sum(len(leaf.pending) for leaf in leaves(whole.tree))
        rejections = Rejections(core, self._planner.explain if request.explained else None)
        outcome = await evaluate(self._context(request.read.profile, pause), whole.tree, rejections)
        await self._check_judged(whole, outcome, attempt, pause)
        core.reader.run_due_timers()
        core.attempts.of(request.attempt_id)
        plan = self._answer(whole, outcome, explained=request.explained)
        decision = GroupDecision(request, whole, outcome, generation, began)
        if not outcome.fits:
            if plan.outcome is not GroupOutcome.SCHEDULED:
                self._decided(whole, outcome)
                self._committer.record(decision)
            self._failed(attempt, whole, outcome, rejections)
            return ReserveGroupResult(plan)
        taken = await self._commit(decision, pause)
        if taken is None:
            return None
        self._decided(whole, outcome)
        return self._held_by(plan, taken, request)

    async def _commit(self, decision: GroupDecision, pause: Pause) -> list[Reservation] | None:
        """Reserve as `GroupCommitter.commit` does, and note what the checks before the binds must let pass."""
        context = self._context(decision.request.read.profile, pause)
        try:
            waived = await caused_by_later(context, decision.outcome.placed)
        except PluginError:
            return None  # the next evaluation reports it
        await pause()
        taken = await self._committer.commit(decision)
        for each in taken or ():
            each.waived = waived.get(each.item.uid, ())
        return taken

    def _steps(self, attempt_id: str) -> Pause:
        """Return pauses that extend the lease of the attempt: a long decision is not its driver's fault."""
        steps = ShortSteps(self._core.clock)

        async def pause() -> bool:
            paused = await steps()
            if paused:
                self._core.attempts.extend(attempt_id, self._core.clock.monotonic())
            return paused

        return pause

    def _own(self, root: Group, owner: str, attempt: Attempt | None) -> list[Reservation]:
        try:
            return self._holds.own(root, owner)
        except PlacementError:
            if attempt is not None and not attempt.parts:
                _note(attempt, attempts.CycleStatus.RESERVED_BY_OTHER)
            raise

    def _check_ours(self, whole: ReadyTree, attempt: Attempt | None) -> None:
        """Raise PlacementError NOT_ELIGIBLE if a waiting member is another scheduler's: its bind would be refused."""
        core = self._core
        for item in (item for leaf in leaves(whole.tree) for item in leaf.pending):
            if not core.kind(item).is_ours(item) and (why := core.member_ineligibility(item)) is not None:
                error = not_eligible(item, why)
                _note(attempt, attempts.CycleStatus.HELD, (error.metadata["why"],), error.message)
                raise error

    async def _check_judged(self, whole: ReadyTree, outcome: Outcome, attempt: Attempt | None, pause: Pause) -> None:
        """Raise PlacementError NOT_ELIGIBLE if a member that would go has a constraint that is not judged."""
        unjudged, why = await self._unjudged(outcome, pause), IneligibleReason.NOT_JUDGED.value
        if unjudged:
            self._decided(whole, Outcome(whole.tree, Verdict.UNSCHEDULABLE, message=unjudged))
            _note(attempt, attempts.CycleStatus.NOT_JUDGED, (why,), unjudged)
            raise PlacementError(Reason.NOT_ELIGIBLE, f"{unjudged}. Its group is not placed.", metadata={"why": why})

    def _held_by(
        self, plan: PlanGroupResult, held: Sequence[Reservation], request: ReserveGroupRequest
    ) -> ReserveGroupResult:
        told = held if request.explained else ()
        return ReserveGroupResult(plan, len(held), [reservation_info(self._core, each) for each in told])

    def _context(self, profile: str, pause: Pause) -> PlacementContext:
        core = self._core
        engines = core.reader.engines_of(profile)
        return PlacementContext(core.state, engines, core.kinds, Trial(core.state), pause)

    async def _renewed(
        self, root: Group, held: Sequence[Reservation], request: ReserveGroupRequest
    ) -> ReserveGroupResult:
        core = self._core
        await self._holds.confirm(root, held, "reserve")
        for reservation in held:
            core.reservations.renew(reservation, core.clock.monotonic() + request.hold)
        plan = PlanGroupResult(core.reader.snapshot_of_all(), GroupOutcome.FITS, message=f"{root.title} is reserved")
        return replace(self._held_by(plan, held, request), renewed=True)

    # --- what it came to ------------------------------------------------------------------------------------------

    def _answer(self, whole: ReadyTree, outcome: Outcome, *, explained: bool) -> PlanGroupResult:
        if explained:
            return self._planner.evaluated(whole, outcome)
        return self._planner.briefly(outcome)

    def _failed(self, attempt: Attempt | None, whole: ReadyTree, outcome: Outcome, rejections: Rejections) -> None:
        match outcome.verdict:
            case Verdict.UNSCHEDULABLE:
                reasons = rejections.reasons(whole)
                _note(attempt, attempts.CycleStatus.UNSCHEDULABLE, reasons, rejections.told(outcome.message))
            case Verdict.UNRESOLVABLE:
                # Only members can mend that, and whatever happens to them activates the key.
                _note(attempt, attempts.CycleStatus.HELD, (GroupOutcome.UNRESOLVABLE.value,), outcome.message)
            case _:
                _note(attempt, attempts.CycleStatus.SELECTION_ERROR, (), outcome.message)

    async def _unjudged(self, outcome: Outcome, pause: Pause) -> str:
        """Return what bears on a member that goes and is judged by nobody here; then nobody goes. Empty: nothing."""
        for some in chunks(outcome.placed):
            await pause()
            views: dict[PoolKey, View] = {}
            for item in (each.item for each in some):
                if item.pool not in views:
                    views[item.pool] = self._core.state.view(item)
                caveats = self._core.kind(item).blockers(item, views[item.pool])
                if caveats:
                    return f"{item.title} is not judged: {', '.join(caveats)}"
        return ""

    def _conflict(self, found: Group | IncompleteTree, request: ReserveGroupRequest) -> PlacementError:
        title = found.title if isinstance(found, Group) else "the group"
        message = f"{title} was decided {TRIES} times, and each time what that rested on changed before it was taken."
        _note(self._core.attempts.of(request.attempt_id), attempts.CycleStatus.ERROR, (), message)
        return PlacementError(Reason.RESERVATION_CONFLICT, f"{message} Try again.", retry_after=1.0)


def _words(why: IncompleteTree | InvalidTree) -> tuple[tuple[str], str]:
    word = GroupOutcome.POD_GROUP_ERROR.value if isinstance(why, InvalidTree) else why.why.value
    return (word,), why.message


def _note(
    attempt: Attempt | None, verdict: attempts.CycleStatus, reasons: tuple[str, ...] = (), message: str = ""
) -> None:
    if attempt is not None:
        attempt.verdict, attempt.reasons, attempt.message = verdict, reasons, message
