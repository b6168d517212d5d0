"""Implements berth.v1.InspectionService: decodes each request, calls `Inspection` and encodes the result."""

from collections.abc import AsyncIterator, Awaitable
from contextlib import aclosing
from typing import Any, Final

import grpc.aio

from berth.v1 import history_pb2 as history_pb
from berth.v1 import inspection_service_pb2 as pb
from berth.v1.inspection_service_pb2_grpc import InspectionServiceServicer
from berth.v1.preemption_pb2 import PreviewPreemptionRequest, PreviewPreemptionResponse
from berth.v1.simulation_pb2 import SimulateRequest, SimulateResponse
from berth_server.api.errors import PlacementError
from berth_server.api.ports import Inspection
from berth_server.auth.audit import audited_caller
from berth_server.inspection.watch import watch
from berth_server.observability.logging import Log
from berth_server.rpc.admission import CallLimiter
from berth_server.rpc.codec import (
    decode_inspection,
    encode_advice,
    encode_groups,
    encode_inspection,
    history,
    preemption,
    simulation,
)
from berth_server.rpc.deadlines import CallDeadlines

MAX_WATCHES: Final = 256
MAX_DUMPS: Final = 2
"""Each dump in progress keeps an old state in memory."""


class InspectionServicer(InspectionServiceServicer):
    """Serves inspection RPCs from an `Inspection`. `CallGuard` converts its exceptions to statuses."""

    def __init__(self, inspection: Inspection, deadlines: CallDeadlines, audit: Log) -> None:
        self._inspection = inspection
        self._deadlines = deadlines
        self._audit = audit
        self._watches = CallLimiter(MAX_WATCHES, "watches")
        self._dumps = CallLimiter(MAX_DUMPS, "dumps")

    async def Explain(  # noqa: N802 - named in the proto
        self,
        request: pb.ExplainRequest,
        context: grpc.aio.ServicerContext[pb.ExplainRequest, Awaitable[pb.ExplainResponse]],
    ) -> pb.ExplainResponse:
        """Explain an item's scheduling state."""
        question = decode_inspection.explain_question(request, deadline=self._deadlines.until(context))
        return encode_advice.explain_response(await self._inspection.explain(question))

    async def ExplainPending(  # noqa: N802 - named in the proto
        self,
        request: pb.ExplainPendingRequest,
        context: grpc.aio.ServicerContext[pb.ExplainPendingRequest, Awaitable[pb.ExplainPendingResponse]],
    ) -> pb.ExplainPendingResponse:
        """Group the pending items by cause."""
        question = decode_inspection.explain_pending_request(request, deadline=self._deadlines.until(context))
        return encode_advice.explain_pending_response(await self._inspection.explain_pending(question))

    async def Simulate(  # noqa: N802 - named in the proto
        self,
        request: SimulateRequest,
        context: grpc.aio.ServicerContext[SimulateRequest, Awaitable[SimulateResponse]],
    ) -> SimulateResponse:
        """Simulate placements on a copy of the cluster."""
        question = simulation.simulate_question(request, deadline=self._deadlines.until(context))
        return simulation.simulate_response(await self._inspection.simulate(question))

    async def PreviewPreemption(  # noqa: N802 - named in the proto
        self,
        request: PreviewPreemptionRequest,
        context: grpc.aio.ServicerContext[PreviewPreemptionRequest, Awaitable[PreviewPreemptionResponse]],
    ) -> PreviewPreemptionResponse:
        """Show who would be evicted for an item or a group."""
        question = preemption.preview_request(request, deadline=self._deadlines.until(context))
        return preemption.preview_response(await self._inspection.preview_preemption(question))

    async def ListRuns(  # noqa: N802 - named in the proto
        self,
        request: pb.ListRunsRequest,
        context: grpc.aio.ServicerContext[pb.ListRunsRequest, Awaitable[pb.ListRunsResponse]],  # noqa: ARG002
    ) -> pb.ListRunsResponse:
        """List the known Runs."""
        page = decode_inspection.runs_page(request)
        return encode_inspection.runs_response(await self._inspection.list_items(**page._asdict()))

    async def ListPods(  # noqa: N802 - named in the proto
        self,
        request: pb.ListPodsRequest,
        context: grpc.aio.ServicerContext[pb.ListPodsRequest, Awaitable[pb.ListPodsResponse]],  # noqa: ARG002
    ) -> pb.ListPodsResponse:
        """List the known Pods."""
        page = decode_inspection.pods_page(request)
        return encode_inspection.pods_response(await self._inspection.list_items(**page._asdict()))

    async def ListGroups(  # noqa: N802 - named in the proto
        self,
        request: pb.ListGroupsRequest,
        context: grpc.aio.ServicerContext[pb.ListGroupsRequest, Awaitable[pb.ListGroupsResponse]],  # noqa: ARG002
    ) -> pb.ListGroupsResponse:
        """List the known groups."""
        page = decode_inspection.groups_page(request)
        return encode_groups.groups_response(await self._inspection.list_groups(**page._asdict()))

    async def ListCandidates(  # noqa: N802 - named in the proto
        self,
        request: pb.ListCandidatesRequest,
        context: grpc.aio.ServicerContext[pb.ListCandidatesRequest, Awaitable[pb.ListCandidatesResponse]],  # noqa: ARG002
    ) -> pb.ListCandidatesResponse:
        """List the known Runtime Pods or Nodes."""
        page = decode_inspection.candidates_page(request)
        listed = await self._inspection.list_candidates(**page._asdict())
        return encode_inspection.candidates_response(listed, with_labels=request.include_labels)

    async def ListReservations(  # noqa: N802 - named in the proto
        self,
        request: pb.ListReservationsRequest,
        context: grpc.aio.ServicerContext[pb.ListReservationsRequest, Awaitable[pb.ListReservationsResponse]],  # noqa: ARG002
    ) -> pb.ListReservationsResponse:
        """List the reservations."""
        page = decode_inspection.namespace_page(request)
        return encode_inspection.reservations_response(await self._inspection.list_reservations(**page._asdict()))

    async def ListPending(  # noqa: N802 - named in the proto
        self,
        request: pb.ListPendingRequest,
        context: grpc.aio.ServicerContext[pb.ListPendingRequest, Awaitable[pb.ListPendingResponse]],  # noqa: ARG002
    ) -> pb.ListPendingResponse:
        """List the items in the queue."""
        page = decode_inspection.namespace_page(request)
        rows = await self._inspection.list_pending(**page._asdict(), unqueued=request.include_unqueued)
        return encode_inspection.pending_response(rows)

    async def GetServerInfo(  # noqa: N802 - named in the proto
        self,
        request: pb.GetServerInfoRequest,  # noqa: ARG002 - it has no fields
        context: grpc.aio.ServicerContext[pb.GetServerInfoRequest, Awaitable[pb.GetServerInfoResponse]],  # noqa: ARG002
    ) -> pb.GetServerInfoResponse:
        """Return the server's identity and status."""
        return encode_inspection.server_info_response(await self._inspection.server_info())

    async def WatchDecisions(  # noqa: N802 - named in the proto
        self,
        request: history_pb.WatchDecisionsRequest,
        context: grpc.aio.ServicerContext[Any, Any],  # noqa: ARG002
    ) -> AsyncIterator[history_pb.WatchDecisionsResponse]:
        """Stream the recent decisions, then each new one."""
        question = history.decisions_question(request)
        with self._watches:
            async with aclosing(watch(self._inspection, question, self._deadlines.clock)) as answers:
                async for answer in answers:
                    for response in history.decisions_responses(answer):
                        yield response
                    if request.once:
                        return

    async def Dump(  # noqa: N802 - named in the proto
        self,
        request: history_pb.DumpRequest,
        context: grpc.aio.ServicerContext[Any, Any],  # noqa: ARG002
    ) -> AsyncIterator[history_pb.DumpResponse]:
        """Stream the whole state. This is the only read that is audited."""
        line = {"verb": "dump", "caller": audited_caller(), "redacted": not request.unredacted}
        try:
            with self._dumps:
                async with aclosing(await self._inspection.dump(redact=not request.unredacted)) as chunks:
                    self._audit.info("call", outcome="Dumped", **line)
                    async for chunk in chunks:
                        yield history_pb.DumpResponse(chunk=chunk)
        except PlacementError as error:
            self._audit.info("call", outcome=error.reason.value, **line)
            raise
