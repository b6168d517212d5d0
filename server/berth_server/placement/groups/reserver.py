"""The two phases of a tree's cycle that change reservations: renewing the tree's hold, and reserving a new placement.

The hold is the reservations of all placed members together. It usually belongs to the sender of the request. But if a
driver finds a place for a tree whose caller waits in line, the hold is made in that caller's name.
"""

from dataclasses import dataclass, replace
from typing import Protocol

from berth_server.api.errors import PlacementError
from berth_server.api.group_results import GroupOutcome, PlanGroupResult
from berth_server.api.requests import ReserveGroupRequest
from berth_server.api.verdict import PLACED
from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.algorithm.recheck import waivable_codes_by_member
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Outcome
from berth_server.objects.group import Group
from berth_server.placement.context.attempts import Attempt
from berth_server.placement.context.cycle_result import CycleResult, Done
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.left_to_callers import (
    RESERVED_RETRY_SECONDS,
    hand_over_to_caller,
    keep_for_expected_caller,
    over_quota,
)
from berth_server.placement.cycle.parts import CycleParts
from berth_server.placement.groups.commit import GroupCommitter, GroupDecision
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.ownership import TreeOwnership
from berth_server.placement.groups.results import GroupCycleResult, build_conflict, build_reserved_response
from berth_server.placement.groups.trees import Trees
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.reservation_records import End, Reservation


class OutcomeListener(Protocol):
    """Updates the conditions of a tree's groups."""

    def __call__(self, ready: ReadyTree, outcome: Outcome, suffix: str = "") -> None:
        """Take the outcome of an attempt. `suffix` is what PostFilter adds to the messages."""


@dataclass(eq=False)
class GroupReserver:
    """Renews and makes the holds of trees. An argument `attempt` is None unless the request is a driver's."""

    _context: ContextParts
    _cycle: CycleParts
    _trees: Trees
    _holds: GroupHolds
    _ownership: TreeOwnership
    _committer: GroupCommitter
    _report_outcome: OutcomeListener

    async def renew(
        self, root: Group, request: ReserveGroupRequest, attempt: Attempt | None
    ) -> GroupCycleResult | None:
        """Renew the tree's hold and return the result, or return None if the tree has no hold."""
        reader = self._context.reader
        try:
            named_member = None if attempt else self._trees.member(request.what)
            held = self._holds.checked_hold(root, request.owner, named_member)
        except PlacementError as error:
            return self._refuse_renewal(error, attempt)
        if not held:
            return None

        await self._holds.confirm(root, held, "reserve")
        for reservation in held:
            self._context.reservations.restart_ttl(reservation, request.hold, reader.clock.monotonic())

        message = f"{root.title} is reserved"
        plan = PlanGroupResult(reader.snapshot_of_all(), GroupOutcome.FITS, message=message, verdict=PLACED)
        response = build_reserved_response(reader.clock, request, plan, held)
        return CycleResult(Done.NOTHING, replace(response, renewed=True))

    def _refuse_renewal(self, error: PlacementError, attempt: Attempt | None) -> GroupCycleResult:
        """Return the result for a hold that is somebody else's, or is being bound."""
        # The attempt of a tree gets one part for each member that it reserves.
        has_attempt_reserved = attempt is not None and bool(attempt.children)
        if has_attempt_reserved:
            return CycleResult(Done.NOTHING, error)  # the attempt is binding its own hold, and keeps its result
        until = self._context.reader.clock.monotonic() + RESERVED_RETRY_SECONDS
        return CycleResult(Wait(WaitReason.RESERVED_FOR_OTHER, until=until), error)

    async def reserve(
        self, decision: GroupDecision, plan: PlanGroupResult, pause: Pause, attempt: Attempt | None
    ) -> GroupCycleResult:
        """Reserve a placement that fits, unless the cluster has changed since the evaluation."""
        request = decision.request
        if attempt:
            # Another scheduler may be binding to the same capacity.
            if postponed := self._cycle.rivals.postponed(attempt.uid, decision.outcome.placed, request.read.profile):
                return postponed
            # A caller can come or go at every pause, so the check from before the evaluation is repeated.
            if refusal := self._ownership.refuse_driver(decision.ready):
                return refusal
            if handed_over := await self._hand_to_caller(decision, plan, pause):
                return handed_over

        held = await self._commit(decision, pause)
        if held is None:
            return build_conflict(decision.ready, plan)
        self._report_outcome(decision.ready, decision.outcome)
        response = build_reserved_response(self._context.reader.clock, request, plan, held)
        return CycleResult(Done.RESERVED, response, decision_id=held[0].decision_id)

    async def _hand_to_caller(
        self, decision: GroupDecision, plan: PlanGroupResult, pause: Pause
    ) -> GroupCycleResult | None:
        """Give the placement that a driver has found to the tree's caller. Return None if the tree has no caller."""
        ready = decision.ready
        root = ready.objects[ready.tree.uid]
        callers_in_a_call = self._context.reader.waiters.present
        waiter = callers_in_a_call.get(root.uid)
        if waiter is None:
            # If a caller is between two calls, the places are kept until it is back.
            return keep_for_expected_caller(self._context, self._cycle.quota, root, decision.outcome.placed)

        callers_request = replace(decision.request, owner=waiter.owner, hold=waiter.hold, attempt_id="")
        try:
            held = await self._commit(replace(decision, request=callers_request), pause)
        except PlacementError as error:
            return over_quota(self._context, error, root)

        # The commit pauses, so the caller may have left meanwhile.
        if held is None or callers_in_a_call.get(root.uid) is not waiter:
            self._context.reservations.drop_all(held or (), End.RELEASED)
            return build_conflict(ready, plan)
        self._report_outcome(ready, decision.outcome)
        return hand_over_to_caller(self._context, waiter, decision.request.attempt_id, root)

    async def _commit(self, decision: GroupDecision, pause: Pause) -> list[Reservation] | None:
        """Reserve the placed members, and return the reservations. Return None if the decision is no longer valid.

        Affinity and spread need to hold only at each member's turn. So each reservation records the rejections that are
        caused only by members placed after it, and the check before its bind ignores those.
        """
        context = self._trees.context(decision.request.read.profile, pause)
        try:
            waived_by_member = await waivable_codes_by_member(context, decision.outcome.placed)
        except PluginError:
            return None  # the next evaluation reports it
        await pause()

        held = await self._committer.commit(decision)
        if held is None:
            return None
        for reservation in held:
            reservation.waived = waived_by_member.get(reservation.item.uid, ())
        return held
