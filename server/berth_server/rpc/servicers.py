"""Implements the RPCs of berth.v1, with one servicer for each gRPC service.

Each method decodes its request, calls the `Service` or the `Inspection`, and encodes the result.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Final

from typing_extensions import override

from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import history_pb2 as history_pb
from berth.v1 import inspection_service_pb2 as inspection_pb
from berth.v1 import placement_service_pb2 as pb
from berth.v1 import queue_service_pb2 as queue_pb
from berth.v1.group_service_pb2_grpc import GroupServiceServicer
from berth.v1.inspection_service_pb2_grpc import InspectionServiceServicer
from berth.v1.placement_service_pb2_grpc import PlacementServiceServicer
from berth.v1.preemption_pb2 import PreviewPreemptionRequest, PreviewPreemptionResponse
from berth.v1.queue_service_pb2_grpc import QueueServiceServicer
from berth.v1.simulation_pb2 import SimulateRequest, SimulateResponse
from berth_server.api.errors import PlacementError
from berth_server.api.ports import Inspection, Service
from berth_server.auth.audit import audited_caller
from berth_server.auth.callers import known_caller
from berth_server.inspection.watch import watch
from berth_server.objects.steps import ShortSteps
from berth_server.observability.logging import Log
from berth_server.rpc.admission import CallLimiter
from berth_server.rpc.callers import Context, caller_of, origin_of
from berth_server.rpc.codec import decode, decode_groups, decode_inspection, encode, history, queue, simulation
from berth_server.rpc.codec.manifest import POD, RUN
from berth_server.rpc.codec.responses import encoded
from berth_server.rpc.deadlines import CallDeadlines, time_remaining
from berth_server.rpc.stream.driver_stream import DriverStream
from berth_server.rpc.stream.rules import StreamRules


class PlacementServicer(PlacementServiceServicer):
    """Serves placement RPCs from a `Service`. `CallMiddleware` converts the service's exceptions to statuses."""

    def __init__(self, service: Service, deadlines: CallDeadlines) -> None:
        self._service = service
        self._deadlines = deadlines

    @override
    async def Filter(self, request: pb.FilterRequest, context: Context) -> pb.FilterResponse:
        identity = caller_of(context) if request.attempt_id else ""  # a read need not pay for the lookup
        decoded = decode.filter_request(request, identity=identity, deadline=self._deadlines.until(context))
        return encode.filter_response(await self._service.filter(decoded), brief=request.brief)

    @override
    async def Score(self, request: pb.ScoreRequest, context: Context) -> pb.ScoreResponse:
        decoded = decode.score_request(request, deadline=self._deadlines.until(context))
        return encode.score_response(await self._service.score(decoded), brief=request.brief)

    @override
    async def Plan(self, request: pb.PlanRequest, context: Context) -> pb.PlanResponse:
        decoded = decode.plan_request(request, identity=caller_of(context), deadline=self._deadlines.until(context))
        return encode.plan_response(await self._service.plan(decoded))

    @override
    async def PlanBatch(self, request: pb.PlanBatchRequest, context: Context) -> pb.PlanBatchResponse:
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


class GroupServicer(GroupServiceServicer):
    """Serves group RPCs from a `Service`. `CallMiddleware` converts the service's exceptions to statuses."""

    def __init__(self, service: Service, deadlines: CallDeadlines) -> None:
        self._service = service
        self._deadlines = deadlines

    @override
    async def PlanGroup(self, request: group_pb.PlanGroupRequest, context: Context) -> group_pb.PlanGroupResponse:
        # A group can be large, so decoding and encoding call `pause` to let other tasks run.
        pause = ShortSteps(self._deadlines.clock)
        decoded = await decode_groups.plan_group_request(request, pause, deadline=self._deadlines.until(context))
        return await encoded.in_steps(group_pb.PlanGroupResponse, await self._service.plan_group(decoded), pause)

    @override
    async def ReserveGroup(
        self, request: group_pb.ReserveGroupRequest, context: Context
    ) -> group_pb.ReserveGroupResponse:
        decoded = decode_groups.reserve_group_request(
            request, identity=caller_of(context), deadline=self._deadlines.until(context)
        )
        return encoded(group_pb.ReserveGroupResponse, await self._service.reserve_group(decoded))

    @override
    async def BindGroup(self, request: group_pb.BindGroupRequest, context: Context) -> group_pb.BindGroupResponse:
        decoded = decode_groups.bind_group_request(
            request, identity=caller_of(context), deadline=self._deadlines.until(context)
        )
        return encoded(group_pb.BindGroupResponse, await self._service.bind_group(decoded))

    @override
    async def ReleaseGroup(
        self, request: group_pb.ReleaseGroupRequest, context: Context
    ) -> group_pb.ReleaseGroupResponse:
        decoded = decode_groups.release_group_request(
            request, identity=caller_of(context), deadline=self._deadlines.until(context)
        )
        return group_pb.ReleaseGroupResponse(released=await self._service.release_group(decoded))


