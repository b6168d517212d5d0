"""gRPC servers that replay a recorded error, or relay a real server's responses as a newer version might send them."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any, Final

import grpc
import grpc.aio
from google.protobuf import descriptor_pool, message_factory

Answer = Callable[[str, bytes, Any], Awaitable[None]]
"""A handler that takes the method path, the serialized request and the call context."""
FUTURE_VALUE: Final = 99
_FUTURE_FIELD: Final = b"\xba\x3e\x03new"
"""Field 999, a string."""


def refusing(error: grpc.aio.AioRpcError) -> AbstractAsyncContextManager[str]:
    """Fail every call with this error. The context manager yields the server's address."""

    async def answer(path: str, request: bytes, context: Any) -> None:
        await context.abort(error.code(), error.details(), tuple(error.trailing_metadata()))

    return _serving(answer)


@asynccontextmanager
async def newer(target: str, *, enums: bool) -> AsyncIterator[str]:
    """Relay to `target`, adding an unknown field to every message both ways; `enums`: answers get unknown values."""
    async with grpc.aio.insecure_channel(target) as channel:

        async def answer(path: str, request: bytes, context: Any) -> None:
            method = descriptor_pool.Default().FindMethodByName(path[1:].replace("/", "."))
            call: Any = channel.unary_stream(path)
            async for response in call(_rewritten(method.input_type, request, enums=False)):
                await context.write(_rewritten(method.output_type, response, enums=enums))

        async with _serving(answer) as address:
            yield address


def _rewritten(descriptor: Any, data: bytes, *, enums: bool) -> bytes:
    message = message_factory.GetMessageClass(descriptor).FromString(data)
    _extend(message, enums=enums)
    return message.SerializeToString()


def _extend(message: Any, *, enums: bool) -> None:
    message.MergeFromString(_FUTURE_FIELD)
    for field, value in message.ListFields():
        inner = field.message_type
        if field.enum_type is not None and enums:
            setattr(message, field.name, FUTURE_VALUE)
        elif inner is not None and inner.file.package == "berth.v1" and not inner.GetOptions().map_entry:
            for each in value if field.is_repeated else [value]:
                _extend(each, enums=enums)


class _EveryMethod(grpc.GenericRpcHandler):
    def __init__(self, answer: Answer) -> None:
        self._answer = answer

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        async def handle(request: bytes, context: Any) -> None:
            await self._answer(handler_call_details.method, request, context)

        return grpc.unary_stream_rpc_method_handler(handle)


@asynccontextmanager
async def _serving(answer: Answer) -> AsyncIterator[str]:
    server = grpc.aio.server(handlers=[_EveryMethod(answer)], options=[("grpc.so_reuseport", 0)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        await server.stop(5)
