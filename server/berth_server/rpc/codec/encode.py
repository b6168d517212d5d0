"""Encodes the results of the placement service as protobuf responses.

Submessages are filled in place, because a constructor copies its arguments, which doubles the cost of a ranking. A
submessage that a response always has is marked as present even if all its fields are zero.

A `put_` function fills the message that it is given. An `add_` function takes the `add` method of a repeated field.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from berth.manifests.faults import shown
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb
from berth_server.api import results
from berth_server.api.requests import ExistingItem
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.eligibility import AlreadyAssigned, Ineligible, Invalid
from berth_server.rpc.codec.by_name import enum_numbers, put_instant, put_span
from berth_server.rpc.errors import TABLE, number_of, sent_metadata

_MAX_INT64: Final = 2**63 - 1
_MIN_INT32: Final = -(2**31)
_MAX_INT32: Final = 2**31 - 1
_STATE_NUMBERS: Final = enum_numbers(pb.ReservationState.DESCRIPTOR)
_OUTCOME_NUMBERS: Final = enum_numbers(placement_pb.BindOutcome.DESCRIPTOR)
_VERDICT_NUMBERS: Final = enum_numbers(pb.VerdictCode.DESCRIPTOR)
_INELIGIBLE_REASON_NUMBERS: Final = enum_numbers(placement_pb.IneligibleReason.DESCRIPTOR)


def int32(value: int) -> int:
    """Clamp a value to the int32 range, so that a huge number in a user's object cannot fail a response."""
    return max(_MIN_INT32, min(value, _MAX_INT32))


def filter_response(result: results.FilterResult, *, brief: bool = False) -> placement_pb.FilterResponse:
    """Encode one page of filter results."""
    response = placement_pb.FilterResponse(next_page_token=result.next_page_token, missing_right=result.missing_right)
    _put_item(response.item, result.item)
    if brief:
        _put_brief(response, result, map(_line_of_filtered, result.rows))
        return response

    _put_common_fields(response, result)
    for row in result.rows:
        into = response.rows.add(feasible=not row.rejections)
        put_candidate(into.candidate, row.candidate)
        for rejection in row.rejections:
            put_rejection(into.rejections.add(), rejection)
    return response


def score_response(result: results.ScoreResult, *, brief: bool = False) -> placement_pb.ScoreResponse:
    """Encode a ranking."""
    response = placement_pb.ScoreResponse(
        unknown_candidates=result.unknown_candidates,
        missing_right=result.missing_right,
        chosen_because=result.chosen_because,
    )
    _put_item(response.item, result.item)
    if result.chosen is not None:
        put_candidate(response.chosen, result.chosen)
    if brief:
        lines = [_line_of_scored(row) for row in result.rows]
        if result.chosen_because:
            lines[0] += f" (not chosen: {result.chosen_because})"
        _put_brief(response, result, lines)
        response.uids.update({row.candidate.name: row.candidate.uid for row in result.rows})
        return response

    _put_common_fields(response, result)
    _add_scored(response.rows.add, result.rows)
    return response


def _put_item(into: pb.Item, item: ExistingItem | None) -> None:
    if item is None:
        return
    key = into.pod if item.kind == "Pod" else into.run
    key.namespace = item.namespace
    key.name = item.name
    key.uid = item.uid


def _put_brief(
    response: placement_pb.FilterResponse | placement_pb.ScoreResponse,
    result: results.FilterResult | results.ScoreResult,
    lines: Iterable[str],
) -> None:
    """Fill a brief answer. It keeps whatever says that the item may not be placed."""
    response.brief.extend(map(shown, lines))
    if result.verdict.code is not VerdictCode.FITS or result.verdict.reason:
        put_verdict(response.verdict, result.verdict)
    for caveat in result.diagnosis.caveats:
        response.diagnosis.caveats.append(caveat_text(caveat))


def _line_of_filtered(row: results.FilterRow) -> str:
    reasons = "; ".join(_with_remarks(rejection.reason, [rejection.detail]) for rejection in row.rejections)
    return f"{row.candidate.name}: {reasons or 'fits'}"


def _line_of_scored(row: results.ScoredCandidate) -> str:
    if row.rejection is not None:
        return _line_of_filtered(results.FilterRow(row.candidate, [row.rejection]))
    remarks = [score.detail for score in row.scores]
    if row.steered:
        remarks.append(f"used last: {row.steered}")
    return _with_remarks(f"{row.candidate.name}: {row.total}", remarks)


