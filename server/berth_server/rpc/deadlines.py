"""Call deadlines. The server sets one for a call that has none, so that no call waits forever."""

from typing import Any

import grpc.aio
import msgspec

from berth_server.objects.clock import Clock, SystemClock
from berth_server.objects.frozen import Frozen


class CallDeadlines(Frozen):
    """Computes deadlines. A unary call whose client set no deadline gets `default` seconds."""

    default: float = 30.0
    clock: Clock = msgspec.field(default_factory=SystemClock)

    def until(self, context: grpc.aio.ServicerContext[Any, Any]) -> float:
        """Return the call's deadline in monotonic seconds."""
        remaining = time_remaining(context)
        return self.clock.monotonic() + (self.default if remaining is None else remaining)


def time_remaining(context: grpc.aio.ServicerContext[Any, Any]) -> float | None:
    """Seconds until the client's deadline, or None if it set none."""
    # The type stubs declare float, but gRPC returns None for an infinite deadline.
    remaining: float | None = context.time_remaining()
    return remaining
