"""What a stranger's connections can do to the HTTP listener."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from aiohttp import web

from berth_server.config.addresses import TcpAddress
from berth_server.web.listener import Listener

HEAD = b"GET / HTTP/1.1\r\nHost: x\r\n"


@asynccontextmanager
async def listening(handler):
    """Yield a function that opens a connection, and sends some bytes on it."""
    listener = Listener("it", handler, TcpAddress("127.0.0.1", 0), None, max_connections=4)
    writers = []

    async def connect(data):
        reader, writer = await asyncio.open_connection("127.0.0.1", listener.address.port)
        writers.append(writer)
        writer.write(data)
        return reader

    await listener.start()
    yield connect
    for writer in writers:
        writer.close()
        await writer.wait_closed()
    await listener.stop()


@pytest.mark.parametrize(
    ("headers", "want_status"),
    [
        pytest.param([2000] * 20 + [0], b"200", id="as many as a proxy adds"),
        pytest.param([5000], b"400", id="too long, and unfinished"),
        pytest.param([1] * 40, b"400", id="too many, and unfinished"),
    ],
)
async def test_the_limits_on_headers(headers, want_status):
    async def answer(_request):
        return web.Response()

    lines = [b"H%d: %b\r\n" % (number, b"v" * size) if size else b"\r\n" for number, size in enumerate(headers)]
    async with listening(answer) as connect:
        reader = await connect(HEAD + b"".join(lines))
        assert want_status in await reader.readline()


async def test_idle_connections_are_closed_before_one_that_waits_for_its_answer():
    has_arrived = asyncio.Event()
    may_answer = asyncio.Event()

    async def answer(_request):
        has_arrived.set()
        await may_answer.wait()
        return web.Response()

    async with listening(answer) as connect:
        waiting = await connect(HEAD + b"\r\n")
        await has_arrived.wait()
        idle = [await connect(b"") for _ in range(8)]
        assert await idle[0].read() == b""
        may_answer.set()
        assert b"200" in await waiting.readline()