def _with_remarks(text: str, remarks: Sequence[str]) -> str:
    joined = "; ".join(remark for remark in remarks if remark)
    return f"{text} ({joined})" if joined else text


def plan_response(result: results.PlanResult) -> placement_pb.PlanResponse:
    """Encode a decision."""
    response = placement_pb.PlanResponse()
    put_plan(response, result)
    return response


def reserve_response(result: results.ReserveResult) -> placement_pb.ReserveResponse:
    """Encode a new reservation."""
    response = placement_pb.ReserveResponse()
    put_snapshot(response.snapshot, result.snapshot)
    put_reservation(response.reservation, result.reservation)
    return response


def bind_response(result: results.BindResult) -> placement_pb.BindResponse:
    """Encode an assignment."""
    response = placement_pb.BindResponse()
    put_bind(response, result)
    return response


def put_bind(response: placement_pb.BindResponse, result: results.BindResult) -> None:
    """Fill a BindResponse."""
    response.outcome = _OUTCOME_NUMBERS[result.outcome.name]
    response.resource_version = str(result.version)
    put_candidate(response.candidate, result.candidate)


def put_plan(response: placement_pb.PlanResponse, result: results.PlanResult) -> None:
    """Fill a PlanResponse."""
    _put_common_fields(response, result)
    if result.best:  # the candidates with the highest scores
        _add_scored(response.best.add, result.best)
    _put_outcome(response, result.result)


def put_failure(into: placement_pb.Failure, failure: results.Failure) -> None:
    """Fill the failure of one batch entry with the error that it would get as a separate call."""
    into.code = number_of(TABLE[failure.reason].code)
    into.reason = failure.reason.value
    into.message = failure.message
    into.metadata.update(sent_metadata(failure.reason, failure.metadata))


def put_candidate(into: pb.CandidateRef, candidate: CandidateRef) -> None:
    """Fill a reference to a candidate."""
    into.name = candidate.name
    into.uid = candidate.uid


def put_reservation(into: pb.Reservation, reservation: results.ReservationInfo) -> None:
    """Fill a reservation."""
    into.id = reservation.id
    into.kind = reservation.kind
    item = into.item
    item.namespace = reservation.namespace
    item.name = reservation.name
    item.uid = reservation.uid
    put_candidate(into.candidate, reservation.candidate)
    requests = into.requests
    for resource, amount in reservation.requests.items():
        requests[resource] = amount
    into.state = _STATE_NUMBERS[reservation.state.name]
    if reservation.held_until is not None:
        put_instant(into.held_until, reservation.held_until)
    into.owner = reservation.owner
    into.decision_id = reservation.decision_id
    into.waiting_for = reservation.waiting_for
    for device in reservation.devices:
        into.devices.add(claim=device.claim, driver=device.driver, pool=device.pool, name=device.name)
    put_instant(into.created_at, reservation.created_at)


def _put_common_fields(
    response: placement_pb.FilterResponse | placement_pb.ScoreResponse | placement_pb.PlanResponse,
    result: results.FilterResult | results.ScoreResult | results.PlanResult,
) -> None:
    """Fill what Filter, Score and Plan all return: the snapshot, the pool, the diagnosis and the verdict."""
    put_snapshot(response.snapshot, result.snapshot)
    pool = response.pool
    pool.SetInParent()  # protobuf's way to mark a submessage as present
    pool.namespace = result.pool.namespace
    pool.runtime = result.pool.name
    pool.kind = result.pool.kind
    put_diagnosis(response.diagnosis, result.diagnosis)
    put_verdict(response.verdict, result.verdict)


def put_verdict(into: pb.Verdict, verdict: Verdict) -> None:
    """Fill a verdict."""
    into.code = _VERDICT_NUMBERS[verdict.code.name]
    if verdict.reason:
        into.reason = verdict.reason
        into.message = verdict.message
    for invalid in verdict.invalid_fields:
        into.invalid_fields.add(item=invalid.item, field=invalid.field, problem=invalid.problem)


