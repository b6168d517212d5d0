"""Carries the SDK's calls to the handlers of a server, in place of gRPC, and lets a fault act on one of them."""

import asyncio
from types import SimpleNamespace

import grpc
import grpc.aio

TOKEN = "token"  # noqa: S105


def rpc_error(code, details="", trailers=()):
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(*trailers), details)


def broken_connection():
    return rpc_error(grpc.StatusCode.UNAVAILABLE, "Socket closed")


class Listener:
    """Stands for the gRPC server of one process."""

    def __init__(self):
        self._services = []
        self._calls = set()
        self._is_open = True

    def add_registered_method_handlers(self, _service, _handlers):
        """The generic handlers have the same methods."""

    def add_generic_rpc_handlers(self, services):
        self._services += services

    def close(self):
        """Break the connections, as the end of the process does."""
        self._is_open = False
        for call in self._calls:
            call.cancel()

    async def serve(self, path, request, deadline):
        """Return the serialized response. If the client cancels the call, the handler is cancelled too."""
        if not self._is_open:
            raise broken_connection()
        handler = next(filter(None, (service.service(SimpleNamespace(method=path)) for service in self._services)))
        call = asyncio.create_task(handler.unary_unary(request, _Context(deadline)))
        self._calls.add(call)
        try:
            return handler.response_serializer(await call)
        except asyncio.CancelledError:
            if asyncio.current_task().cancelling():
                raise
            raise broken_connection() from None
        finally:
            self._calls.discard(call)


class _Context:
    """What a handler knows of a call over TCP with a bearer token."""

    def __init__(self, deadline):
        self._deadline = deadline

    def peer(self):
        return "ipv4:10.0.0.1:1"

    def auth_context(self):
        return {}

    def invocation_metadata(self):
        return (("authorization", f"Bearer {TOKEN}"),)

    def trailing_metadata(self):
        return ()

    def time_remaining(self):
        return max(self._deadline - asyncio.get_running_loop().time(), 0.0)

    async def abort(self, code, details, trailers):
        raise rpc_error(code, details, trailers)


class Channel:
    """Stands for the channel of a client. `carry(name, send)` gets each call, and `send(listener)` delivers it."""

    def __init__(self, carry):
        self._carry = carry
        self._calls = set()

    def get_state(self, **_):
        return grpc.ChannelConnectivity.READY

    async def close(self):
        for call in self._calls:
            call.cancel()

    def unary_unary(self, path, request_serializer, response_deserializer, **_):
        async def in_time(request, seconds):
            deadline = asyncio.get_running_loop().time() + seconds
            name = path.rpartition("/")[2] + (" (dry run)" if getattr(request, "dry_run", False) else "")
            data = request_serializer(request)
            try:
                async with asyncio.timeout_at(deadline):
                    return await self._carry(name, lambda listener: listener.serve(path, data, deadline))
            except TimeoutError:
                raise rpc_error(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded") from None

        async def call(request, *, timeout):  # noqa: ASYNC109 - gRPC's name
            task = asyncio.create_task(in_time(request, timeout))
            self._calls.add(task)
            task.add_done_callback(self._calls.discard)
            return response_deserializer(await task)

        return call

    def unary_stream(self, *_, **__):
        """A hold opens no stream."""

    stream_stream = unary_stream
