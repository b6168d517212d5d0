"""ReserveGroup: the scheduling cycle of a tree of groups, which reserves all placed members or none.

`GroupPlacer._cycle` has the numbered phases. The members are first placed on a *trial*, an overlay that leaves the real
state unchanged. If the tree fits, its members are reserved. Those reservations together are the tree's *hold*.

A large evaluation yields to the event loop, so the cluster can change meanwhile, and the decision is checked again when
it is reserved. If the decision is no longer valid, the tree is evaluated again, up to TRIES times in total.

A request with an `attempt_id` comes from a driver, which has popped the tree from the queue. Only such a request can
preempt. Any other request comes from a *caller*, a program that places the tree itself. A *run* is a gang run, such as
one Job of a CronJob. Several runs can overlap in one PodGroup, and a cycle places only one of them.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import InitVar, dataclass, field, replace
from functools import partial
from typing import Final, Protocol
from weakref import WeakValueDictionary

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.group_results import GroupOutcome, PlanGroupResult, ReserveGroupResult
from berth_server.api.requests import ReserveGroupRequest
from berth_server.api.verdict import PLACED
from berth_server.framework.contracts import PluginError
from berth_server.framework.eligibility import IneligibleReason
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.algorithm.recheck import caused_by_later
from berth_server.groups.model.assembly import IncompleteTree, ReadyTree
from berth_server.groups.model.outcome import Outcome, OutcomeCode
from berth_server.groups.model.tree import leaves
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.attempts import Attempt
from berth_server.placement.context.cycle_result import CycleResult, Done
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.descriptions import reservation_info
from berth_server.placement.cycle.left_to_callers import (
    PARTLY_BOUND,
    RESERVED_RETRY_SECONDS,
    WAITING_FOR_CALLER,
    handed_to,
    is_left_to_caller,
    kept_for_expected,
    left_alone,
    over_quota,
    why_left_to_caller,
)
from berth_server.placement.cycle.parts import CycleParts
from berth_server.placement.cycle.post_filter import PostFilter, PostFilterRequest, PostFilterResult
from berth_server.placement.groups.blocked_member import with_blocked_member
from berth_server.placement.groups.commit import GroupCommitter, GroupDecision
from berth_server.placement.groups.holds import GroupHolds, foreign_member
from berth_server.placement.groups.planner import GroupPlanner
from berth_server.placement.groups.rejections import MEMBER_BLOCKED, Rejections
from berth_server.placement.groups.trees import Trees
from berth_server.placement.groups.turns import try_each_run
from berth_server.placement.groups.verdict import if_any_unjudged, if_unjudged
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.reservations import End, Reservation

_Result = CycleResult[ReserveGroupResult]
TRIES: Final = 4
"""How many times a tree is evaluated before the call fails with RESERVATION_CONFLICT."""


class OutcomeListener(Protocol):
    """Updates the conditions of a tree's groups."""

    def __call__(self, ready: ReadyTree, outcome: Outcome, suffix: str = "") -> None:
        """Take the outcome of an attempt. `suffix` is what PostFilter adds to the messages."""


