"""Builds the results of a tree's scheduling cycle.

A `GroupCycleResult` has two parts, because a cycle has two audiences. The first part is for the queue: a `Wait`, which
says why the tree's entry waits, or a `FinalOutcome`. The second part is the response to the call, or the error that it
raises.
"""

from collections.abc import Sequence

from berth_server.api.group_results import GroupOutcome, PlanGroupResult, ReserveGroupResult
from berth_server.api.requests import ReserveGroupRequest
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Outcome, OutcomeCode
from berth_server.groups.model.tree import leaves
from berth_server.objects.clock import Clock
from berth_server.placement.context.attempts import CycleResult, FinalOutcome
from berth_server.placement.cycle.descriptions import reservation_info
from berth_server.placement.cycle.left_to_callers import PARTLY_BOUND, is_left_to_caller
from berth_server.placement.groups.rejections import Rejections
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.reservation_records import Reservation

GroupCycleResult = CycleResult[ReserveGroupResult]


def count_pending(ready: ReadyTree) -> int:
    """Return the `size` for a tree's wait, which is the number of pending members. The backoff grows with it."""
    return sum(len(leaf.pending) for leaf in leaves(ready.tree))


def build_reserved_response(
    clock: Clock, request: ReserveGroupRequest, plan: PlanGroupResult, held: Sequence[Reservation]
) -> ReserveGroupResult:
    """Return the response for a reserved tree. Its `reservation_id` is that of the first member."""
    listed = []
    if request.explained:
        listed = [reservation_info(clock, reservation) for reservation in held]
    return ReserveGroupResult(plan, len(held), listed, reservation_id=held[0].id)


def build_conflict(ready: ReadyTree, plan: PlanGroupResult) -> GroupCycleResult:
    """Return the result of a cycle whose decision became invalid before it could be reserved."""
    return CycleResult(Wait(WaitReason.CONFLICT, size=count_pending(ready)), ReserveGroupResult(plan))


def build_wait_without_placement(ready: ReadyTree, outcome: Outcome, rejections: Rejections) -> Wait:
    """Return why the entry of a tree waits after an evaluation without a placement."""
    if outcome.verdict is OutcomeCode.UNSCHEDULABLE:
        reasons = rejections.reasons(ready, outcome)
        message = rejections.with_first_rejection(outcome.message, ready)
        return Wait(WaitReason.UNSCHEDULABLE, message, reasons=reasons, size=count_pending(ready))
    if outcome.verdict is OutcomeCode.UNRESOLVABLE:
        # Only a change of the members can help, and every such change reactivates the tree in the queue.
        return Wait(WaitReason.NOT_ELIGIBLE, outcome.message, reasons=(GroupOutcome.UNRESOLVABLE.value,))
    return Wait(WaitReason.PLUGIN_FAILED, outcome.message, size=count_pending(ready))


def explain_missing_verdict(outcome: FinalOutcome | Wait) -> tuple[str, str]:
    """Return (reason, message) if the cycle reached no verdict on the tree's fit, or else two empty strings."""
    match outcome:
        case Wait(reason=WaitReason.PLUGIN_FAILED):
            return GroupOutcome.SCHEDULER_ERROR.value, outcome.message
        case Wait(reason=WaitReason.NOT_ELIGIBLE | WaitReason.NOT_JUDGED) if not is_left_to_caller(outcome):
            return outcome.reasons[0], outcome.message
        case Wait(reasons=reasons) if PARTLY_BOUND in reasons:
            # The tree is left to a caller, and only a part of it is bound. The message has no subject, as in
            # "waits for a controller to place it".
            return reasons[0], f"it {outcome.message}"
        case _:
            return "", ""
