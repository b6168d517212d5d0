"""The methods of `berth.Client` for QueueService. They build requests; `transport` sends them."""

from collections.abc import AsyncGenerator, Sequence

from berth.client.transport import NANO, Transport
from berth.v1 import queue_service_pb2 as queue_pb


class QueueCalls(Transport):
    """One method for each RPC of QueueService."""

    async def pop(self, *, max_items: int = 1, wait: float = 0.0, lease: float = 0.0) -> Sequence[queue_pb.PoppedItem]:
        """Take the items that are next, waiting at most `wait` seconds for the first one; empty if there is none.

        Each is to be planned and bound under its `attempt_id`, and then `done`, within `lease` seconds (60).
        """
        request = queue_pb.PopRequest(max_items=max_items)
        request.wait.FromNanoseconds(round(wait * NANO))
        request.lease.FromNanoseconds(round(lease * NANO))
        return (await self._call(lambda to: to.queue.Pop, request, wait)).items

    async def done(self, attempt_id: str) -> None:
        """End an attempt: the server knows what its plan and bind came to. ATTEMPT_OVER if its lease has ended."""
        await self._call(lambda to: to.queue.Done, queue_pb.DoneRequest(attempt_id=attempt_id))

    def watch_queue_stats(self, *, interval: float = 0.0) -> AsyncGenerator[queue_pb.WatchQueueStatsResponse, None]:
        """Yield how many items are in each state, now and whenever that has changed, `interval` seconds (1) apart."""
        request = queue_pb.WatchQueueStatsRequest()
        request.interval.FromNanoseconds(round(interval * NANO))
        return self._stream(lambda to: to.queue.WatchQueueStats, request)
