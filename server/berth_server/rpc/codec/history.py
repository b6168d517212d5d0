"""Decodes the request and encodes the responses of WatchDecisions."""

from collections.abc import Iterator, Sequence
from typing import Final

from berth.v1 import history_pb2 as pb
from berth_server.api.decisions import Decision, DecisionsRequest, DecisionsResult, Placement, RecordedVictim
from berth_server.objects.timestamps import instant
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.by_name import put_instant
from berth_server.rpc.codec.encode import put_diagnosis
from berth_server.rpc.codec.fields import Violations

BATCH: Final = 128
"""The most decisions in one message. Encoding them takes about two milliseconds."""


def decisions_request(request: pb.WatchDecisionsRequest) -> DecisionsRequest:
    """Decode a WatchDecisions. Raises PlacementError INVALID_FIELD."""
    check = Violations()
    since_id = fields.bounded(request.since_id, "since_id", check)
    namespace = parts.namespace_of(request.namespace, "namespace", check)
    return check.result_or_raise(DecisionsRequest(since_id, namespace))


def decisions_responses(result: DecisionsResult) -> Iterator[pb.WatchDecisionsResponse]:
    """Yield a gap message if decisions were missed, then the decisions in batches.

    If there is no gap and no decision, yield a heartbeat.
    """
    if result.gap is not None:
        yield pb.WatchDecisionsResponse(
            type=pb.WATCH_EVENT_TYPE_GAP, resume_id=result.gap.resume_id, missed=result.gap.missed
        )
    elif not result.decisions:
        yield pb.WatchDecisionsResponse(type=pb.WATCH_EVENT_TYPE_HEARTBEAT, resume_id=result.resume_id)

    for start in range(0, len(result.decisions), BATCH):
        batch = result.decisions[start : start + BATCH]
        response = pb.WatchDecisionsResponse(type=pb.WATCH_EVENT_TYPE_DECISIONS, resume_id=batch[-1].id)
        for decision in batch:
            _put_decision(response.decisions.add(), decision, result.namespace)
        yield response


def _put_decision(into: pb.Decision, decision: Decision, namespace: str) -> None:
    """Fill one decision. `namespace` is that of the watch, or empty if it watches all namespaces."""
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
    into.outcome = _outcome_of(decision)
    put_diagnosis(into.diagnosis, result.diagnosis)
    for placement in result.placements:
        _put_placement(into.placements.add(), placement)

    preemption = result.preemption
    if preemption is not None:
        for placement in preemption.nominations:
            _put_placement(into.nominations.add(), placement)
        _put_victims(into, preemption.victims, namespace)


def _outcome_of(decision: Decision) -> "pb.DecisionOutcome.ValueType":
    if decision.result.preemption is not None:
        return pb.DECISION_OUTCOME_PREEMPTING
    if decision.result.placements:
        return pb.DECISION_OUTCOME_RESERVED
    return pb.DECISION_OUTCOME_UNSCHEDULABLE


def _put_victims(into: pb.Decision, victims: Sequence[RecordedVictim], namespace: str) -> None:
    """Count all victims, but list only those in the watch's `namespace`, for which the caller's rights were checked."""
    into.victim_count = len(victims)
    for victim in victims:
        if namespace and victim.namespace != namespace:
            continue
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
