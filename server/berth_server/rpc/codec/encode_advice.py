"""Encodes the results of Explain and ExplainPending. Submessages are filled in place, as in `encode`."""

from berth.v1 import inspection_service_pb2 as pb
from berth_server.api.explanation import ExplainPendingResult, ExplainResult, Matrix
from berth_server.rpc.codec.encode import (
    add_reasons,
    add_scores,
    int32,
    put_candidate,
    put_plan,
    put_rejection,
    put_verdict,
)
from berth_server.rpc.codec.encode_inspection import put_pending
from berth_server.rpc.codec.times import put_instant


def explain_response(answer: ExplainResult) -> pb.ExplainResponse:
    """Encode the explanation of an item's scheduling state."""
    response = pb.ExplainResponse(
        reason=answer.reason, message=answer.message, phase=answer.phase, would_fit_if=answer.would_fit_if
    )
    put_plan(response.plan, answer.plan)
    put_verdict(response.verdict, answer.plan.verdict)
    put_instant(response.now, answer.now)
    if answer.created_at is not None:
        put_instant(response.created_at, answer.created_at)
    if (place := answer.queue) is not None:
        put_pending(response.queue.item, place.item)
        response.queue.of = int32(place.of)
        response.queue.pool_of = int32(place.pool_of)
    if answer.matrix is not None:
        _put_matrix(response.matrix, answer.matrix)
    if (start := answer.expected_start) is not None:
        put_instant(response.expected_start.earliest, start.earliest)
        put_instant(response.expected_start.latest, start.latest)
        response.expected_start.assumption = start.assumption
    if answer.nearest is not None:
        put_candidate(response.nearest.candidate, answer.nearest.candidate)
        add_reasons(response.nearest.reasons.add, answer.nearest.reasons)
    response.notes.extend(answer.notes)
    return response


def explain_pending_response(answer: ExplainPendingResult) -> pb.ExplainPendingResponse:
    """Encode the causes of the pending items."""
    response = pb.ExplainPendingResponse(pending=int32(answer.pending), selected=int32(answer.selected))
    put_verdict(response.verdict, answer.verdict)
    for cause in answer.causes:
        into = response.causes.add(
            kind=cause.kind,
            reasons=cause.reasons,
            summary=cause.summary,
            count=int32(cause.count),
            example=explain_response(cause.example),
            unschedulable=cause.unschedulable,
        )
        for item in cause.items:
            into.items.add(namespace=item.namespace, name=item.name, uid=item.uid)
        for each in cause.workloads:
            into.workloads.add(namespace=each.namespace, kind=each.kind, name=each.name, count=int32(each.count))
    return response


def _put_matrix(into: pb.Matrix, matrix: Matrix) -> None:
    into.filters.extend(matrix.filters)
    into.scores.extend(matrix.scores)
    into.left_out = int32(matrix.left_out)
    for each in matrix.rows:
        row = into.rows.add(total=each.scored.total)
        put_candidate(row.candidate, each.scored.candidate)
        add_scores(row.scores.add, each.scored.scores)
        for rejection in each.rejections:
            put_rejection(row.rejections.add(), rejection)
