"""Decodes the requests of GroupService. Raises PlacementError INVALID_FIELD or UID_REQUIRED with all violations."""

from typing import Final

from berth.v1 import group_service_pb2 as pb
from berth.v1 import resources_pb2
from berth_server.api.requests import (
    BindGroupRequest,
    ExistingItem,
    GroupRef,
    InlineGroup,
    PlanGroupRequest,
    ReadOptions,
    ReleaseGroupRequest,
    ReserveGroupRequest,
    existing,
)
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.steps import ShortSteps
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.fields import Violations
from berth_server.rpc.codec.inline_group import inline_group

_Request = pb.PlanGroupRequest | pb.ReserveGroupRequest | pb.BindGroupRequest | pb.ReleaseGroupRequest
_INVALID_GROUP: Final = GroupRef(kind="", namespace="", name="")
"""A placeholder after a violation, so that decoding can go on to find further violations."""


async def plan_group_request(
    request: pb.PlanGroupRequest, pause: ShortSteps, *, deadline: float | None
) -> PlanGroupRequest:
    """Decode a PlanGroup."""
    check = Violations()
    what: InlineGroup | GroupRef | ExistingItem
    if request.HasField("inline_group"):  # the group is given as manifests, and need not exist
        what = await inline_group(request.inline_group, "inline_group", check, pause)
    else:
        what = _decode_group_or_member(request, check, uid_required=False)
    decoded = PlanGroupRequest(what, parts.read_options(request.read, deadline, check))
    return check.result_or_raise(decoded)


def reserve_group_request(
    request: pb.ReserveGroupRequest, *, identity: str, deadline: float | None
) -> ReserveGroupRequest:
    """Decode a ReserveGroup from the caller `identity`."""
    check = Violations()
    decoded = ReserveGroupRequest(
        what=_decode_group_or_member(request, check, uid_required=True),
        owner=parts.owner_of(identity, request.owner_token, check),
        attempt_id=fields.bounded(request.attempt_id, "attempt_id", check),
        read=parts.read_options(request.read, deadline, check),
        hold=parts.hold_seconds(request.hold, check),
        explained=not request.brief,
    )
    return check.result_or_raise(decoded)


def bind_group_request(request: pb.BindGroupRequest, *, identity: str, deadline: float | None) -> BindGroupRequest:
    """Decode a BindGroup from the caller `identity`."""
    check = Violations()
    decoded = BindGroupRequest(
        what=_decode_group_or_member(request, check, uid_required=True),
        owner=parts.owner_of(identity, request.owner_token, check),
        attempt_id=fields.bounded(request.attempt_id, "attempt_id", check),
        read=ReadOptions(deadline=deadline),
    )
    return check.result_or_raise(decoded)


def release_group_request(
    request: pb.ReleaseGroupRequest, *, identity: str, deadline: float | None
) -> ReleaseGroupRequest:
    """Decode a ReleaseGroup from the caller `identity`."""
    check = Violations()
    decoded = ReleaseGroupRequest(
        what=_decode_group_or_member(request, check, uid_required=True),
        owner=parts.owner_of(identity, request.owner_token, check),
        read=ReadOptions(deadline=deadline),
        only_own=request.only_own,
    )
    return check.result_or_raise(decoded)


def _decode_group_or_member(request: _Request, check: Violations, *, uid_required: bool) -> GroupRef | ExistingItem:
    """Decode the group that a request names, either directly or through one of its members."""
    field = request.WhichOneof("what")
    match field:
        case "pod_group":
            return parts.group_ref(POD_GROUP, request.pod_group, field, check, uid_required=uid_required)
        case "composite_pod_group":
            key = request.composite_pod_group
            return parts.group_ref(COMPOSITE_POD_GROUP, key, field, check, uid_required=uid_required)
        case "member":
            return _decode_member(request.member, check, uid_required=uid_required)
    check.add("what", "must be a pod_group, a composite_pod_group or a member")
    return _INVALID_GROUP


def _decode_member(member: resources_pb2.Item, check: Violations, *, uid_required: bool) -> GroupRef | ExistingItem:
    if member.HasField("manifest"):
        check.add("member.manifest", "must be a run or a pod; PlanGroup takes manifests in inline_group")
        return _INVALID_GROUP
    return existing(parts.item_ref(member, "member", check, uid_required=uid_required))
