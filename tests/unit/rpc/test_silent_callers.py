"""The server's options make gRPC end the call of a caller that has gone silent, in the time that the manual states."""

import asyncio

import grpc.aio
import pytest

from berth_server.rpc.server import OPTIONS
from testkit.cluster.tcp_proxy import TcpProxy, running_proxy

SPEED_UP = 100
STATED_SECONDS = 80
HASTY_OPTIONS = [
    (name, value // SPEED_UP if name.endswith(("_time_ms", "_timeout_ms")) else value) for name, value in OPTIONS
]


def test_the_options_add_up_to_the_stated_time():
    options = dict(OPTIONS)
    assert options["grpc.keepalive_time_ms"] + options["grpc.http2.ping_timeout_ms"] == STATED_SECONDS * 1000


@pytest.mark.costly
async def test_a_call_that_has_been_open_for_long_ends_once_its_caller_is_silent():
    """A proxy stops passing bytes after several pings. With gRPC's own timeout, the call would last a minute more."""
    has_ended = asyncio.Event()

    async def wait(_request, _context):
        try:
            await asyncio.Event().wait()
        finally:
            has_ended.set()

    handler = grpc.method_handlers_generic_handler("test", {"Wait": grpc.unary_unary_rpc_method_handler(wait)})
    server = grpc.aio.server(handlers=[handler], options=HASTY_OPTIONS)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with (
            running_proxy(TcpProxy(lambda: port)) as proxy,
            grpc.aio.insecure_channel(f"127.0.0.1:{proxy.port}") as channel,
        ):
            call = channel.unary_unary("/test/Wait")(b"")
            await asyncio.sleep(3 * STATED_SECONDS / SPEED_UP)
            proxy.cut()
            async with asyncio.timeout(20):
                await has_ended.wait()
            call.cancel()
    finally:
        await server.stop(0)