class QueueServicer(QueueServiceServicer):
    """Serves queue RPCs from a `Service` and an `Inspection`. `CallMiddleware` maps their exceptions to statuses."""

    def __init__(self, service: Service, inspection: Inspection, deadlines: CallDeadlines, rules: StreamRules) -> None:
        self._service = service
        self._rules = rules
        self._inspection = inspection
        self._deadlines = deadlines

    @override
    async def Pop(self, request: queue_pb.PopRequest, context: Context) -> queue_pb.PopResponse:
        clock = self._deadlines.clock
        arguments = queue.pop_arguments(request)
        wait = arguments.wait_within(self._deadlines.until(context) - clock.monotonic())
        driver = origin_of(context).connection
        popped = await self._service.pop(max_items=arguments.max_items, wait=wait, lease=arguments.lease, driver=driver)
        return queue.pop_response(popped, clock)

    @override
    async def Done(self, request: queue_pb.DoneRequest, context: Context) -> queue_pb.DoneResponse:
        await self._service.done(queue.attempt_of(request))
        return queue_pb.DoneResponse()

    @override
    async def WatchQueueStats(
        self, request: queue_pb.WatchQueueStatsRequest, context: Context
    ) -> AsyncIterator[queue_pb.WatchQueueStatsResponse]:
        interval = queue.stats_interval(request)
        last_sent = None
        while True:
            stats = await self._inspection.queue_stats()
            if stats != last_sent:
                last_sent = stats
                yield encoded(queue_pb.WatchQueueStatsResponse, stats)
            await asyncio.sleep(interval)

    @override
    def Drive(
        self, request_iterator: AsyncIterator[queue_pb.DriveRequest], context: Context
    ) -> AsyncGenerator[queue_pb.DriveResponse, None]:
        is_rate_limited = bool(known_caller())  # not if the caller is trusted, or authentication is off
        session = DriverStream(
            self._service, self._rules, caller_of(context), origin_of(context), is_rate_limited=is_rate_limited
        )
        return session.serve(request_iterator)


MAX_WATCHES: Final = 256
MAX_DUMPS: Final = 2
"""Each dump in progress keeps an old state in memory."""


