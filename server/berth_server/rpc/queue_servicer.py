"""Implements berth.v1.QueueService: decodes each request, calls the service and encodes the result."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator

from typing_extensions import override

from berth.v1 import queue_service_pb2 as pb
from berth.v1.queue_service_pb2_grpc import QueueServiceServicer
from berth_server.api.ports import Inspection, Service
from berth_server.auth.callers import known_caller
from berth_server.rpc.callers import Context, caller_of
from berth_server.rpc.codec import queue
from berth_server.rpc.codec.responses import encoded
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.stream.rules import StreamRules
from berth_server.rpc.stream.session import StreamSession


class QueueServicer(QueueServiceServicer):
    """Serves queue RPCs from a `Service` and an `Inspection`. `CallMiddleware` maps their exceptions to statuses."""

    def __init__(self, service: Service, inspection: Inspection, deadlines: CallDeadlines, rules: StreamRules) -> None:
        self._service = service
        self._rules = rules
        self._inspection = inspection
        self._deadlines = deadlines

    @override
    async def Pop(self, request: pb.PopRequest, context: Context) -> pb.PopResponse:
        clock = self._deadlines.clock
        arguments = queue.pop_arguments(request)
        wait = arguments.wait_within(self._deadlines.until(context) - clock.monotonic())
        popped = await self._service.pop(max_items=arguments.max_items, wait=wait, lease=arguments.lease)
        return queue.pop_response(popped, clock)

    @override
    async def Done(self, request: pb.DoneRequest, context: Context) -> pb.DoneResponse:
        await self._service.done(queue.attempt_of(request))
        return pb.DoneResponse()

    @override
    async def WatchQueueStats(
        self, request: pb.WatchQueueStatsRequest, context: Context
    ) -> AsyncIterator[pb.WatchQueueStatsResponse]:
        interval = queue.stats_interval(request)
        last_sent = None
        while True:
            stats = await self._inspection.queue_stats()
            if stats != last_sent:
                last_sent = stats
                yield encoded(pb.WatchQueueStatsResponse, stats)
            await asyncio.sleep(interval)

    @override
    def Drive(
        self, request_iterator: AsyncIterator[pb.DriveRequest], context: Context
    ) -> AsyncGenerator[pb.DriveResponse, None]:
        is_rate_limited = _caller_has_quotas()
        session = StreamSession(self._service, self._rules, caller_of(context), is_rate_limited=is_rate_limited)
        return session.serve(request_iterator)


def _caller_has_quotas() -> bool:
    """Whether quotas apply to the current caller. They do unless it is trusted, or authentication is off."""
    return bool(known_caller())