def put_snapshot(into: pb.Snapshot, snapshot: results.SnapshotInfo) -> None:
    """Fill the description of the snapshot that a result was computed on."""
    into.instance = snapshot.instance
    into.generation = snapshot.generation
    into.pool_epoch = snapshot.pool_epoch
    put_instant(into.evaluated_at, snapshot.evaluated_at)
    into.view_age.SetInParent()
    put_span(into.view_age, snapshot.view_age)
    into.leader = snapshot.leader
    into.reservations_included = snapshot.reservations_included


def put_diagnosis(into: pb.Diagnosis, diagnosis: results.Diagnosis) -> None:
    """Fill a diagnosis: how many candidates are feasible, and why the others were rejected."""
    into.SetInParent()
    into.considered = diagnosis.considered
    into.feasible = diagnosis.feasible
    into.message = diagnosis.message
    for caveat in diagnosis.caveats:
        into.caveats.append(caveat_text(caveat))
    add_reasons(into.reasons.add, diagnosis.reasons)


def caveat_text(caveat: str) -> str:
    """Return a caveat as responses have it."""
    return f"not_judged: {caveat}"


def add_reasons(add: Callable[..., pb.ReasonCount], reasons: Iterable[results.ReasonCount]) -> None:
    """Add rejection reasons to a repeated field."""
    for count in reasons:
        reason = add(plugin=count.plugin, reason=count.reason, count=count.count, nearest_miss=count.nearest_miss)
        reason.missing_kind = count.missing_kind
        if count.nearest is not None:
            put_candidate(reason.nearest, count.nearest)
        for lack in count.lacks:
            reason.lacks.add(resource=lack.resource, needs=lack.needs, free=lack.free)


def _add_scored(add: Callable[..., pb.ScoredCandidate], rows: Iterable[results.ScoredCandidate]) -> None:
    for row in rows:
        into = add(total=row.total)
        put_candidate(into.candidate, row.candidate)
        add_scores(into.scores.add, row.scores)
        if row.steered:  # the reason why steering uses this candidate last
            into.steered = row.steered
        if row.rejection is not None:
            put_rejection(into.rejection, row.rejection)


def put_rejection(into: pb.Rejection, rejection: results.Rejection) -> None:
    """Fill one filter's rejection of one candidate."""
    into.plugin = rejection.plugin
    into.reason = rejection.reason
    into.detail = rejection.detail
    for lack in rejection.lacks:
        into.lacks.add(resource=lack.resource, needs=lack.needs, free=lack.free)


def add_scores(add: Callable[..., Any], scores: Sequence[results.PluginScore]) -> None:
    """Add each plugin's score for one candidate."""
    for score in scores:
        into = add(
            plugin=score.plugin,
            raw=min(score.raw, _MAX_INT64),
            normalized=score.normalized,
            weight=score.weight,
            weighted=score.weighted,
        )
        if score.detail:
            into.detail = score.detail


def _put_outcome(response: placement_pb.PlanResponse, result: results.PlanOutcome) -> None:
    """Fill the one field of a PlanResponse that matches the type of the outcome."""
    match result:
        case results.Reserved():
            put_reservation(response.reserved, result.reservation)
        case results.AlreadyReserved():
            put_reservation(response.already_reserved, result.reservation)
        case results.Fits():
            put_candidate(response.fits.candidate, result.candidate)
            _put_group_and_reservation(response.fits, result)
        case results.Unschedulable():
            response.unschedulable.SetInParent()
            _put_group_and_reservation(response.unschedulable, result)
        case Ineligible():
            _put_ineligible(response.ineligible, result)
        case AlreadyAssigned():
            put_candidate(response.already_assigned.candidate, result.candidate)
        case Invalid():
            _put_invalid(response.invalid, result)


def _put_ineligible(into: placement_pb.Ineligible, ineligible: Ineligible) -> None:
    into.why = _INELIGIBLE_REASON_NUMBERS[ineligible.why.name]
    into.detail = ineligible.detail
    if ineligible.until is not None:
        put_instant(into.until, ineligible.until)


def _put_invalid(into: placement_pb.Invalid, invalid: Invalid) -> None:
    into.SetInParent()
    for violation in invalid.violations:
        into.violations.add(reason=violation.reason, field=violation.field, message=violation.message)


def _put_group_and_reservation(
    into: placement_pb.Fits | placement_pb.Unschedulable, result: results.Fits | results.Unschedulable
) -> None:
    into.group = result.group
    if result.reservation is not None:
        put_reservation(into.reservation, result.reservation)