@dataclass(eq=False)
class GroupPlacer:
    """Implements ReserveGroup. One tree reserves at a time, so two gangs never keep a part of the capacity each."""

    context: InitVar[ContextParts]
    cycle: InitVar[CycleParts]
    _planner: GroupPlanner
    _holds: GroupHolds
    _decided: OutcomeListener
    _report: Callable[[str, str, str], None]
    """Called with (root UID, reason, message) after a driver's cycle, to update the status of the members.

    The reason and the message say why the tree could not be evaluated. Both are empty if there is nothing to report.
    """
    _post_filter: PostFilter
    _locks: WeakValueDictionary[str, asyncio.Lock] = field(default_factory=WeakValueDictionary)
    """One lock per root UID, so that a second call on a tree sees either the first call's whole hold or none."""

    def __post_init__(self, context: ContextParts, cycle: CycleParts) -> None:
        self._reader = context.reader
        self._reservations = context.reservations
        self._attempts = context.attempts
        self._context = context
        self._tracer = context.telemetry.tracer
        self._warm_ups = cycle.warm_ups
        self._rivals = cycle.rivals
        self._quota = cycle.quota
        self._trees = Trees(self._reader)
        self._committer = GroupCommitter(
            self._reader, self._reservations, self._attempts, context.decisions, self._trees, cycle.quota
        )

    async def reserve(self, request: ReserveGroupRequest) -> ReserveGroupResult:
        """Evaluate a group tree, and reserve all placed members or none."""
        # These two calls only validate. They raise an error if the profile is unknown, or if the attempt is over.
        self._reader.engines_of(request.read.profile)
        self._attempts.of(request.attempt_id)
        top = await self._trees.find(request.what, request.read)
        root = self._trees.root(top)
        # Incomplete and invalid trees have no root, and share the lock "".
        async with self._locks.setdefault("" if root is None else root.uid, asyncio.Lock()):
            with self._tracer.span("group_cycle"):
                size = 0  # the number of pending members in the last try
                for _ in range(TRIES):
                    result = await self._cycle(top, request, self._run_asked_for(root, request))
                    wait = result.outcome
                    # CONFLICT means that the cluster changed before the decision was reserved. Only that is retried.
                    if not isinstance(wait, Wait) or wait.reason is not WaitReason.CONFLICT:
                        break
                    size = wait.size
                else:
                    result = _kept_changing(top, size, is_from_driver=bool(request.attempt_id))
                if request.attempt_id and isinstance(top, Group):
                    self._report(top.uid, *_why_not_evaluated(result.outcome))
                # `unwrap` returns the response, or raises the result's error.
                return self._attempts.record(request.attempt_id, result).unwrap()

    def _run_asked_for(self, root: Group | None, request: ReserveGroupRequest) -> str:
        """Return the UID of a member of the run to place, or "" if any run will do.

        A caller selects a run by naming one of its members. A driver names only the tree, so it places the run for
        which a caller waits in line, if there is one.
        """
        if not request.attempt_id:
            # If the named member was deleted, another member of its Job selects the run.
            return self._trees.member_uid(request.what) or self._trees.live_member(self._trees.member(request.what))
        return "" if root is None else self._run_waited_for(root)

    def _run_waited_for(self, root: Group) -> str:
        """Return the UID of a member of the run for which a caller waits in line, or "" if any run will do."""
        waiter = self._reader.waiters.get(root.uid)
        return "" if waiter is None else self._trees.live_member(waiter.member)

    async def wait_for_members(self, request: ReserveGroupRequest) -> None:
        """Wait until the view has the group and the members that a caller may have created a moment ago."""
        if request.attempt_id:
            return  # the queue hands out a tree again when a member arrives
        try:
            root = self._trees.root(await self._trees.find(request.what, request.read))
        except PlacementError as error:
            if error.reason not in {Reason.UNKNOWN_ITEM, Reason.STALE_ITEM}:
                raise
            root = None
        # A repeated call only renews the hold, which must not depend on the API server.
        if root is None or not self._reservations.of_group(root.uid):
            await self._reader.wait_for_members(request.what.namespace, request.read)

    async def would_fit(self, root: Group) -> bool:
        """Whether an attempt on the tree would reserve capacity now. Changes nothing."""
        pause = ShortSteps(self._reader.clock)
        member = self._run_waited_for(root)
        ready = await self._trees.assembled_in_steps(root, pause, member)
        if isinstance(ready, ReadyTree) and not member:
            ready = await self._planner.next_run(ready, "", pause)
        if not isinstance(ready, ReadyTree):
            return False
        if foreign_member(self._reader, _pending(ready)) or self._left_alone(ready):
            return False  # another scheduler or a caller must place the tree
        # `skip` leaves out the domains that cannot win. The profile "" means each member's own.
        outcome = await evaluate(self._trees.context("", pause), ready.tree, skip=True)
        return outcome.fits and not await if_unjudged(self._reader, outcome.placed, "", pause)

    async def _cycle(self, top: Group | IncompleteTree, request: ReserveGroupRequest, member: str) -> _Result:
        """Evaluate the tree once, and reserve it if it fits.

        `top` is the group that the request names. `member` is the UID of a member of the run to place, or "" for any.
        """
        reader = self._reader
        pause = self._attempts.steps(request.attempt_id)
        began = (reader.clock.wall(), reader.clock.monotonic())
        generation = reader.state.generation

        # 1. Renew the hold, if the tree has one.
        root = self._trees.root(top)
        attempt = self._attempts.planning(request.attempt_id, None if root is None else root.uid)
        if root is not None and (renewed := await self._renew(root, request, attempt)):
            return renewed

        # 2. Assemble the tree. Stop if it is incomplete or invalid, or if it is not ours to place.
        ready = await self._trees.assembled_in_steps(top, pause, member)
        if not isinstance(ready, ReadyTree):
            plan = self._planner.not_evaluated(ready)
            wait = Wait(WaitReason.NOT_ELIGIBLE, plan.message, reasons=(plan.reason,))
            return CycleResult(wait, ReserveGroupResult(plan))
        if ready.runs and not member:  # several runs overlap, and the request has selected none
            return await try_each_run(ready.runs, partial(self._cycle, top, request))
        if not_ours := self._not_ours_to_place(ready, attempt):
            return not_ours

        # 3. Filter and Score the members, on a trial.
        profile = request.read.profile
        members = _pending(ready)
        context = self._trees.context(profile, pause)
        await context.warm_up(members, indexes_only=True)
        if postponed := self._postponed_for_warm_up(members, attempt):
            return postponed
        # Unless the caller wants each domain explained, the evaluation may skip the domains that cannot win.
        rejections = Rejections(reader.kinds, self._planner.explain if request.explained else None)
        outcome = await evaluate(context, ready.tree, rejections, skip=not request.explained)
        if refused := await self._unsupported(ready, members, outcome, rejections, profile, pause, attempt):
            return refused
        self._attempts.of(request.attempt_id)  # raises an error if the attempt has ended during the evaluation
        plan = self._described(ready, outcome, request)
        decision = GroupDecision(request, ready, outcome, generation, began)

        # 4. Without a placement, the tree waits. PostFilter may preempt for it.
        if not outcome.fits:
            return await self._failed(decision, plan, rejections, attempt)

        # 5. Reserve all placed members, or none.
        return await self._reserve(decision, plan, pause, attempt)

    def _postponed_for_warm_up(self, members: Sequence[Item], attempt: Attempt | None) -> _Result | None:
        """Return a result that requeues the key if its device selectors are being evaluated in the background."""
        if attempt is None or not members:
            return None
        return self._warm_ups.postponed(attempt.uid, members[0].namespace, members)

    async def _unsupported(
        self,
        ready: ReadyTree,
        members: Sequence[Item],
        outcome: Outcome,
        rejections: Rejections,
        profile: str,
        pause: Pause,
        attempt: Attempt | None,
    ) -> _Result | None:
        """Return the refusal if a member has a constraint that Berth cannot evaluate, or else None."""
        if unjudged := await if_unjudged(self._reader, outcome.placed, profile, pause):
            return self._not_judged(ready, unjudged.message)
        is_rejected = attempt is not None and outcome.verdict is OutcomeCode.UNSCHEDULABLE
        if is_rejected and (unjudged := await if_any_unjudged(self._reader, members, profile, pause)):
            # More capacity would only get the tree as far as the check above, so no autoscaler must add a Node for it.
            return self._not_judged(ready, unjudged.message, rejections.reasons(ready, outcome))
        return None

    def _described(self, ready: ReadyTree, outcome: Outcome, request: ReserveGroupRequest) -> PlanGroupResult:
        """Return the plan for the response. It lists the groups and members only if the request asks for that."""
        if request.explained:
            return self._planner.evaluated(ready, outcome, request.read.profile)
        return self._planner.briefly(ready, outcome)

    async def _reserve(
        self, decision: GroupDecision, plan: PlanGroupResult, pause: Pause, attempt: Attempt | None
    ) -> _Result:
        """Reserve a placement that fits, unless the cluster has changed since the evaluation."""
        request = decision.request
        if attempt:
            # Another scheduler may be binding to the same capacity.
            if postponed := self._rivals.postponed(attempt.uid, decision.outcome.placed, request.read.profile):
                return postponed
            # If a caller waits in line for this tree, the reservations are made for that caller.
            if for_caller := await self._for_caller(decision, plan, pause):
                return for_caller
        held = await self._commit(decision, pause)
        if held is None:
            return CycleResult(Wait(WaitReason.CONFLICT, size=_size(decision.ready)), ReserveGroupResult(plan))
        self._decided(decision.ready, decision.outcome)
        response = self._held_by(plan, held, request)
        return CycleResult(Done.RESERVED, response, decision_id=held[0].decision_id)

    def _not_ours_to_place(self, ready: ReadyTree, attempt: Attempt | None) -> _Result | None:
        """Return the result if another scheduler or a caller must place the tree, or else None."""
        if error := foreign_member(self._reader, _pending(ready)):
            return CycleResult(Wait(WaitReason.NOT_ELIGIBLE, error.message, reasons=(error.metadata["why"],)), error)
        return (self._left_alone(ready) or self._not_waited_for(ready)) if attempt else None

    def _not_waited_for(self, ready: ReadyTree) -> _Result | None:
        """Return a refusal if a caller waits in line for another run than the one in `ready`, or else None."""
        waiter = self._reader.waiters.get(ready.tree.uid)
        member = None if waiter is None else waiter.member
        if member is None or self._trees.other_runs(member).isdisjoint(item.uid for item in _pending(ready)):
            return None
        message = f"its caller waits for the run of {member.title}, which has no member to place"
        wait = Wait(WaitReason.NOT_ELIGIBLE, message, reasons=(WAITING_FOR_CALLER,))
        return left_alone(ready.objects[ready.tree.uid].title, wait)

    def _left_alone(self, ready: ReadyTree) -> _Result | None:
        """Return a refusal if a label leaves the tree to a caller, and no caller waits in line for it. Else None."""
        wait = why_left_to_caller(self._reader, [*ready.objects.values(), *_pending(ready)])
        return None if wait is None else left_alone(ready.objects[ready.tree.uid].title, wait)

    async def _for_caller(self, decision: GroupDecision, plan: PlanGroupResult, pause: Pause) -> _Result | None:
        """Finish a driver's attempt on a tree that fits but is a caller's. Return None if the driver may reserve it.

        If the caller waits in line, the tree is reserved in its name. If the caller is between two calls, the places
        are kept until it is back. A caller can come or go at every pause, so this is checked again after the
        evaluation.
        """
        ready = decision.ready
        request = decision.request
        root = ready.objects[ready.tree.uid]
        present = self._reader.waiters.present
        waiter = present.get(root.uid)
        if refusal := self._left_alone(ready) or self._not_waited_for(ready):
            return refusal
        if waiter is None:
            return kept_for_expected(self._context, self._quota, root, decision.outcome.placed)
        callers_request = replace(request, owner=waiter.owner, hold=waiter.hold, attempt_id="")
        try:
            held = await self._commit(replace(decision, request=callers_request), pause)
        except PlacementError as error:
            return over_quota(self._context, error, root)
        # The commit pauses, so the caller may have left meanwhile.
        if held is None or present.get(root.uid) is not waiter:
            self._reservations.drop_all(held or (), End.RELEASED)
            return CycleResult(Wait(WaitReason.CONFLICT, size=_size(ready)), ReserveGroupResult(plan))
        self._decided(ready, decision.outcome)
        return handed_to(self._context, waiter, request.attempt_id, root)

    async def _commit(self, decision: GroupDecision, pause: Pause) -> list[Reservation] | None:
        """Reserve the placed members, and return the reservations. Return None if the decision is no longer valid.

        Each reservation records the rejections that the check before its bind must ignore: those that are caused only
        by members placed later in the same decision. Affinity and spread need to hold only at each member's turn.
        """
        context = self._trees.context(decision.request.read.profile, pause)
        try:
            waived = await caused_by_later(context, decision.outcome.placed)
        except PluginError:
            return None  # the next evaluation reports it
        await pause()
        taken = await self._committer.commit(decision)
        for reservation in taken or ():
            reservation.waived = waived.get(reservation.item.uid, ())
        return taken

    async def _renew(self, root: Group, request: ReserveGroupRequest, attempt: Attempt | None) -> _Result | None:
        """Renew the tree's hold and return the result, or return None if the tree has no hold."""
        try:
            held = self._holds.own(root, request.owner, None if attempt else self._trees.member(request.what))
        except PlacementError as error:
            # An attempt has `parts`, one for each member, once it has reserved.
            if attempt and attempt.parts:
                return CycleResult(Done.NOTHING, error)  # the attempt is binding its own hold, and keeps its result
            until = self._reader.clock.monotonic() + RESERVED_RETRY_SECONDS
            return CycleResult(Wait(WaitReason.RESERVED_FOR_OTHER, until=until), error)
        if not held:
            return None
        await self._holds.confirm(root, held, "reserve")
        for reservation in held:
            self._reservations.start_term(reservation, request.hold, self._reader.clock.monotonic())
        snapshot = self._reader.snapshot_of_all()
        message = f"{root.title} is reserved"
        plan = PlanGroupResult(snapshot, GroupOutcome.FITS, message=message, verdict=PLACED)
        return CycleResult(Done.NOTHING, replace(self._held_by(plan, held, request), renewed=True))

    def _not_judged(self, ready: ReadyTree, message: str, rejected_for: Sequence[str] = ()) -> _Result:
        """Return the result for a tree in which a member has a constraint that Berth cannot evaluate.

        `rejected_for` has the filters' reasons, if the tree did not fit either. An event that may end one of them wakes
        the tree too, because the tree may then fit without that member.
        """
        self._decided(ready, Outcome(ready.tree, OutcomeCode.UNSCHEDULABLE, message=message))
        why = IneligibleReason.NOT_JUDGED.value
        error = PlacementError(Reason.NOT_ELIGIBLE, f"{message}. Its group is not placed.", metadata={"why": why})
        return CycleResult(Wait(WaitReason.NOT_JUDGED, message, reasons=(why, *rejected_for), size=_size(ready)), error)

    async def _failed(
        self, decision: GroupDecision, plan: PlanGroupResult, rejections: Rejections, attempt: Attempt | None
    ) -> _Result:
        """Return the result for a tree that got no placement. In a driver's attempt, PostFilter may preempt for it."""
        ready = decision.ready
        outcome = decision.outcome
        # The outcome SCHEDULED means that the tree had no pending member. That is no failure to record or report.
        decision_id = ""
        if plan.outcome is not GroupOutcome.SCHEDULED:
            decision_id = self._committer.record(decision)
        wait = _wait_after(ready, outcome, rejections)
        post_filter = PostFilterResult()
        request = decision.request
        pause = self._attempts.steps(request.attempt_id)
        if wait.reason is WaitReason.UNSCHEDULABLE and attempt is not None:
            post_filter = await self._post_filter.run(
                PostFilterRequest(ready, wait.message, request.owner, request.read.profile, pause)
            )
            wait = post_filter.applied_to(wait)
        if wait.reason is WaitReason.UNSCHEDULABLE:
            wait = await with_blocked_member(self._reader, ready.tree, request.read.profile, wait, pause)
        if MEMBER_BLOCKED in wait.reasons:
            plan = replace(plan, blocked_message=wait.message)
        if plan.outcome is not GroupOutcome.SCHEDULED:
            self._decided(ready, outcome, post_filter.suffix)
        return CycleResult(wait, ReserveGroupResult(plan), decision_id=decision_id)

    def _held_by(
        self, plan: PlanGroupResult, held: Sequence[Reservation], request: ReserveGroupRequest
    ) -> ReserveGroupResult:
        """Return the response for a reserved tree. Its `reservation_id` is that of the first member."""
        listed = held if request.explained else ()
        shown = [reservation_info(self._reader.clock, reservation) for reservation in listed]
        return ReserveGroupResult(plan, len(held), shown, reservation_id=held[0].id)


