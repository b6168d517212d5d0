"""Encodes the result of Explain. Submessages are filled in place, as in `encode`."""

from berth.v1 import inspection_service_pb2 as pb
from berth_server.api.explanation import ExplainResult, Matrix
from berth_server.rpc.codec.encode import add_scores, int32, put_candidate, put_plan
from berth_server.rpc.codec.encode_inspection import put_pending
from berth_server.rpc.codec.times import put_instant


def explain_response(answer: ExplainResult) -> pb.ExplainResponse:
    """Encode the explanation of an item's scheduling state."""
    response = pb.ExplainResponse(
        reason=answer.reason, message=answer.message, phase=answer.phase, would_fit_if=answer.would_fit_if
    )
    put_plan(response.plan, answer.plan)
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
            row.rejections.add(plugin=rejection.plugin, reason=rejection.reason, detail=rejection.detail)
