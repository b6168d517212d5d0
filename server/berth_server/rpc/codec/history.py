"""Decodes the request and encodes the responses of WatchDecisions."""

from collections.abc import Iterator
from typing import Final

from berth.v1 import history_pb2 as pb
from berth_server.api.decisions import Decision, DecisionsRequest, DecisionsResult, Placement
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
    return check.result_or_raise(DecisionsRequest(since_id, parts.namespace_of(request.namespace, "namespace", check)))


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
            _put_decision(response.decisions.add(), decision, answer.namespace)
        yield response


def _put_decision(into: pb.Decision, decision: Decision, namespace: str) -> None:
    """Fill one decision. If the watch is limited to a `namespace`, victims of other namespaces are only counted."""
    into.id = decision.id
    into.generation = decision.generation
    into.kind = decision.kind
    into.key.namespace = decision.namespace
    into.key.name = decision.name
    into.key.uid = decision.uid
    into.owner = decision.owner
    into.profile = decision.profile
    put_instant(into.decided_at, instant(decision.wall))
    result = decision.result
    into.outcome = pb.DECISION_OUTCOME_RESERVED if result.placements else pb.DECISION_OUTCOME_UNSCHEDULABLE
    put_diagnosis(into.diagnosis, result.diagnosis)
    for placement in result.placements:
        _put_placement(into.placements.add(), placement)
    if (preemption := result.preemption) is not None:
        into.outcome = pb.DECISION_OUTCOME_PREEMPTING
        into.victim_count = len(preemption.victims)
        for placement in preemption.nominations:
            _put_placement(into.nominations.add(), placement)
        for victim in preemption.victims:
            if namespace in ("", victim.namespace):  # the caller's rights were checked only for `namespace`
                into.victims.add(
                    kind=victim.kind,
                    namespace=victim.namespace,
                    name=victim.name,
                    uid=victim.uid,
                    candidate=victim.candidate,
                )


def _put_placement(into: pb.DecidedPlacement, placement: Placement) -> None:
    into.kind = placement.kind
    into.name = placement.name
    into.uid = placement.uid
    into.candidate.name = placement.candidate
    into.candidate.uid = placement.candidate_uid
