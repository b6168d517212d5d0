"""The methods of `berth.Client` for QueueService, with which a program drives the scheduling queue itself.

Such a driver calls `pop`, then `plan` and `bind`, then `done`. One such try at scheduling an item is an attempt. The
methods build requests, and `transport` sends them.
"""

from collections.abc import AsyncGenerator, Sequence

from berth.client.transport import Transport, set_duration
from berth.durations import DurationLike, to_seconds
from berth.v1 import queue_service_pb2 as queue_pb


class QueueCalls(Transport):
    """One method for each RPC of QueueService."""

    async def pop(
        self, *, max_items: int = 1, wait: DurationLike = 0.0, lease: DurationLike = 0.0
    ) -> Sequence[queue_pb.PoppedItem]:
        """Take the next items from Berth's queue, waiting up to `wait` seconds for the first. The result may be empty.

        Each item begins an *attempt*. Plan and bind the item with its `attempt_id`, and then call `done`. If that takes
        longer than `lease` seconds (default 60), the item returns to the queue.
        """
        request = queue_pb.PopRequest(max_items=max_items)
        set_duration(request, "wait", wait)
        set_duration(request, "lease", lease)
        # The time of the wait is added to the call's deadline.
        response = await self._call(lambda stubs: stubs.queue.Pop, request, wait=to_seconds(wait, "wait"))
        return response.items

    async def done(self, attempt_id: str) -> None:
        """End the attempt that `pop` has begun. If its item was not bound, the item returns to the queue.

        Raises BerthError with the reason ATTEMPT_OVER if the attempt's lease has expired.
        """
        await self._call(lambda stubs: stubs.queue.Done, queue_pb.DoneRequest(attempt_id=attempt_id))

    def watch_queue_stats(
        self, *, interval: DurationLike = 0.0
    ) -> AsyncGenerator[queue_pb.WatchQueueStatsResponse, None]:
        """Yield the number of items in each queue state, at once and then after each change.

        Updates are at least `interval` seconds apart (default 1).
        """
        request = queue_pb.WatchQueueStatsRequest()
        set_duration(request, "interval", interval)
        return self._stream(lambda stubs: stubs.queue.WatchQueueStats, request)
