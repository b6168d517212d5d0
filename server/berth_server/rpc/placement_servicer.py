"""Implements berth.v1.PlacementService: decodes each request, calls the service and encodes the result."""

from collections.abc import Awaitable

import grpc.aio

from berth.v1 import placement_service_pb2 as pb
from berth.v1.placement_service_pb2_grpc import PlacementServiceServicer
from berth_server.api.ports import Service
from berth_server.rpc.callers import caller_of
from berth_server.rpc.codec import decode, encode
from berth_server.rpc.deadlines import CallDeadlines


class PlacementServicer(PlacementServiceServicer):
    """Serves placement RPCs from a `Service`. `CallGuard` converts the service's exceptions to statuses."""

    def __init__(self, service: Service, deadlines: CallDeadlines) -> None:
        self._service = service
        self._deadlines = deadlines

    async def Filter(  # noqa: N802 - named in the proto
        self,
        request: pb.FilterRequest,
        context: grpc.aio.ServicerContext[pb.FilterRequest, Awaitable[pb.FilterResponse]],
    ) -> pb.FilterResponse:
        """Run the filters on every candidate."""
        question = decode.filter_question(request, deadline=self._deadlines.until(context))
        return encode.filter_response(await self._service.filter(question))

    async def Score(  # noqa: N802 - named in the proto
        self,
        request: pb.ScoreRequest,
        context: grpc.aio.ServicerContext[pb.ScoreRequest, Awaitable[pb.ScoreResponse]],
    ) -> pb.ScoreResponse:
        """Rank the feasible candidates."""
        question = decode.score_question(request, deadline=self._deadlines.until(context))
        return encode.score_response(await self._service.score(question))

    async def Plan(  # noqa: N802 - named in the proto
        self,
        request: pb.PlanRequest,
        context: grpc.aio.ServicerContext[pb.PlanRequest, Awaitable[pb.PlanResponse]],
    ) -> pb.PlanResponse:
        """Choose a candidate, and reserve it unless this is a dry run."""
        question = decode.plan_question(request, identity=caller_of(context), deadline=self._deadlines.until(context))
        return encode.plan_response(await self._service.plan(question))

    async def PlanBatch(  # noqa: N802 - named in the proto
        self,
        request: pb.PlanBatchRequest,
        context: grpc.aio.ServicerContext[pb.PlanBatchRequest, Awaitable[pb.PlanBatchResponse]],
    ) -> pb.PlanBatchResponse:
        """Plan several items in order. A failed plan does not stop the others."""
        batch = decode.plan_batch(request, identity=caller_of(context), deadline=self._deadlines.until(context))
        results = await self._service.plan_batch(batch, independent=request.independent)
        return encode.plan_batch_response(results)

    async def Reserve(  # noqa: N802 - named in the proto
        self,
        request: pb.ReserveRequest,
        context: grpc.aio.ServicerContext[pb.ReserveRequest, Awaitable[pb.ReserveResponse]],
    ) -> pb.ReserveResponse:
        """Reserve capacity on the given candidate."""
        question = decode.reserve_question(
            request, identity=caller_of(context), deadline=self._deadlines.until(context)
        )
        return encode.reserve_response(await self._service.reserve(question))

    async def Release(  # noqa: N802 - named in the proto
        self,
        request: pb.ReleaseRequest,
        context: grpc.aio.ServicerContext[pb.ReleaseRequest, Awaitable[pb.ReleaseResponse]],
    ) -> pb.ReleaseResponse:
        """Release a reservation."""
        question = decode.release_question(request, identity=caller_of(context))
        return pb.ReleaseResponse(released=await self._service.release(question))

    async def Bind(  # noqa: N802 - named in the proto
        self,
        request: pb.BindRequest,
        context: grpc.aio.ServicerContext[pb.BindRequest, Awaitable[pb.BindResponse]],
    ) -> pb.BindResponse:
        """Bind an item, and respond once the outcome of the write is known."""
        question = decode.bind_question(request, identity=caller_of(context), deadline=self._deadlines.until(context))
        return encode.bind_response(await self._service.bind(question))
