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
from berth_server.objects.group import Group
from berth_server.objects.item import is_waiting
from berth_server.placement.binding.bind_errors import nothing_held
from berth_server.placement.callers.end_causes import EndCauses
from berth_server.placement.callers.turns import Turns
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.rejections import MEMBER_BLOCKED
from berth_server.placement.groups.trees import Trees
from berth_server.placement.status.reporter import PendingStatusReporter


class CallerOutcomes:
    """Reports the outcome of a caller's own call. For a driver's attempt, the queue does that at Done."""

    def __init__(
        self,
        context: ContextParts,
        reporter: PendingStatusReporter,
        holds: GroupHolds,
        end_causes: EndCauses,
        turns: Turns,
    ) -> None:
        self._turns = turns
        self._reader = context.reader
        self._reporter = reporter
        self._holds = holds
        self._end_causes = end_causes
        self._trees = Trees(context.reader)

    def raise_if_hold_was_lost(self, request: BindGroupRequest, result: BindGroupResult) -> None:
        """Raise UNKNOWN_RESERVATION if the result of a BindGroup would hide the loss of the hold.

        For example, a gang runs at its minimum of 4, and the hold for 2 more members has expired. BindGroup then finds
        only members that are already bound, which looks like a success.
        """
        if request.attempt_id:
            return  # the causes are recorded only for callers
        root_uid = self._root_uid_of(request.what)
        if not self._end_causes.was_lost(root_uid, request.owner):
            return
        if _all_were_already_bound(result) and self._has_unreserved_waiting_member(root_uid):
            raise nothing_held(request)

    def _has_unreserved_waiting_member(self, root_uid: str) -> bool:
        state = self._reader.state
        root = state.groups.get(root_uid)
        if root is None:
            return False
        return any(is_waiting(item) and item.uid not in state.reserved for item in self._holds.members(root))

    def after_lost_lease(self, result: BindGroupResult) -> BindGroupResult:
        """Return the result of a BindGroup during which this replica has lost its Lease.

        Only the successful binds are reported. The next leader may have the reservations of the other members, so their
        failures tell the caller to repeat the call.
        """
        not_leader = self._reader.replica.not_leader()
        if all(isinstance(member.result, results.Failure) for member in result.members):
            raise not_leader

        # KEPT in the metadata says that the member's reservation stays.
        ask_again = results.Failure(not_leader.reason, not_leader.message, {KEPT: "true"})
        members = []
        for member in result.members:
            if isinstance(member.result, results.Failure):
                members.append(MemberBound(member.item, ask_again))
            else:
                members.append(member)
        return BindGroupResult(members)

    def add_cause(self, error: PlacementError, request: BindGroupRequest) -> PlacementError:
        """Return the error of a BindGroup, with the cause if the hold has ended."""
        return self._end_causes.add_cause(error, self._root_uid_of(request.what), request.owner)

    def report_plan(self, request: PlanRequest, plan: results.PlanResult) -> None:
        """If a caller's Plan has found no place, write that to the item's status, where autoscalers see it."""
        reserves_for_caller = not (request.attempt_id or request.dry_run)
        if not reserves_for_caller or not isinstance(plan.result, results.Unschedulable):
            return
        item = self._reader.state.items.get(existing(request.item).uid)
        if item is not None:
            self._reporter.waits(item, plan.diagnosis.message)

    def report_group_plan(self, request: ReserveGroupRequest, plan: PlanGroupResult) -> None:
        """Like `report_plan`, for ReserveGroup. If the call has reserved, remember the member that it has named."""
        if request.attempt_id:
            return
        root_uid = self._root_uid_of(request.what)
        if plan.blocked_message:  # the tree needs a member that no candidate could take
            self._reporter.group_waits(root_uid, plan.blocked_message, reason=MEMBER_BLOCKED)
        elif plan.outcome is GroupOutcome.UNSCHEDULABLE:
            self._reporter.group_waits(root_uid, plan.message)
        else:
            # A Job may replace that Pod, and the caller must still be able to bind the tree by the Pod's name.
            self._turns.remember_member(root_uid, self._trees.member(request.what))

    def _root_uid_of(self, what: GroupRef | ExistingItem) -> str:
        """Return the UID of the tree's root, or that of `what` if the tree is gone."""
        root = self._find_root(what)
        return what.uid if root is None else root.uid

    def _find_root(self, what: GroupRef | ExistingItem) -> Group | None:
        """Return the root of the tree that a request names by a member, or by a group's UID or name."""
        member = self._trees.member(what)
        if member is not None:
            return self._trees.root_of_member(member)
        groups = self._reader.state.groups
        group = groups.get(what.uid) or groups.named(what.kind, what.namespace, what.name)
        return self._trees.root(group) if group else None


def _all_were_already_bound(result: BindGroupResult) -> bool:
    """Whether the result has members, and the call has neither bound one nor failed to."""
    for member in result.members:
        if isinstance(member.result, results.Failure):
            return False
        if member.result.outcome is not results.BindOutcome.ALREADY_BOUND:
            return False
    return bool(result.members)
