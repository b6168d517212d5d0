"""The pauses of the separate driver and those of the SDK add up to less than two seconds, however long the outage."""

import asyncio

import pytest
from grpc import ChannelConnectivity

import berth
from berth_server.rpc.remote import RemotePlacing
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.scripted_server import refusal


@pytest.mark.parametrize("seconds", [0.1, 3.3, 8.1, 29.2, 31.6, 120.7])
@pytest.mark.parametrize("is_new", [True, False], ids=["a new server", "a returning server"])
@pytest.mark.parametrize("reason", ["", "NO_LEADER", "NOT_SYNCED"], ids=["no connection", "no leader", "not synced"])
async def test_a_driver_finds_its_server_within_two_seconds(server, reason, is_new, seconds):
    async with berth.Client("berth:1") as client:
        if not is_new:
            await client.server_info()
        server.answers_at["berth:1"] = refusal("UNAVAILABLE", reason)
        if not reason:
            server.states["berth:1"] = ChannelConnectivity.TRANSIENT_FAILURE
        placing = RemotePlacing(client, FakeClock(), NullLog(), lease=60)
        popping = asyncio.create_task(placing.pop(max_items=1, wait=20))
        await asyncio.sleep(seconds)
        assert not popping.done()

        server.answers_at.clear()
        server.states.clear()
        await asyncio.wait_for(popping, 2)
