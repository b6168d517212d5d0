"""Requests of GroupService to questions. Raises PlacementError INVALID_FIELD with all violations."""

from berth.v1 import group_service_pb2 as pb
from berth_server.placement.questions import ExistingItem, GroupRef, PlanGroupQuestion
from berth_server.rpc.codec import parts
from berth_server.rpc.codec.inline_group import inline_group
from berth_server.rpc.codec.violations import Violations


def plan_group_question(request: pb.PlanGroupRequest, *, deadline: float | None) -> PlanGroupQuestion:
    """Decode a PlanGroup."""
    check = Violations()
    inline = request.HasField("inline_group")
    what = inline_group(request.inline_group, "inline_group", check) if inline else _what(request, check)
    question = PlanGroupQuestion(what, parts.read_options(request.read, deadline, check))
    return check.passed(question)


def _what(request: pb.PlanGroupRequest, check: Violations) -> GroupRef | ExistingItem:
    match request.WhichOneof("what"):
        case "pod_group":
            return parts.group_ref("PodGroup", request.pod_group, "pod_group", check)
        case "composite_pod_group":
            return parts.group_ref("CompositePodGroup", request.composite_pod_group, "composite_pod_group", check)
        case "member" if request.member.WhichOneof("item") == "manifest":
            check.add("member.manifest", "must be a run or a pod; PlanGroup takes manifests in inline_group")
        case "member":
            item = parts.item_ref(request.member, "member", check)
            if isinstance(item, ExistingItem):
                return item
        case _:
            check.add("what", "must be a pod_group, a composite_pod_group or a member")
    return GroupRef("", "", "")
