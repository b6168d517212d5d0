"""A gRPC proxy that passes unary calls on as bytes, and lets a test decide what becomes of one of them.

It needs nothing from the client, so it can bring faults to a program in any language.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing, suppress
from functools import partial

import grpc
import grpc.aio

Send = Callable[[], Awaitable[bytes]]
"""Passes the call on to the server, and returns its answer."""
Fault = Callable[[Send, grpc.aio.ServicerContext], Awaitable[bytes]]


class Interposer(grpc.GenericRpcHandler):
    """Clients call `address`. `faults` has one for the next call of a method, such as "Bind", and loses it then."""

    def __init__(self, server: str) -> None:
        self.server = server
        self.address = ""
        self.faults: dict[str, Fault] = {}
        self.always: Fault | None = None
        """Meets every call that `faults` does not."""

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        return grpc.unary_unary_rpc_method_handler(partial(self._handle, handler_call_details.method))

    async def _handle(self, method: str, request: bytes, context: grpc.aio.ServicerContext) -> bytes:
        send = partial(self._send, method, request)
        fault = self.faults.pop(method.rpartition("/")[2], self.always)
        try:
            return await (fault(send, context) if fault else send())
        except grpc.aio.AioRpcError as error:
            await context.abort(error.code(), error.details(), tuple(error.trailing_metadata()))

    async def _send(self, method: str, request: bytes) -> bytes:
        async with grpc.aio.insecure_channel(self.server) as channel:
            return await channel.unary_unary(method)(request)


async def never() -> bytes:
    """Keep a call open until its client gives up."""
    return await asyncio.Future()


@asynccontextmanager
async def interposed(server: str, tls: grpc.ServerCredentials | None = None) -> AsyncIterator[Interposer]:
    interposer = Interposer(server)
    listener = grpc.aio.server(handlers=[interposer])
    port = listener.add_secure_port("127.0.0.1:0", tls) if tls else listener.add_insecure_port("127.0.0.1:0")
    interposer.address = f"127.0.0.1:{port}"
    await listener.start()
    try:
        yield interposer
    finally:
        await listener.stop(0)


class Balancer:
    """Relays HTTP/2 frames, and can reset the latest call as a load balancer does at its idle timeout."""

    _PREFACE_BYTES = 24
    _HEADERS = 1
    _RST_STREAM = 3

    def __init__(self, server: str) -> None:
        self._server = server

    async def relay(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        from_server, to_server = await asyncio.open_connection(*self._server.split(":"))
        self._ends = (to_client, to_server)
        to_server.write(await from_client.readexactly(self._PREFACE_BYTES))
        with suppress(asyncio.CancelledError):
            await asyncio.gather(self._copy(from_client, to_server), self._copy(from_server, to_client))

    async def _copy(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        with closing(sink), suppress(asyncio.IncompleteReadError, OSError):
            while True:
                head = await source.readexactly(9)  # length (3 bytes), type, flags, stream (4 bytes)
                sink.write(head + await source.readexactly(int.from_bytes(head[:3])))
                if head[3] == self._HEADERS:
                    self._stream = head[5:]

    def reset(self, code: int) -> None:
        for end in self._ends:
            end.write(bytes([0, 0, 4, self._RST_STREAM, 0]) + self._stream + code.to_bytes(4))
