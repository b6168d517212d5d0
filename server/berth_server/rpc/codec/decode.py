"""Decodes the requests of PlacementService, and reports all invalid fields of a request together.

This module does not read the cluster: the service checks whether a named object exists. For an invalid request, every
function raises PlacementError INVALID_FIELD with all violations. The decoders of mutating calls can also raise
UID_REQUIRED and INLINE_NOT_ALLOWED.

The helpers in `fields` and `parts` record violations in `check`, which raises them all at the end.
"""

from collections.abc import Sequence
from typing import Final

from berth.v1 import placement_service_pb2 as pb
from berth_server.api.errors import PlacementError
from berth_server.api.requests import (
    BindRequest,
    FilterRequest,
    GroupRef,
    ItemRef,
    PlanRequest,
    ReadOptions,
    ReleaseRequest,
    Renewal,
    RenewBatchRequest,
    RenewRequest,
    ReserveRequest,
    ScoreRequest,
    TransferRequest,
    WaitRequest,
    WaitScope,
    existing,
)
from berth_server.api.results import Failure
from berth_server.objects.steps import ShortSteps
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.violations import Violations

DEFAULT_ROWS: Final = 10
MAX_BATCH: Final = 1000
DEFAULT_WAIT: Final = 30.0
_WAIT_SCOPES: Final = {
    pb.WAIT_SCOPE_UNSPECIFIED: WaitScope.ANY,
    pb.WAIT_SCOPE_ITEM: WaitScope.ITEM,
    pb.WAIT_SCOPE_GROUP: WaitScope.GROUP,
}


def filter_question(request: pb.FilterRequest, *, deadline: float | None) -> FilterRequest:
    """Decode a Filter."""
    check = Violations()
    question = FilterRequest(
        item=parts.item_ref(request.item, "item", check),
        read=parts.read_options(request.read, deadline, check),
        all_plugins=request.all_plugins,
        page_size=fields.row_count(request.page_size, "page_size", check, default=DEFAULT_ROWS),
        page_token=parts.page_token(request.page_token, check),
    )
    return check.result_or_raise(question)


def score_question(request: pb.ScoreRequest, *, deadline: float | None) -> ScoreRequest:
    """Decode a Score. Duplicate candidate names are dropped."""
    check = Violations()
    question = ScoreRequest(
        item=parts.item_ref(request.item, "item", check),
        read=parts.read_options(request.read, deadline, check),
        limit=fields.row_count(request.limit, "limit", check, default=DEFAULT_ROWS),
        candidates=parts.names(request.candidates, "candidates", check),
    )
    return check.result_or_raise(question)


def plan_question(request: pb.PlanRequest, *, identity: str, deadline: float | None) -> PlanRequest:
    """Decode a Plan from the caller `identity`. A dry run needs no UID, and its item need not exist."""
    check = Violations()
    question = PlanRequest(
        item=parts.item_ref(request.item, "item", check, uid_required=not request.dry_run),
        owner=parts.owner_of(identity, request.owner_token, check),
        read=parts.read_options(request.read, deadline, check),
        hold=parts.hold_seconds(request.hold, check),
        dry_run=request.dry_run,
        attempt_id=fields.bounded(request.attempt_id, "attempt_id", check),
    )
    check.raise_if_any()
    if not question.dry_run:
        existing(question.item)  # raises INLINE_NOT_ALLOWED for a manifest, which cannot be reserved
    return question


async def plan_batch(
    request: pb.PlanBatchRequest, pause: ShortSteps, *, identity: str, deadline: float | None
) -> Sequence[PlanRequest | Failure]:
    """Decode a PlanBatch. An invalid plan becomes a `Failure` at its position and does not affect the others."""
    if len(request.plans) > MAX_BATCH:
        check = Violations()
        check.add("plans", f"must have at most {MAX_BATCH} entries, not {len(request.plans)}")
        check.raise_if_any()
    batch: list[PlanRequest | Failure] = []
    for plan in request.plans:
        try:
            batch.append(plan_question(plan, identity=identity, deadline=deadline))
        except PlacementError as error:
            batch.append(Failure.of(error))
        await pause()
    return batch


def reserve_question(request: pb.ReserveRequest, *, identity: str, deadline: float | None) -> ReserveRequest:
    """Decode a Reserve from the caller `identity`."""
    check = Violations()
    item = parts.item_ref(request.item, "item", check, uid_required=True)
    candidate = parts.candidate_ref(request.candidate, "candidate", check)
    owner = parts.owner_of(identity, request.owner_token, check)
    hold = parts.hold_seconds(request.hold, check)
    profile = fields.bounded(request.profile, "profile", check)
    check.raise_if_any()
    return ReserveRequest(existing(item), candidate, owner, hold=hold, profile=profile, deadline=deadline)


