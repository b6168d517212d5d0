"""Decodes the request and encodes the responses of WatchDecisions."""

from collections.abc import Iterator
from typing import Final

from berth.v1 import history_pb2 as pb
from berth_server.api.decisions import Decision, DecisionsRequest, DecisionsResult
from berth_server.objects.timestamps import instant
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.encode import put_diagnosis
from berth_server.rpc.codec.times import put_instant
from berth_server.rpc.codec.violations import Violations

BATCH: Final = 128
"""The most decisions in one message. Encoding them takes about two milliseconds."""


def decisions_question(request: pb.WatchDecisionsRequest) -> DecisionsRequest:
    """Decode a WatchDecisions. Raises PlacementError INVALID_FIELD."""
    check = Violations()
    since_id = fields.bounded(request.since_id, "since_id", check)
    return check.passed(DecisionsRequest(since_id, parts.namespace_of(request.namespace, "namespace", check)))


def decisions_responses(answer: DecisionsResult) -> Iterator[pb.WatchDecisionsResponse]:
    """Yield a gap message if decisions were missed, then the decisions in batches.

    If there is no gap and no decision, yield a heartbeat.
    """
    if answer.gap is not None:
        yield pb.WatchDecisionsResponse(
            type=pb.WATCH_EVENT_TYPE_GAP, resume_id=answer.gap.resume_id, missed=answer.gap.missed
        )
    elif not answer.decisions:
        yield pb.WatchDecisionsResponse(type=pb.WATCH_EVENT_TYPE_HEARTBEAT, resume_id=answer.resume_id)
    for start in range(0, len(answer.decisions), BATCH):
        batch = answer.decisions[start : start + BATCH]
        response = pb.WatchDecisionsResponse(type=pb.WATCH_EVENT_TYPE_DECISIONS, resume_id=batch[-1].id)
        for decision in batch:
            _put_decision(response.decisions.add(), decision)
        yield response


def _put_decision(into: pb.Decision, decision: Decision) -> None:
    into.id, into.generation, into.kind = decision.id, decision.generation, decision.kind
    into.key.namespace, into.key.name, into.key.uid = decision.namespace, decision.name, decision.uid
    into.owner, into.profile = decision.owner, decision.profile
    put_instant(into.decided_at, instant(decision.wall))
    result = decision.result
    into.outcome = pb.DECISION_OUTCOME_RESERVED if result.placements else pb.DECISION_OUTCOME_UNSCHEDULABLE
    put_diagnosis(into.diagnosis, result.diagnosis)
    for each in result.placements:
        placement = into.placements.add(kind=each.kind, name=each.name, uid=each.uid)
        placement.candidate.name, placement.candidate.uid = each.candidate, each.candidate_uid