def _wait_after(ready: ReadyTree, outcome: Outcome, rejections: Rejections) -> Wait:
    """Return why the key of a tree waits after an evaluation without a placement."""
    if outcome.verdict is OutcomeCode.UNSCHEDULABLE:
        reasons = rejections.reasons(ready, outcome)
        message = rejections.with_first_rejection(outcome.message, ready)
        return Wait(WaitReason.UNSCHEDULABLE, message, reasons=reasons, size=_size(ready))
    if outcome.verdict is OutcomeCode.UNRESOLVABLE:
        # Only a change of the members can help, and every such change reactivates the tree in the queue.
        return Wait(WaitReason.NOT_ELIGIBLE, outcome.message, reasons=(GroupOutcome.UNRESOLVABLE.value,))
    return Wait(WaitReason.PLUGIN_FAILED, outcome.message, size=_size(ready))


def _why_not_evaluated(outcome: Done | Wait) -> tuple[str, str]:
    """Return (reason, message) if the cycle reached no verdict on the tree's fit, or else two empty strings."""
    match outcome:
        case Wait(reason=WaitReason.PLUGIN_FAILED):
            return GroupOutcome.SCHEDULER_ERROR.value, outcome.message
        case Wait(reason=WaitReason.NOT_ELIGIBLE | WaitReason.NOT_JUDGED) if not is_left_to_caller(outcome):
            return outcome.reasons[0], outcome.message
        case Wait(reasons=reasons) if PARTLY_BOUND in reasons:
            # The message of a tree that is left to a caller is a predicate without a subject.
            return reasons[0], f"it {outcome.message}"
        case _:
            return "", ""


def _pending(ready: ReadyTree) -> list[Item]:
    return [item for leaf in leaves(ready.tree) for item in leaf.pending]


def _size(ready: ReadyTree) -> int:
    """Return the number of pending members. The backoff of a tree grows with it."""
    return sum(len(leaf.pending) for leaf in leaves(ready.tree))


def _kept_changing(root: Group | IncompleteTree, size: int, *, is_from_driver: bool) -> _Result:
    """Return the result after TRIES decisions have all become invalid before they could be reserved.

    A caller repeats its call after this error. A driver calls Done, and the queue hands the tree out again.
    """
    title = root.title if isinstance(root, Group) else "the group"
    message = f"{title} was evaluated {TRIES} times, and each time the cluster changed before it could be reserved."
    error = PlacementError(
        Reason.RESERVATION_CONFLICT, f"{message} Try again.", retry_after=1.0, passing=not is_from_driver
    )
    return CycleResult(Wait(WaitReason.ERROR, message, size=size), error)
