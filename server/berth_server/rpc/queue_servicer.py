"""Implements berth.v1.QueueService: decodes each request, calls the service and encodes the result."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable
from typing import Any

import grpc.aio

from berth.v1 import queue_service_pb2 as pb
from berth.v1.queue_service_pb2_grpc import QueueServiceServicer
from berth_server.api.ports import Inspection, Service
from berth_server.auth.callers import known_caller
from berth_server.rpc.callers import caller_of
from berth_server.rpc.codec import queue
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.stream.session import StreamRules, StreamSession
from berth_server.rpc.stream.verbs import ANSWER_SECONDS


class QueueServicer(QueueServiceServicer):
    """Serves queue RPCs from a `Service` and an `Inspection`. `CallGuard` converts their exceptions to statuses."""

    def __init__(self, service: Service, inspection: Inspection, deadlines: CallDeadlines, rules: StreamRules) -> None:
        self._service = service
        self._rules = rules
        self._inspection = inspection
        self._deadlines = deadlines

    async def Pop(  # noqa: N802 - named in the proto
        self, request: pb.PopRequest, context: grpc.aio.ServicerContext[pb.PopRequest, Awaitable[pb.PopResponse]]
    ) -> pb.PopResponse:
        """Pop the next items from the queue."""
        clock, asked = self._deadlines.clock, queue.pop_arguments(request)
        left = self._deadlines.until(context) - clock.monotonic() - ANSWER_SECONDS
        wait = max(min(asked.wait, left), 0.0)
        popped = await self._service.pop(max_items=asked.max_items, wait=wait, lease=asked.lease)
        return queue.pop_response(popped, clock)

    async def Done(  # noqa: N802 - named in the proto
        self,
        request: pb.DoneRequest,
        context: grpc.aio.ServicerContext[pb.DoneRequest, Awaitable[pb.DoneResponse]],  # noqa: ARG002
    ) -> pb.DoneResponse:
        """End an attempt."""
        await self._service.done(queue.attempt_of(request))
        return pb.DoneResponse()

    async def WatchQueueStats(  # noqa: N802 - named in the proto
        self,
        request: pb.WatchQueueStatsRequest,
        context: grpc.aio.ServicerContext[Any, Any],  # noqa: ARG002
    ) -> AsyncIterator[pb.WatchQueueStatsResponse]:
        """Stream the queue's statistics: once at the start, then after each interval in which they changed."""
        interval, told = queue.stats_interval(request), None
        while True:
            stats = await self._inspection.queue_stats()
            if stats != told:
                told = stats
                yield queue.stats_response(stats)
            await asyncio.sleep(interval)

    def Drive(  # noqa: N802 - named in the proto
        self, request_iterator: AsyncIterator[pb.DriveRequest], context: grpc.aio.ServicerContext[Any, Any]
    ) -> AsyncGenerator[pb.DriveResponse, None]:
        """Serve the calls on a stream until it ends."""
        conversation = StreamSession(self._service, self._rules, caller_of(context), has_quota=bool(known_caller()))
        return conversation.hold(request_iterator)
