"""A gRPC proxy that passes unary calls on as bytes, and lets a test decide what becomes of one of them.

It needs nothing from the client, so it can bring faults to a program in any language.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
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

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        return grpc.unary_unary_rpc_method_handler(partial(self._handle, handler_call_details.method))

    async def _handle(self, method: str, request: bytes, context: grpc.aio.ServicerContext) -> bytes:
        send = partial(self._send, method, request)
        fault = self.faults.pop(method.rpartition("/")[2], None)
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
async def interposed(server: str) -> AsyncIterator[Interposer]:
    interposer = Interposer(server)
    listener = grpc.aio.server(handlers=[interposer])
    interposer.address = f"127.0.0.1:{listener.add_insecure_port('127.0.0.1:0')}"
    await listener.start()
    try:
        yield interposer
    finally:
        await listener.stop(0)
