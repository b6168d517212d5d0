"""Decodes the requests of GroupService. Raises PlacementError INVALID_FIELD or UID_REQUIRED with all violations."""

from berth.v1 import group_service_pb2 as pb
from berth_server.api.requests import (
    BindGroupRequest,
    ExistingItem,
    GroupRef,
    PlanGroupRequest,
    ReadOptions,
    ReleaseGroupRequest,
    ReserveGroupRequest,
)
from berth_server.objects.steps import ShortSteps
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.inline_group import inline_group
from berth_server.rpc.codec.violations import Violations

_Request = pb.PlanGroupRequest | pb.ReserveGroupRequest | pb.BindGroupRequest | pb.ReleaseGroupRequest


async def plan_group_question(
    request: pb.PlanGroupRequest, pause: ShortSteps, *, deadline: float | None
) -> PlanGroupRequest:
    """Decode a PlanGroup."""
    check = Violations()
    inline = request.HasField("inline_group")  # the group is given as manifests, and need not exist
    what = await inline_group(request.inline_group, "inline_group", check, pause) if inline else _what(request, check)
    question = PlanGroupRequest(what, parts.read_options(request.read, deadline, check))
    return check.result_or_raise(question)


def reserve_group_question(
    request: pb.ReserveGroupRequest, *, identity: str, deadline: float | None
) -> ReserveGroupRequest:
    """Decode a ReserveGroup from the caller `identity`."""
    check = Violations()
    question = ReserveGroupRequest(
        what=_what(request, check),
        owner=parts.owner_of(identity, request.owner_token, check),
        attempt_id=fields.bounded(request.attempt_id, "attempt_id", check),
        read=parts.read_options(request.read, deadline, check),
        hold=parts.hold_seconds(request.hold, check),
        explained=not request.brief,
    )
    return check.result_or_raise(question)


def bind_group_question(request: pb.BindGroupRequest, *, identity: str, deadline: float | None) -> BindGroupRequest:
    """Decode a BindGroup from the caller `identity`."""
    check = Violations()
    question = BindGroupRequest(
        what=_what(request, check),
        owner=parts.owner_of(identity, request.owner_token, check),
        attempt_id=fields.bounded(request.attempt_id, "attempt_id", check),
        read=ReadOptions(deadline=deadline),
    )
    return check.result_or_raise(question)


def release_group_question(
    request: pb.ReleaseGroupRequest, *, identity: str, deadline: float | None
) -> ReleaseGroupRequest:
    """Decode a ReleaseGroup from the caller `identity`."""
    check = Violations()
    question = ReleaseGroupRequest(
        what=_what(request, check),
        owner=parts.owner_of(identity, request.owner_token, check),
        read=ReadOptions(deadline=deadline),
        only_own=request.only_own,
    )
    return check.result_or_raise(question)


def _what(request: _Request, check: Violations) -> GroupRef | ExistingItem:
    """Decode the group that a request names, either directly or through one of its members.

    A call that reserves, binds or releases must give the UID. After a violation, the result is an empty placeholder.
    """
    writes = not isinstance(request, pb.PlanGroupRequest)
    match request.WhichOneof("what"):
        case "pod_group":
            return parts.group_ref("PodGroup", request.pod_group, "pod_group", check, uid_required=writes)
        case "composite_pod_group":
            return parts.group_ref(
                "CompositePodGroup", request.composite_pod_group, "composite_pod_group", check, uid_required=writes
            )
        case "member" if request.member.WhichOneof("item") == "manifest":
            check.add("member.manifest", "must be a run or a pod; PlanGroup takes manifests in inline_group")
        case "member":
            item = parts.item_ref(request.member, "member", check, uid_required=writes)
            if isinstance(item, ExistingItem):
                return item
        case _:
            check.add("what", "must be a pod_group, a composite_pod_group or a member")
    # Only a case that has recorded a violation gets here.
    return GroupRef(kind="", namespace="", name="")
