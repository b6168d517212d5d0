"""Implements berth.v1.GroupService: decodes each request, calls the service and encodes the result."""

from typing_extensions import override

from berth.v1 import group_service_pb2 as pb
from berth.v1.group_service_pb2_grpc import GroupServiceServicer
from berth_server.api.ports import Service
from berth_server.objects.steps import ShortSteps
from berth_server.rpc.callers import Context, caller_of
from berth_server.rpc.codec import decode_groups
from berth_server.rpc.codec.responses import encoded
from berth_server.rpc.deadlines import CallDeadlines


class GroupServicer(GroupServiceServicer):
    """Serves group RPCs from a `Service`. `CallMiddleware` converts the service's exceptions to statuses."""

    def __init__(self, service: Service, deadlines: CallDeadlines) -> None:
        self._service = service
        self._deadlines = deadlines

    @override
    async def PlanGroup(self, request: pb.PlanGroupRequest, context: Context) -> pb.PlanGroupResponse:
        # A group can be large, so decoding and encoding call `pause` to let other tasks run.
        pause = ShortSteps(self._deadlines.clock)
        decoded = await decode_groups.plan_group_request(request, pause, deadline=self._deadlines.until(context))
        return await encoded.in_steps(pb.PlanGroupResponse, await self._service.plan_group(decoded), pause)

    @override
    async def ReserveGroup(self, request: pb.ReserveGroupRequest, context: Context) -> pb.ReserveGroupResponse:
        decoded = decode_groups.reserve_group_request(
            request, identity=caller_of(context), deadline=self._deadlines.until(context)
        )
        return encoded(pb.ReserveGroupResponse, await self._service.reserve_group(decoded))

    @override
    async def BindGroup(self, request: pb.BindGroupRequest, context: Context) -> pb.BindGroupResponse:
        decoded = decode_groups.bind_group_request(
            request, identity=caller_of(context), deadline=self._deadlines.until(context)
        )
        return encoded(pb.BindGroupResponse, await self._service.bind_group(decoded))

    @override
    async def ReleaseGroup(self, request: pb.ReleaseGroupRequest, context: Context) -> pb.ReleaseGroupResponse:
        decoded = decode_groups.release_group_request(
            request, identity=caller_of(context), deadline=self._deadlines.until(context)
        )
        return pb.ReleaseGroupResponse(released=await self._service.release_group(decoded))
