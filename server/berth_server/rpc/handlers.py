"""Rebuilds gRPC's method handlers so that the middleware gets each request as bytes.

gRPC normally decodes a request before any middleware runs. Berth decodes it later, with `decode_request`. So a standby
can forward the bytes as they are, and a malformed request gets INVALID_FIELD, where gRPC would report UNKNOWN with the
text of the exception.
"""

from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Any, TypeAlias

import grpc
import grpc.aio
from google.protobuf.message import DecodeError

from berth_server.api.errors import PlacementError, Reason
from berth_server.rpc.callers import Context

Behaviour = Callable[[Any, Context], Any]
"""gRPC's word for the function that handles a call, given the request and the context."""
Handler: TypeAlias = "grpc.RpcMethodHandler[Any, Any]"  # quoted, because it is generic only in the type stubs
"""A behaviour, together with the functions that decode its requests and encode its responses."""


class WrappedHandlers(grpc.GenericRpcHandler):
    """The handlers of one service. Each is passed through `wrap` at its first call, and the result is cached."""

    def __init__(self, handlers: grpc.GenericRpcHandler, wrap: Callable[[str, Handler], Handler]) -> None:
        self._handlers = handlers
        self._wrap = wrap
        self._wrapped_by_path: dict[str, Handler] = {}

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> "Handler | None":
        """Return the wrapped handler, or None if this service does not have the method. gRPC calls this."""
        path = handler_call_details.method
        if path not in self._wrapped_by_path:
            handler = self._handlers.service(handler_call_details)
            if handler is None:
                return None
            self._wrapped_by_path[path] = self._wrap(path, handler)
        return self._wrapped_by_path[path]


def behaviour_of(handler: Handler) -> Behaviour:
    """Return a handler's behaviour. gRPC keeps it in one of four attributes, by which directions are streams."""
    behaviour = handler.unary_unary or handler.unary_stream or handler.stream_unary or handler.stream_stream
    assert behaviour is not None
    return behaviour  # type: ignore[return-value] # the stubs describe the context of the synchronous server


def handler_for_raw_requests(original: Handler, behaviour: Behaviour, *, may_forward: bool) -> Handler:
    """Return a handler of the same type as `original`, whose `behaviour` gets the requests as bytes.

    With `may_forward`, the behaviour may also respond with bytes, which are the leader's encoded response.
    """
    serialize = original.response_serializer
    if serialize is not None and may_forward:
        serialize = partial(_serialize_unless_bytes, serialize)

    new_handler = _handler_constructor(original)
    return new_handler(behaviour, request_deserializer=None, response_serializer=serialize)


def _handler_constructor(handler: Handler) -> Callable[..., Handler]:
    if handler.request_streaming and handler.response_streaming:
        return grpc.stream_stream_rpc_method_handler
    if handler.request_streaming:
        return grpc.stream_unary_rpc_method_handler
    if handler.response_streaming:
        return grpc.unary_stream_rpc_method_handler
    return grpc.unary_unary_rpc_method_handler


def _serialize_unless_bytes(serialize: Callable[[Any], bytes], response: Any) -> bytes:
    return response if isinstance(response, bytes) else serialize(response)


def decode_request(original: Handler, request: Any) -> Any:
    """Decode a request, or each request of a stream, for the `original` handler. Raises INVALID_FIELD if malformed."""
    deserialize = original.request_deserializer
    if deserialize is None:
        return request
    if original.request_streaming:
        return _decode_stream(deserialize, request)
    return _decode_message(deserialize, request)


async def _decode_stream(deserialize: Callable[[bytes], Any], requests: AsyncIterator[bytes]) -> AsyncIterator[Any]:
    async for request in requests:
        yield _decode_message(deserialize, request)


def _decode_message(deserialize: Callable[[bytes], Any], request: bytes) -> Any:
    try:
        return deserialize(request)
    except DecodeError:
        raise PlacementError(Reason.INVALID_FIELD, "The request is not a message of this method's type.") from None
