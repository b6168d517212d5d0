"""Implements berth.v1.GroupService: decodes each request, calls the service and encodes the result."""

from collections.abc import Awaitable

import grpc.aio

from berth.v1 import group_service_pb2 as pb
from berth.v1.group_service_pb2_grpc import GroupServiceServicer
from berth_server.api.ports import Service
from berth_server.rpc.callers import caller_of
from berth_server.rpc.codec import decode_groups, encode_groups
from berth_server.rpc.deadlines import CallDeadlines


class GroupServicer(GroupServiceServicer):
    """Serves group RPCs from a `Service`. `CallGuard` converts the service's exceptions to statuses."""

    def __init__(self, service: Service, deadlines: CallDeadlines) -> None:
        self._service = service
        self._deadlines = deadlines

    async def PlanGroup(  # noqa: N802 - named in the proto
        self,
        request: pb.PlanGroupRequest,
        context: grpc.aio.ServicerContext[pb.PlanGroupRequest, Awaitable[pb.PlanGroupResponse]],
    ) -> pb.PlanGroupResponse:
        """Plan a whole tree of groups without reserving anything."""
        question = decode_groups.plan_group_question(request, deadline=self._deadlines.until(context))
        return encode_groups.plan_group_response(await self._service.plan_group(question))

    async def ReserveGroup(  # noqa: N802 - named in the proto
        self,
        request: pb.ReserveGroupRequest,
        context: grpc.aio.ServicerContext[pb.ReserveGroupRequest, Awaitable[pb.ReserveGroupResponse]],
    ) -> pb.ReserveGroupResponse:
        """Reserve capacity for a whole tree of groups, all or nothing."""
        question = decode_groups.reserve_group_question(
            request, identity=caller_of(context), deadline=self._deadlines.until(context)
        )
        return encode_groups.reserve_group_response(await self._service.reserve_group(question))

    async def BindGroup(  # noqa: N802 - named in the proto
        self,
        request: pb.BindGroupRequest,
        context: grpc.aio.ServicerContext[pb.BindGroupRequest, Awaitable[pb.BindGroupResponse]],
    ) -> pb.BindGroupResponse:
        """Bind the reserved members of a tree."""
        question = decode_groups.bind_group_question(
            request, identity=caller_of(context), deadline=self._deadlines.until(context)
        )
        return encode_groups.bind_group_response(await self._service.bind_group(question))

    async def ReleaseGroup(  # noqa: N802 - named in the proto
        self,
        request: pb.ReleaseGroupRequest,
        context: grpc.aio.ServicerContext[pb.ReleaseGroupRequest, Awaitable[pb.ReleaseGroupResponse]],
    ) -> pb.ReleaseGroupResponse:
        """Release the reservations of a tree."""
        question = decode_groups.release_group_question(
            request, identity=caller_of(context), deadline=self._deadlines.until(context)
        )
        return pb.ReleaseGroupResponse(released=await self._service.release_group(question))
