"""Call deadlines. The server sets one for a call that has none, so that no call waits forever."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

import grpc.aio
import msgspec

from berth_server.objects.clock import Clock, SystemClock
from berth_server.objects.frozen import Frozen

DEADLINE_KEY: Final = "berth-deadline-seconds"
"""The trailer that tells a client without a deadline which default deadline its call had."""


class DeadlineError(Exception):
    """A deadline has passed, and gRPC has not ended the call."""


class CallDeadlines(Frozen):
    """Computes deadlines. A unary call whose client set no deadline gets `default` seconds."""

    default: float = 30.0
    clock: Clock = msgspec.field(default_factory=SystemClock)

    def until(self, context: grpc.aio.ServicerContext[Any, Any]) -> float:
        """Return the call's deadline in monotonic seconds."""
        seconds_left = time_remaining(context)
        if seconds_left is None:
            seconds_left = self.default
        return self.clock.monotonic() + seconds_left

    async def run_with_default_deadline(
        self, respond: Callable[[], Awaitable[Any]], context: grpc.aio.ServicerContext[Any, Any]
    ) -> Any:
        """Run `respond`. Raises DeadlineError if the client set no deadline, and the default one expires."""
        if time_remaining(context) is not None:
            return await respond()  # gRPC enforces a client's deadline itself

        seconds = f"{self.default:g}"
        context.set_trailing_metadata(((DEADLINE_KEY, seconds),))
        timeout = asyncio.timeout(self.default)
        try:
            async with timeout:
                return await respond()
        except TimeoutError:
            if not timeout.expired():
                raise  # `respond` itself has raised it
            message = f"No answer within {seconds} s, the limit for a call without a deadline."
            raise DeadlineError(message) from None


def time_remaining(context: grpc.aio.ServicerContext[Any, Any]) -> float | None:
    """Seconds until the client's deadline, or None if it set none."""
    # The type stubs declare float, but gRPC returns None for an infinite deadline.
    remaining: float | None = context.time_remaining()
    return remaining
