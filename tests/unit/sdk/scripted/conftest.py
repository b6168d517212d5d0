"""The tests in this folder run the async client against scripted answers, on a virtual clock that starts at 0."""

import asyncio

import pytest

import berth
from berth.client import connections, grants, groups, holding, placement, renewing, routes, transport, uids
from berth_server.objects.virtual_time import VirtualLoop
from testkit.fakes.scripted_server import ScriptedServer
from testkit.hold_faults.virtual_time import LoopClock


def pytest_asyncio_loop_factories():
    return {"virtual": VirtualLoop}


@pytest.fixture
async def server(monkeypatch):
    scripted = ScriptedServer()
    monkeypatch.setattr(connections, "open_channel", scripted.open_channel)
    for module in (connections, grants, groups, holding, placement, renewing, routes, transport, uids):
        monkeypatch.setattr(module, "time", LoopClock(asyncio.get_running_loop()))
    return scripted


@pytest.fixture
async def client(server):
    """A client with the default deadline of 10 s, which has reached its server before."""
    async with berth.Client("berth:1") as opened:
        await opened.server_info()
        server.calls.clear()
        yield opened