def renew_question(request: pb.RenewReservationRequest | pb.GetReservationRequest, *, identity: str) -> RenewRequest:
    """Decode a RenewReservation or a GetReservation from the caller `identity`."""
    check = Violations()
    question = RenewRequest(
        reservation_id=fields.required(request.reservation_id, "reservation_id", check),
        owner=parts.owner_of(identity, request.owner_token, check),
        # A GetReservation is a renewal for 0 seconds, which changes nothing.
        hold=parts.hold_seconds(request.hold, check) if isinstance(request, pb.RenewReservationRequest) else 0.0,
    )
    return check.result_or_raise(question)


def renew_batch(request: pb.RenewReservationsRequest, *, identity: str) -> RenewBatchRequest:
    """Decode a RenewReservations from the caller `identity`."""
    check = Violations()
    if (
        len(request.renewals) > MAX_BATCH
        or sum(len(renewal.reservation_ids) for renewal in request.renewals) > MAX_BATCH
    ):
        check.add("renewals", f"must name at most {MAX_BATCH} reservations: send the rest in another call")
        check.raise_if_any()
    renewals = [
        Renewal(
            reservation_ids=parts.names(renewal.reservation_ids[:], f"renewals[{index}].reservation_ids", check),
            owner=parts.owner_of(identity, renewal.owner_token, check),
            hold=parts.hold_seconds(renewal.hold, check),
        )
        for index, renewal in enumerate(request.renewals)
    ]
    return check.result_or_raise(RenewBatchRequest(renewals))


def wait_request(request: pb.WaitForReservationRequest, *, identity: str, deadline: float | None) -> WaitRequest:
    """Decode a WaitForReservation from the caller `identity`."""
    check = Violations()
    what: GroupRef | ItemRef
    match request.WhichOneof("what"):
        case "pod_group" as field:
            what = parts.group_ref("PodGroup", request.pod_group, field, check, uid_required=True)
        case "composite_pod_group" as field:
            what = parts.group_ref("CompositePodGroup", request.composite_pod_group, field, check, uid_required=True)
        case _:
            what = parts.item_ref(request.item, "item", check, uid_required=True)
    owner = parts.owner_of(identity, request.owner_token, check)
    wait = fields.seconds(request.wait, "wait", check) or DEFAULT_WAIT
    hold = parts.hold_seconds(request.hold, check)
    if request.scope not in _WAIT_SCOPES:
        check.add("scope", "must be WAIT_SCOPE_ITEM or WAIT_SCOPE_GROUP, or be left out")
    elif request.scope == pb.WAIT_SCOPE_ITEM and isinstance(what, GroupRef):
        check.add("scope", "cannot be WAIT_SCOPE_ITEM in a request that names a group")
    check.raise_if_any()
    subject = what if isinstance(what, GroupRef) else existing(what)
    return WaitRequest(subject, owner, wait, hold, ReadOptions(deadline=deadline), _WAIT_SCOPES[request.scope])


def transfer_request(
    request: pb.TransferReservationRequest, *, identity: str, deadline: float | None
) -> TransferRequest:
    """Decode a TransferReservation from the caller `identity`."""
    check = Violations()
    reservation_id = fields.required(request.reservation_id, "reservation_id", check)
    item = parts.item_ref(request.item, "item", check, uid_required=True)
    owner = parts.owner_of(identity, request.owner_token, check)
    hold = parts.hold_seconds(request.hold, check)
    check.raise_if_any()
    return TransferRequest(reservation_id, existing(item), owner, hold, ReadOptions(deadline=deadline))


def release_question(request: pb.ReleaseRequest, *, identity: str) -> ReleaseRequest:
    """Decode a Release from the caller `identity`. It names either a reservation or an item."""
    check = Violations()
    if request.HasField("item"):
        if request.reservation_id:
            check.add("reservation_id", "must be empty if item is set")
        item = parts.item_ref(request.item, "item", check, uid_required=True)
        owner = check.result_or_raise(parts.owner_of(identity, request.owner_token, check))
        return ReleaseRequest(reservation_id="", owner=owner, item=existing(item))
    question = ReleaseRequest(
        reservation_id=fields.required(request.reservation_id, "reservation_id", check),
        owner=parts.owner_of(identity, request.owner_token, check),
    )
    return check.result_or_raise(question)


def bind_question(request: pb.BindRequest, *, identity: str, deadline: float | None) -> BindRequest:
    """Decode a Bind from the caller `identity`. It names either a reservation, or an item and a candidate."""
    check = Violations()
    owner = parts.owner_of(identity, request.owner_token, check)
    attempt_id = fields.bounded(request.attempt_id, "attempt_id", check)
    if request.HasField("target"):
        item = parts.item_ref(request.target.item, "target.item", check, uid_required=True)
        candidate = parts.candidate_ref(request.target.candidate, "target.candidate", check)
        check.raise_if_any()
        return BindRequest((existing(item), candidate), owner, attempt_id, deadline)
    if not request.reservation_id:
        check.add("reservation_id", "is required unless target is set")
    reservation_id = fields.bounded(request.reservation_id, "reservation_id", check)
    return check.result_or_raise(BindRequest(reservation_id, owner, attempt_id, deadline))
