"""A connection that seems bad gets one spare, at a limited rate, and calls switch only once that has connected."""

import asyncio

import pytest
from grpc import ChannelConnectivity, ssl_channel_credentials

import berth
from berth.channel import ReloadingCredentials
from berth.v1 import queue_service_pb2 as queue_pb
from testkit.fakes.scripted_server import Late, refusal

NO_LEADER = refusal("UNAVAILABLE", "NO_LEADER")
BROKEN = refusal("UNAVAILABLE")


@pytest.fixture(autouse=True)
async def after_the_first_second(client):
    """The first connection counts toward the rate of spares."""
    await asyncio.sleep(1)


def open_channels(server):
    return [index for index, channel in enumerate(server.channels) if not channel.is_closed]


@pytest.mark.parametrize("call", ["score", "release"])
@pytest.mark.parametrize(
    ("error", "want_open"),
    [
        pytest.param(NO_LEADER, [1], id="cut off from the leader"),
        pytest.param(refusal("UNAVAILABLE", "ACCESS_UNKNOWN"), [1], id="cut off from the API server"),
        pytest.param(refusal("UNAVAILABLE", "ACCESS_UNKNOWN", from_leader="true"), [0], id="the API server is down"),
        pytest.param(refusal("UNAVAILABLE", "NOT_SYNCED"), [1], id="restarted without the API server"),
        pytest.param(refusal("UNAVAILABLE", "SHUTTING_DOWN"), [1], id="stopping"),
        pytest.param(refusal("RESOURCE_EXHAUSTED", "OVER_LIMIT"), [0], id="busy"),
        pytest.param(refusal("UNAVAILABLE", "KUBE"), [0], id="a write of the leader has failed"),
        pytest.param(refusal("NOT_FOUND", "UNKNOWN_ITEM"), [0], id="an answer"),
    ],
)
async def test_a_replica_is_left_if_another_may_do_better(server, client, call, error, want_open):
    server.on(call.title(), error, None)
    await asyncio.gather(getattr(client, call)("a"), return_exceptions=True)
    await asyncio.sleep(0.1)
    assert open_channels(server) == want_open


async def test_a_socket_leads_to_no_other_replica(server):
    server.on("Score", *[NO_LEADER] * 10, None)
    async with berth.Client("unix:///s") as client:
        await client.score("a")
    assert [channel.target for channel in server.channels] == ["berth:1", "unix:///s"]


@pytest.mark.parametrize(
    ("state", "error", "want_spares"),
    [
        pytest.param(ChannelConnectivity.READY, NO_LEADER, 9, id="no leader"),
        pytest.param(ChannelConnectivity.TRANSIENT_FAILURE, BROKEN, 9, id="no connection"),
        pytest.param(ChannelConnectivity.CONNECTING, NO_LEADER, 1, id="the spare gets no answer"),
    ],
)
async def test_all_calls_share_one_spare_a_second(server, client, state, error, want_spares):
    server.states["berth:1"] = state
    server.on("Score", error)
    await asyncio.gather(*(client.score("a") for _ in range(5)), return_exceptions=True)
    assert len(server.channels) == 1 + want_spares
    await client.close()
    assert open_channels(server) == []


@pytest.mark.parametrize(
    "spares", [ChannelConnectivity.TRANSIENT_FAILURE, ChannelConnectivity.CONNECTING], ids=["failing", "silent"]
)
@pytest.mark.parametrize("address", ["berth:1", "leader:1"])
async def test_the_old_channel_stays_while_the_name_server_is_down(server, client, address, spares):
    """Only that channel knows the address, at which Berth returns."""
    if address == "leader:1":
        server.answers_at["berth:1"] = refusal("FAILED_PRECONDITION", "NOT_LEADER", leader_address=address)
    await client.score("a")
    old = server.channels[-1]
    old.state = ChannelConnectivity.TRANSIENT_FAILURE
    server.states[address] = spares
    server.on("Score", BROKEN)
    call = asyncio.create_task(client.score("a"))
    await asyncio.sleep(5)

    old.state = ChannelConnectivity.READY
    server.on("Score", None)
    await call
    assert not old.is_closed
    assert {channel.calls for channel in server.channels if channel.target == address and channel is not old} == {0}


@pytest.mark.parametrize("kind", ["long poll", "stream"])
async def test_a_replaced_connection_is_closed_only_when_its_calls_have_ended(server, client, kind):
    server.on("Pop", Late(50))
    server.on("WatchQueueStats", [Late(50, queue_pb.WatchQueueStatsResponse())])
    server.on("Score", NO_LEADER, None)

    async def watch():
        return [message async for message in client.watch_queue_stats()]

    call = asyncio.create_task(watch() if kind == "stream" else client.pop(wait=60))
    await asyncio.sleep(0)
    await client.score("a")
    await asyncio.sleep(49)
    assert open_channels(server) == [0, 1]
    await call
    await asyncio.sleep(2)
    assert open_channels(server) == [1]


async def test_the_spare_for_an_earlier_leader_is_closed(server, client):
    def go_to(address):
        server.answers_at["berth:1"] = refusal("FAILED_PRECONDITION", "NOT_LEADER", leader_address=address)

    go_to("a:1")
    await client.score("a")
    await asyncio.sleep(1)
    server.channels[-1].state = ChannelConnectivity.TRANSIENT_FAILURE
    server.states["a:1"] = ChannelConnectivity.CONNECTING
    call = asyncio.create_task(client.score("a"))
    await asyncio.sleep(0.1)
    go_to("b:1")
    await call

    server.states["a:1"] = ChannelConnectivity.READY
    await asyncio.sleep(0.1)
    assert [channel.is_closed for channel in server.channels if channel.target == "a:1"] == [True, True]


@pytest.mark.parametrize(
    ("is_ca_replaced", "want_switch"),
    [pytest.param(False, True, id="the same CA"), pytest.param(True, False, id="a withdrawn CA")],
)
async def test_a_spare_takes_over_only_with_the_current_credentials(server, is_ca_replaced, want_switch):
    versions = [ssl_channel_credentials()]
    async with berth.Client("tls:1", credentials=ReloadingCredentials(lambda: versions[-1])) as client:
        await asyncio.sleep(1)
        first = server.channels[-1]
        first.state = ChannelConnectivity.READY
        server.states["tls:1"] = ChannelConnectivity.CONNECTING
        server.on("Score", NO_LEADER, None)
        await client.score("a")
        spare = server.channels[-1]

        if is_ca_replaced:
            versions.append(ssl_channel_credentials())
        spare.state = ChannelConnectivity.READY
        await asyncio.sleep(0.1)
        assert (first.is_closed, spare.is_closed) == (want_switch, not want_switch)
