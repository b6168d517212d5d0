"""Implements berth.v1.PlacementService: decodes each request, calls the service and encodes the result."""

from typing_extensions import override

from berth.v1 import placement_service_pb2 as pb
from berth.v1.placement_service_pb2_grpc import PlacementServiceServicer
from berth_server.api.ports import Service
from berth_server.objects.steps import ShortSteps
from berth_server.rpc.callers import Context, caller_of
from berth_server.rpc.codec import decode, encode
from berth_server.rpc.codec.responses import encoded
from berth_server.rpc.deadlines import CallDeadlines, time_remaining
from berth_server.rpc.read_throttle import ReadThrottle


class PlacementServicer(PlacementServiceServicer):
    """Serves placement RPCs from a `Service`. `CallMiddleware` converts the service's exceptions to statuses."""

    def __init__(self, service: Service, deadlines: CallDeadlines, read_throttle: ReadThrottle) -> None:
        """`read_throttle` is for Plans that are dry runs. The middleware cannot tell them from Plans that reserve."""
        self._service = service
        self._deadlines = deadlines
        self._read_throttle = read_throttle

    @override
    async def Filter(self, request: pb.FilterRequest, context: Context) -> pb.FilterResponse:
        decoded = decode.filter_request(request, deadline=self._deadlines.until(context))
        return encode.filter_response(await self._service.filter(decoded))

    @override
    async def Score(self, request: pb.ScoreRequest, context: Context) -> pb.ScoreResponse:
        decoded = decode.score_request(request, deadline=self._deadlines.until(context))
        return encode.score_response(await self._service.score(decoded))

    @override
    async def Plan(self, request: pb.PlanRequest, context: Context) -> pb.PlanResponse:
        if _is_read(request):
            await self._read_throttle.wait()
        decoded = decode.plan_request(request, identity=caller_of(context), deadline=self._deadlines.until(context))
        return encode.plan_response(await self._service.plan(decoded))

    @override
    async def PlanBatch(self, request: pb.PlanBatchRequest, context: Context) -> pb.PlanBatchResponse:
        # Look no further than the limit of a batch: the decoder refuses a longer one.
        plans = request.plans[: decode.MAX_BATCH]
        if any(_is_read(plan) for plan in plans):
            await self._read_throttle.wait()

        pause = ShortSteps(self._deadlines.clock)  # lets other tasks run while a large batch is decoded and encoded
        batch = await decode.plan_batch(
            request, pause, identity=caller_of(context), deadline=self._deadlines.until(context)
        )
        results = await self._service.plan_batch(batch, independent=request.independent)
        return await encoded.in_steps(pb.PlanBatchResponse, results, pause)

    @override
    async def Reserve(self, request: pb.ReserveRequest, context: Context) -> pb.ReserveResponse:
        decoded = decode.reserve_request(request, identity=caller_of(context), deadline=self._deadlines.until(context))
        return encode.reserve_response(await self._service.reserve(decoded))

    @override
    async def RenewReservation(
        self, request: pb.RenewReservationRequest, context: Context
    ) -> pb.RenewReservationResponse:
        decoded = decode.renew_request(request, identity=caller_of(context))
        response = pb.RenewReservationResponse()
        encode.put_reservation(response.reservation, await self._service.renew(decoded))
        return response

    @override
    async def GetReservation(self, request: pb.GetReservationRequest, context: Context) -> pb.GetReservationResponse:
        # This is decoded as a renewal for 0 seconds, which only reads the reservation.
        decoded = decode.renew_request(request, identity=caller_of(context))
        response = pb.GetReservationResponse()
        encode.put_reservation(response.reservation, await self._service.renew(decoded))
        return response

    @override
    async def RenewReservations(
        self, request: pb.RenewReservationsRequest, context: Context
    ) -> pb.RenewReservationsResponse:
        decoded = decode.renew_batch(request, identity=caller_of(context))
        return encoded(pb.RenewReservationsResponse, await self._service.renew_batch(decoded))

    @override
    async def WaitForReservation(
        self, request: pb.WaitForReservationRequest, context: Context
    ) -> pb.WaitForReservationResponse:
        # The request says how long it may take, so the server's default deadline does not apply.
        deadline = None if time_remaining(context) is None else self._deadlines.until(context)
        decoded = decode.wait_request(request, identity=caller_of(context), deadline=deadline)
        return encoded(pb.WaitForReservationResponse, await self._service.wait_for_reservation(decoded))

    @override
    async def TransferReservation(
        self, request: pb.TransferReservationRequest, context: Context
    ) -> pb.TransferReservationResponse:
        decoded = decode.transfer_request(request, identity=caller_of(context), deadline=self._deadlines.until(context))
        return encoded(pb.TransferReservationResponse, await self._service.transfer(decoded))

    @override
    async def Release(self, request: pb.ReleaseRequest, context: Context) -> pb.ReleaseResponse:
        decoded = decode.release_request(request, identity=caller_of(context))
        return pb.ReleaseResponse(released=await self._service.release(decoded))

    @override
    async def Bind(self, request: pb.BindRequest, context: Context) -> pb.BindResponse:
        decoded = decode.bind_request(request, identity=caller_of(context), deadline=self._deadlines.until(context))
        return encode.bind_response(await self._service.bind(decoded))


def _is_read(request: pb.PlanRequest) -> bool:
    """Whether a Plan is throttled as a read: it is a dry run, or its item is a manifest, which cannot be reserved."""
    return request.dry_run or request.item.HasField("manifest")