class InspectionServicer(InspectionServiceServicer):
    """Serves inspection RPCs from an `Inspection`. `CallMiddleware` converts its exceptions to statuses."""

    def __init__(self, inspection: Inspection, deadlines: CallDeadlines, audit: Log) -> None:
        self._inspection = inspection
        self._deadlines = deadlines
        self._audit = audit
        self._watches = CallLimiter(MAX_WATCHES, "watches")
        self._dumps = CallLimiter(MAX_DUMPS, "dumps")

    @override
    async def Explain(self, request: inspection_pb.ExplainRequest, context: Context) -> inspection_pb.ExplainResponse:
        pause = ShortSteps(self._deadlines.clock)  # lets other tasks run while a large result is encoded
        decoded = decode_inspection.explain_request(request, deadline=self._deadlines.until(context))
        return await encoded.in_steps(inspection_pb.ExplainResponse, await self._inspection.explain(decoded), pause)

    @override
    async def ExplainPending(
        self, request: inspection_pb.ExplainPendingRequest, context: Context
    ) -> inspection_pb.ExplainPendingResponse:
        decoded = decode_inspection.explain_pending_request(request, deadline=self._deadlines.until(context))
        return encoded(inspection_pb.ExplainPendingResponse, await self._inspection.explain_pending(decoded))

    @override
    async def Simulate(self, request: SimulateRequest, context: Context) -> SimulateResponse:
        pause = ShortSteps(self._deadlines.clock)
        decoded = await simulation.simulate_request(request, pause, deadline=self._deadlines.until(context))
        return await encoded.in_steps(SimulateResponse, await self._inspection.simulate(decoded), pause)

    @override
    async def PreviewPreemption(self, request: PreviewPreemptionRequest, context: Context) -> PreviewPreemptionResponse:
        pause = ShortSteps(self._deadlines.clock)
        decoded = await decode_inspection.preview_request(request, pause, deadline=self._deadlines.until(context))
        preview = await self._inspection.preview_preemption(decoded)
        return await encoded.in_steps(PreviewPreemptionResponse, preview, pause)

    @override
    async def ListRuns(
        self, request: inspection_pb.ListRunsRequest, context: Context
    ) -> inspection_pb.ListRunsResponse:
        query = decode_inspection.list_query(request, default_kind=RUN)
        return encoded(inspection_pb.ListRunsResponse, await self._inspection.list_items(query))

    @override
    async def ListPods(
        self, request: inspection_pb.ListPodsRequest, context: Context
    ) -> inspection_pb.ListPodsResponse:
        query = decode_inspection.list_query(request, default_kind=POD)
        return encoded(inspection_pb.ListPodsResponse, await self._inspection.list_items(query))

    @override
    async def ListGroups(
        self, request: inspection_pb.ListGroupsRequest, context: Context
    ) -> inspection_pb.ListGroupsResponse:
        query = decode_inspection.list_query(request)
        return encoded(inspection_pb.ListGroupsResponse, await self._inspection.list_groups(query))

    @override
    async def ListCandidates(
        self, request: inspection_pb.ListCandidatesRequest, context: Context
    ) -> inspection_pb.ListCandidatesResponse:
        query = decode_inspection.list_query(request, default_kind=RUN)
        return encoded(inspection_pb.ListCandidatesResponse, await self._inspection.list_candidates(query))

    @override
    async def ListRuntimes(
        self, request: inspection_pb.ListRuntimesRequest, context: Context
    ) -> inspection_pb.ListRuntimesResponse:
        query = decode_inspection.list_query(request, default_kind=RUN)
        return encoded(inspection_pb.ListRuntimesResponse, await self._inspection.list_runtimes(query))

    @override
    async def ListReservations(
        self, request: inspection_pb.ListReservationsRequest, context: Context
    ) -> inspection_pb.ListReservationsResponse:
        query = decode_inspection.list_query(request)
        return encoded(inspection_pb.ListReservationsResponse, await self._inspection.list_reservations(query))

    @override
    async def ListPending(
        self, request: inspection_pb.ListPendingRequest, context: Context
    ) -> inspection_pb.ListPendingResponse:
        query = decode_inspection.list_query(request)
        return encoded(inspection_pb.ListPendingResponse, await self._inspection.list_pending(query))

    @override
    async def GetServerInfo(
        self, request: inspection_pb.GetServerInfoRequest, context: Context
    ) -> inspection_pb.GetServerInfoResponse:
        return encoded(inspection_pb.GetServerInfoResponse, await self._inspection.server_info())

    @override
    async def WatchDecisions(
        self, request: history_pb.WatchDecisionsRequest, context: Context
    ) -> AsyncIterator[history_pb.WatchDecisionsResponse]:
        decoded = history.decisions_request(request)
        with self._watches:
            async with aclosing(watch(self._inspection, decoded, self._deadlines.clock)) as answers:
                async for answer in answers:
                    for response in history.decisions_responses(answer):
                        yield response
                    if request.once:
                        return

    @override
    async def Dump(self, request: history_pb.DumpRequest, context: Context) -> AsyncIterator[history_pb.DumpResponse]:
        # This is the only read that is audited.
        audit_fields = {"verb": "dump", "caller": audited_caller(), "redacted": not request.unredacted}
        try:
            with self._dumps:
                async with aclosing(await self._inspection.dump(redact=not request.unredacted)) as chunks:
                    self._audit.info("call", outcome="Dumped", **audit_fields)
                    async for chunk in chunks:
                        yield history_pb.DumpResponse(chunk=chunk)
        except PlacementError as error:
            self._audit.info("call", outcome=error.reason.value, **audit_fields)
            raise
