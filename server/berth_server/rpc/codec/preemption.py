"""Decodes the request of PreviewPreemption, which asks what would be evicted to place an item or a group."""

from berth.v1 import preemption_pb2 as pb
from berth_server.api.preemption import PreviewRequest
from berth_server.api.requests import GroupRef, InlineGroup, ItemRef
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.steps import ShortSteps
from berth_server.rpc.codec import parts
from berth_server.rpc.codec.inline_group import inline_group
from berth_server.rpc.codec.violations import Violations


async def preview_request(
    request: pb.PreviewPreemptionRequest, pause: ShortSteps, *, deadline: float | None
) -> PreviewRequest:
    """Decode a PreviewPreemption. Raises PlacementError INVALID_FIELD with all violations."""
    check = Violations()
    what = await _preemptor(request, check, pause)
    return check.result_or_raise(PreviewRequest(what, parts.read_options(request.read, deadline, check)))


async def _preemptor(
    request: pb.PreviewPreemptionRequest, check: Violations, pause: ShortSteps
) -> ItemRef | GroupRef | InlineGroup:
    """Decode what is to be placed. `pause` lets other tasks run while the manifests of an inline group are decoded."""
    match request.WhichOneof("what"):
        case "pod_group":
            return parts.group_ref(POD_GROUP, request.pod_group, "pod_group", check)
        case "composite_pod_group":
            return parts.group_ref(COMPOSITE_POD_GROUP, request.composite_pod_group, "composite_pod_group", check)
        case "inline_group":
            return await inline_group(request.inline_group, "inline_group", check, pause)
        case _:
            return parts.item_ref(request.item, "item", check)
