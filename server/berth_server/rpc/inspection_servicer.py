"""Implements berth.v1.InspectionService: decodes each request, calls `Inspection` and encodes the result."""

from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Final

from typing_extensions import override

from berth.v1 import history_pb2 as history_pb
from berth.v1 import inspection_service_pb2 as pb
from berth.v1.inspection_service_pb2_grpc import InspectionServiceServicer
from berth.v1.preemption_pb2 import PreviewPreemptionRequest, PreviewPreemptionResponse
from berth.v1.simulation_pb2 import SimulateRequest, SimulateResponse
from berth_server.api.errors import PlacementError
from berth_server.api.ports import Inspection
from berth_server.auth.audit import audited_caller
from berth_server.inspection.watch import watch
from berth_server.objects.steps import ShortSteps
from berth_server.observability.logging import Log
from berth_server.rpc.admission import CallLimiter
from berth_server.rpc.callers import Context
from berth_server.rpc.codec import decode_inspection, history, simulation
from berth_server.rpc.codec.manifest import POD, RUN
from berth_server.rpc.codec.responses import encoded
from berth_server.rpc.deadlines import CallDeadlines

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
    async def Explain(self, request: pb.ExplainRequest, context: Context) -> pb.ExplainResponse:
        pause = ShortSteps(self._deadlines.clock)  # lets other tasks run while a large result is encoded
        decoded = decode_inspection.explain_request(request, deadline=self._deadlines.until(context))
        return await encoded.in_steps(pb.ExplainResponse, await self._inspection.explain(decoded), pause)

    @override
    async def ExplainPending(self, request: pb.ExplainPendingRequest, context: Context) -> pb.ExplainPendingResponse:
        decoded = decode_inspection.explain_pending_request(request, deadline=self._deadlines.until(context))
        return encoded(pb.ExplainPendingResponse, await self._inspection.explain_pending(decoded))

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
    async def ListRuns(self, request: pb.ListRunsRequest, context: Context) -> pb.ListRunsResponse:
        query = decode_inspection.list_query(request, default_kind=RUN)
        return encoded(pb.ListRunsResponse, await self._inspection.list_items(query))

    @override
    async def ListPods(self, request: pb.ListPodsRequest, context: Context) -> pb.ListPodsResponse:
        query = decode_inspection.list_query(request, default_kind=POD)
        return encoded(pb.ListPodsResponse, await self._inspection.list_items(query))

    @override
    async def ListGroups(self, request: pb.ListGroupsRequest, context: Context) -> pb.ListGroupsResponse:
        query = decode_inspection.list_query(request)
        return encoded(pb.ListGroupsResponse, await self._inspection.list_groups(query))

    @override
    async def ListCandidates(self, request: pb.ListCandidatesRequest, context: Context) -> pb.ListCandidatesResponse:
        query = decode_inspection.list_query(request, default_kind=RUN)
        return encoded(pb.ListCandidatesResponse, await self._inspection.list_candidates(query))

    @override
    async def ListReservations(
        self, request: pb.ListReservationsRequest, context: Context
    ) -> pb.ListReservationsResponse:
        query = decode_inspection.list_query(request)
        return encoded(pb.ListReservationsResponse, await self._inspection.list_reservations(query))

    @override
    async def ListPending(self, request: pb.ListPendingRequest, context: Context) -> pb.ListPendingResponse:
        query = decode_inspection.list_query(request)
        return encoded(pb.ListPendingResponse, await self._inspection.list_pending(query))

    @override
    async def GetServerInfo(self, request: pb.GetServerInfoRequest, context: Context) -> pb.GetServerInfoResponse:
        return encoded(pb.GetServerInfoResponse, await self._inspection.server_info())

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
