"""An async client that sends its calls over one stream, for external scheduling loops and other busy callers.

    async with berth.StreamClient("127.0.0.1:50051") as client:
        answers = await asyncio.gather(*(client.plan(run) for run in runs))

It has the methods, responses and errors of `Client`. A call is much cheaper than a unary call, and concurrent calls are
cheaper still, because they share one message.
"""

from collections.abc import Awaitable, Callable
from types import MappingProxyType
from typing import Any, Final

import grpc.aio
from typing_extensions import override

from berth.client import Client
from berth.client.transport import Connection
from berth.pipe import Pipe

VERBS: Final = MappingProxyType(
    {
        "Pop": "pop",
        "Done": "done",
        "Filter": "filter",
        "Score": "score",
        "Plan": "plan",
        "Reserve": "reserve",
        "Release": "release",
        "Bind": "bind",
    }
)
"""The DriveCall field for each RPC that the stream carries. Other RPCs are called directly."""


class StreamClient(Client):
    """A Client whose QueueService and PlacementService calls share one stream, which the first call opens.

    Calls for one Run or Pod are answered in the order sent. When the stream ends, its unanswered calls raise
    BerthError, and everything that was popped on it loses its lease. The next call opens a new stream.

    Cancelling a call does not cancel it on the server. The items of a cancelled `pop` stay leased until the lease or
    the stream ends.
    """

    def _connect(self, target: str) -> Connection:
        return _StreamConnection(super()._connect(target).channel)


class _StreamConnection(Connection):
    """A Connection whose stubs send the RPCs of VERBS through one Pipe."""

    __slots__ = ("_pipe",)

    def __init__(self, channel: grpc.aio.Channel) -> None:
        super().__init__(channel)
        # `Connection` has created the stubs `placement` and `queue`. Drive is the RPC that opens the stream.
        pipe = Pipe(self.queue.Drive)
        self._pipe = pipe
        self.placement: Any = _PipedStub(pipe, self.placement)
        self.queue: Any = _PipedStub(pipe, self.queue)

    @override
    async def close(self, grace: float | None = None) -> None:
        await super().close(grace)
        # Before grpcio 1.83, closing the channel leaves this stream open.
        self._pipe.close()


class _PipedStub:
    """Wraps a stub: the RPCs of VERBS go through the pipe, and all others go to the stub."""

    def __init__(self, pipe: Pipe, stub: Any) -> None:
        self._stub = stub
        self._piped_methods = {
            rpc: _method_through_pipe(pipe, verb) for rpc, verb in VERBS.items() if hasattr(stub, rpc)
        }

    def __getattr__(self, rpc: str) -> Any:
        return self._piped_methods.get(rpc) or getattr(self._stub, rpc)


def _method_through_pipe(pipe: Pipe, verb: str) -> Callable[..., Awaitable[Any]]:
    """Return a function that is called like the method of a gRPC stub."""

    def call(request: Any, *, timeout: float) -> Awaitable[Any]:
        return pipe.ask(verb, request, timeout)

    return call
