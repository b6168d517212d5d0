"""The async client with its calls on one stream, for a driver or anybody else who asks all the time.

    async with berth.StreamClient("127.0.0.1:50051") as client:
        answers = await asyncio.gather(*(client.plan(run) for run in runs))

Methods, answers and errors are those of `Client`; a call costs a fraction, the less the more are asked at once.
"""

from collections.abc import Awaitable, Callable
from types import MappingProxyType
from typing import Any, Final

import grpc.aio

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
"""RPC -> the verb of a DriveCall. Everything else is called by itself."""


class StreamClient(Client):
    """A Client whose calls of QueueService and PlacementService share one stream, opened by the first of them.

    What concerns one item is answered in the order in which it was asked. When the stream ends, its calls end with
    BerthError, the leases of what was popped on it end too, and the next call opens another one. A call that its caller
    gives up is not taken back from the server: what a pop takes then waits for the end of its lease, or of the stream.
    """

    def _connect(self, target: str) -> Connection:
        return _Streamed(super()._connect(target).channel)


class _Streamed(Connection):
    """Stubs whose calls go through one pipe, where it takes them."""

    __slots__ = ()

    def __init__(self, channel: grpc.aio.Channel) -> None:
        super().__init__(channel)
        pipe = Pipe(self.queue.Drive)
        self.placement: Any = _Stub(pipe, self.placement)
        self.queue: Any = _Stub(pipe, self.queue)


class _Stub:
    """Stands for a stub."""

    def __init__(self, pipe: Pipe, stub: Any) -> None:
        self._stub = stub
        self._calls = {rpc: _call(pipe, verb) for rpc, verb in VERBS.items() if hasattr(stub, rpc)}

    def __getattr__(self, rpc: str) -> Any:
        return self._calls.get(rpc) or getattr(self._stub, rpc)


def _call(pipe: Pipe, verb: str) -> Callable[..., Awaitable[Any]]:
    def call(request: Any, *, timeout: float) -> Awaitable[Any]:
        return pipe.ask(verb, request, timeout)

    return call
