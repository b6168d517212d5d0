"""The additional steps of Plan, ReserveGroup and BindGroup when a caller makes the call, and not a driver.

`PlacementService` passes the results of those calls through this class. If a caller's item does not fit, its status
must say so, or no autoscaler would add a Node. If a caller's hold has ended, the error must name the cause.
"""

from berth_server.api import results
from berth_server.api.errors import KEPT, PlacementError
from berth_server.api.group_results import BindGroupResult, GroupOutcome, MemberBound, PlanGroupResult
from berth_server.api.requests import (
    BindGroupRequest,
    ExistingItem,
    GroupRef,
    PlanRequest,
    ReserveGroupRequest,
    existing,
)
from berth_server.objects.item import is_waiting
from berth_server.placement.binding.group_binder import nothing_held
from berth_server.placement.callers.losses import Losses
from berth_server.placement.callers.turns import Turns
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.rejections import MEMBER_BLOCKED
from berth_server.placement.groups.trees import Trees
from berth_server.placement.status.reporter import Reporter


class CallerAnswers:
    """Reports the outcome of a caller's own call. For a driver's attempt, the queue does that at Done."""

    def __init__(
        self, context: ContextParts, reporter: Reporter, holds: GroupHolds, losses: Losses, turns: Turns
    ) -> None:
        self._turns = turns
        self._reader = context.reader
        self._reporter = reporter
        self._holds = holds
        self._losses = losses
        self._trees = Trees(context.reader)

    def unless_lost(self, request: BindGroupRequest, result: BindGroupResult) -> BindGroupResult:
        """Return the result of a BindGroup, or raise UNKNOWN_RESERVATION if it would hide the loss of the hold.

        For example, a gang runs at its minimum of 4, and the hold for 2 more members has expired. BindGroup then finds
        only members that are already bound, which looks like a success.
        """
        root = "" if request.attempt_id else self._root_of(request.what)
        state = self._reader.state
        outcomes = (getattr(member.result, "outcome", None) for member in result.members)
        if self._losses.was_lost(root, request.owner) and set(outcomes) == {results.BindOutcome.ALREADY_BOUND}:
            group = state.groups.get(root)
            if group and any(
                is_waiting(item) and item.uid not in state.reserved for item in self._holds.members(group)
            ):
                raise nothing_held(request)
        return result

    def only_written(self, result: BindGroupResult) -> BindGroupResult:
        """Return the result of a BindGroup during which this replica has lost its Lease.

        Only the successful binds are reported. The next leader may have the reservations of the other members, so their
        failures tell the caller to repeat the call.
        """
        refusal = self._reader.replica.not_leader()
        if all(isinstance(member.result, results.Failure) for member in result.members):
            raise refusal
        ask_again = results.Failure(refusal.reason, refusal.message, {KEPT: "true"})
        return BindGroupResult(
            [
                MemberBound(member.item, ask_again) if isinstance(member.result, results.Failure) else member
                for member in result.members
            ]
        )

    def explained(self, error: PlacementError, request: BindGroupRequest) -> PlacementError:
        """Return the error of a BindGroup, with the cause if the hold has ended."""
        return self._losses.explained(error, self._root_of(request.what), request.owner)

    def planned(self, request: PlanRequest, plan: results.PlanResult) -> None:
        """If a caller's Plan has found no place, write that to the item's status, where autoscalers see it."""
        if request.attempt_id or request.dry_run or not isinstance(plan.result, results.Unschedulable):
            return
        if item := self._reader.state.items.get(existing(request.item).uid):
            self._reporter.waits(item, plan.diagnosis.message)

    def planned_group(self, request: ReserveGroupRequest, plan: PlanGroupResult) -> None:
        """Like `planned`, for ReserveGroup. If it has reserved, remember the member that it has named."""
        if request.attempt_id:
            return
        root = self._root_of(request.what)
        if plan.blocked_message:
            self._reporter.group_waits(root, plan.blocked_message, reason=MEMBER_BLOCKED)
        elif plan.outcome is GroupOutcome.UNSCHEDULABLE:
            self._reporter.group_waits(root, plan.message)
        else:
            self._turns.named(root, self._trees.member(request.what))

    def _root_of(self, what: GroupRef | ExistingItem) -> str:
        """Return the UID of the tree's root, or that of `what` if the tree is gone."""
        state = self._reader.state
        member = self._trees.member(what)
        if member is not None:
            return (self._trees.root_of_member(member) or what).uid
        group = state.groups.get(what.uid) or state.groups.named(what.kind, what.namespace, what.name)
        return ((group and self._trees.root(group)) or what).uid
