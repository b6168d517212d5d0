"""Decodes the request and encodes the response of PreviewPreemption."""

from berth.v1 import preemption_pb2 as pb
from berth_server.api.preemption import MAX_LISTED, PreviewRequest, PreviewResult, Victim
from berth_server.api.requests import GroupRef, InlineGroup, ItemRef
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.rpc.codec import parts
from berth_server.rpc.codec.encode import int32, put_snapshot, put_verdict
from berth_server.rpc.codec.inline_group import inline_group
from berth_server.rpc.codec.violations import Violations


def preview_request(request: pb.PreviewPreemptionRequest, *, deadline: float | None) -> PreviewRequest:
    """Decode a PreviewPreemption. Raises PlacementError INVALID_FIELD with all violations."""
    check = Violations()
    what = _preemptor(request, check)
    return check.passed(PreviewRequest(what, parts.read_options(request.read, deadline, check)))


def _preemptor(request: pb.PreviewPreemptionRequest, check: Violations) -> ItemRef | GroupRef | InlineGroup:
    match request.WhichOneof("what"):
        case "pod_group":
            return parts.group_ref(POD_GROUP, request.pod_group, "pod_group", check)
        case "composite_pod_group":
            return parts.group_ref(COMPOSITE_POD_GROUP, request.composite_pod_group, "composite_pod_group", check)
        case "inline_group":
            return inline_group(request.inline_group, "inline_group", check)
        case _:
            return parts.item_ref(request.item, "item", check)


def preview_response(answer: PreviewResult) -> pb.PreviewPreemptionResponse:
    """Encode a preview."""
    gone = answer.evictions
    response = pb.PreviewPreemptionResponse(
        title=answer.title,
        outcome=pb.PreemptionOutcome.Value(f"PREEMPTION_OUTCOME_{answer.outcome.name}"),
        reason=answer.reason,
        message=answer.message,
        priority=int32(answer.priority),
        victims=map(_victim, gone.victims[:MAX_LISTED]),
        victim_count=gone.victim_count,
        awaited=map(_victim, gone.awaited[:MAX_LISTED]),
        awaited_count=gone.awaited_count,
        broken_budget_count=gone.budget_count,
        budget_violations=gone.violations,
        unplaced=answer.unplaced,
        caveats=answer.caveats,
        notes=answer.notes,
    )
    put_snapshot(response.snapshot, answer.snapshot)
    put_verdict(response.verdict, answer.verdict)
    for budget in gone.budgets[:MAX_LISTED]:
        response.broken_budgets.add(
            namespace=budget.namespace, name=budget.name, allowed=int32(budget.allowed), evictions=budget.evictions
        )
    for each in answer.placements:
        response.placements.add(kind=each.kind, namespace=each.namespace, name=each.name, candidate=each.candidate)
    return response


def _victim(each: Victim) -> pb.Victim:
    return pb.Victim(
        kind=each.kind,
        namespace=each.namespace,
        name=each.name,
        uid=each.uid,
        candidate=each.candidate,
        priority=int32(each.priority),
        unit=each.unit,
        owner=each.owner,
    )
