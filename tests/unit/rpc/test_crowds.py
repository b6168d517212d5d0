"""Clients that tie up the server: idle connections, slow senders and connections over the limit."""

import asyncio
from contextlib import suppress

import grpc.aio
import pytest

from berth.v1.placement_service_pb2 import FilterRequest
from berth_server.config.addresses import TcpAddress
from berth_server.rpc import server as rpc_server
from testkit.rpc.crowds import begun_call, connected, continued_call, greeting, many_files
from testkit.rpc.rig import Rig, serving

IDLE, SLOW = 1500, 100
FILTER = "/berth.v1.PlacementService/Filter"
REQUEST = FilterRequest()
REQUEST.item.run.name = "train"


def port_of(rig: Rig) -> int:
    """Return the server's TCP port."""
    address = rig.server.addresses[0]
    assert isinstance(address, TcpAddress)
    return address.port


@pytest.mark.costly
async def test_a_crowd_costs_others_nothing() -> None:
    """Other clients are still served, and slow senders do not count against the concurrency limit."""
    with many_files(2 * (IDLE + SLOW) + 500):
        async with serving(call_limit=8) as rig:
            idle = [await connected(port_of(rig), greeting()) for _ in range(IDLE)]
            message = REQUEST.SerializeToString()
            begun = greeting() + begun_call(FILTER, len(message), b"")
            slow = [await connected(port_of(rig), begun) for _ in range(SLOW)]
            for byte in message[:-1]:
                for writer in slow:
                    writer.write(continued_call(bytes([byte]), last=False))
                await asyncio.gather(*(rig.placement.Filter(REQUEST, timeout=20) for _ in range(8)))
            assert len(rig.service.asked) == 8 * (len(message) - 1)
            # The slow calls are still open: each is served when its last byte arrives.
            async with asyncio.timeout(60):
                for writer in slow:
                    rig.service.asked.clear()
                    writer.write(continued_call(message[-1:], last=True))
                    while not rig.service.asked:  # noqa: ASYNC110 -- the fake has no event to await
                        await asyncio.sleep(0.001)
            await _closed([*idle, *slow])
            assert await rig.health("") == "SERVING"


async def test_there_are_not_more_connections_than_may_be(monkeypatch: pytest.MonkeyPatch) -> None:
    """A connection over the limit is closed, open ones keep working, and a new one is accepted after others close."""
    name = "grpc.max_allowed_incoming_connections"
    options = [(key, 4 if key == name else value) for key, value in rpc_server.OPTIONS]
    monkeypatch.setattr(rpc_server, "OPTIONS", options)
    async with serving() as rig:
        await rig.placement.Filter(REQUEST, timeout=20)
        others = [await connected(port_of(rig), greeting()) for _ in range(3)]
        reader, late = await asyncio.open_connection("127.0.0.1", port_of(rig))
        late.write(greeting())
        with suppress(ConnectionError):
            assert not await asyncio.wait_for(reader.read(), 20)
        await rig.placement.Filter(REQUEST, timeout=20)
        await _closed([*others, late])
        async with grpc.aio.insecure_channel(str(rig.server.addresses[0])) as channel:
            await asyncio.wait_for(channel.channel_ready(), 20)


async def _closed(writers: list[asyncio.StreamWriter]) -> None:
    for writer in writers:
        writer.close()
    for writer in writers:
        with suppress(ConnectionError):
            await writer.wait_closed()
