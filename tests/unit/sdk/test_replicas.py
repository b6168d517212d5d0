"""A client follows the replicas, whichever way it connects. `tests/node/upgrades.py` does this on a real node."""

import asyncio
from itertools import chain, repeat

import pytest

import berth
from berth.client import routes, transport
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import ExistingItem
from berth_server.api.results import PoppedItem
from berth_server.config.addresses import TcpAddress
from testkit.cluster.berth import until
from testkit.rpc.errors import not_leader
from testkit.rpc.replicas import name_server, service, unreachable
from testkit.rpc.rig import ANY_PORT, serving
from testkit.rpc.tls import TlsFolder

NO_RETRIES = [("grpc.enable_retries", 0), ("grpc.enable_http_proxy", 0)]
CLIENTS = [berth.Client, berth.StreamClient]


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(transport, "_RETRY_PAUSE_SECONDS", 0.01)
    monkeypatch.setattr(transport, "_CONNECT_SECONDS", 0.01)
    monkeypatch.setattr(routes, "SPARE_INTERVAL_SECONDS", 0.05)


@pytest.mark.parametrize("policy", ["pick_first", "round_robin"])
@pytest.mark.parametrize("kind", CLIENTS)
async def test_a_client_finds_the_replica_that_replaces_the_last_one(kind, policy):
    """The deadline is shorter than gRPC's usual interval between two lookups."""
    options = [*NO_RETRIES, ("grpc.lb_policy_name", policy)]
    async with name_server() as names, serving(ANY_PORT) as old:
        port = old.server.addresses[0].port
        names.hosts = ["127.0.0.1"]
        async with kind(names.target(port), deadline=20, options=options) as client:
            await client.score("a")
            async with serving(TcpAddress("127.0.0.2", port)) as new:
                names.hosts = ["127.0.0.2"]
                await old.server.stop(0)
                await client.score("a")
                assert len(new.service.asked) == 1


async def test_the_first_call_after_the_name_is_back_succeeds():
    """After a failed lookup, gRPC itself would not ask again for a second, and later for minutes."""
    async with (
        name_server() as names,
        serving(ANY_PORT) as rig,
        berth.Client(names.target(rig.server.addresses[0].port), options=NO_RETRIES) as client,
    ):
        with pytest.raises(berth.errors.UnavailableError):
            await client.score("a")
        names.hosts = ["127.0.0.1"]
        await asyncio.sleep(2 * routes.SPARE_INTERVAL_SECONDS)
        await client.score("a")


@pytest.mark.one_in(3)
@pytest.mark.parametrize("has_certificate", [True, False], ids=["certificate", "plain text"])
@pytest.mark.parametrize("drops", [True, False], ids=["dropped", "refused"])
@pytest.mark.parametrize("kind", CLIENTS)
async def test_a_caller_that_reaches_only_the_service_finds_the_leader(tmp_path, kind, drops, has_certificate):
    """Another client has the same settings, so gRPC may offer its connection to the standby again and again."""
    files = TlsFolder(tmp_path)
    files.write()
    secured = {"certificates": files.certificates(mutual=True)} if has_certificate else {}
    credentials = files.caller("me") if has_certificate else None
    async with (
        serving(ANY_PORT, **secured) as standby,
        serving(ANY_PORT, **secured) as leader,
        service(chain(repeat(standby.server.addresses[0], 3), repeat(leader.server.addresses[0]))) as target,
        unreachable(drops=drops) as leaders_own_address,
        kind(target, credentials=credentials) as other,
        kind(target, credentials=credentials, deadline=60) as client,
    ):
        await other.score("a")
        standby.service.failure = not_leader(leaders_own_address)
        for _ in range(5):
            await client.score("a")
        assert len(leader.service.asked) == 5


@pytest.mark.parametrize("reason", [Reason.NO_LEADER, Reason.ACCESS_UNKNOWN])
@pytest.mark.parametrize("kind", CLIENTS)
async def test_a_caller_leaves_a_standby_that_is_cut_off(kind, reason):
    async with (
        serving(ANY_PORT) as standby,
        serving(ANY_PORT) as leader,
        service(chain(repeat(standby.server.addresses[0], 3), repeat(leader.server.addresses[0]))) as target,
        kind(target, deadline=20, options=NO_RETRIES) as client,
    ):
        standby.service.failure = PlacementError(reason, "wait.")
        await client.release("r")
        assert len(leader.service.asked) == 1


@pytest.mark.parametrize(("lease", "want_requeued"), [(0, False), (30, False), (0.01, True)])
async def test_a_driver_keeps_what_it_has_popped_through_a_switch(lease, want_requeued):
    """The server requeues what was popped on a stream as soon as that stream ends."""
    async with (
        serving(ANY_PORT) as first,
        serving(ANY_PORT) as second,
        service(chain([first.server.addresses[0]], repeat(second.server.addresses[0]))) as target,
        berth.StreamClient(target, deadline=20, options=NO_RETRIES) as client,
    ):
        first.service.popped = [PoppedItem("attempt", ExistingItem("Run", "default", "train", "train"), 1, 10**9)]
        await client.pop(lease=lease)
        first.service.failure = PlacementError(Reason.ACCESS_UNKNOWN, "wait.")
        await client.release("r")

        def is_requeued():
            return ("abandoned", "attempt") in first.service.asked

        if want_requeued:
            await until(is_requeued, "the old stream ends")
        else:
            await asyncio.sleep(5 * routes.SPARE_INTERVAL_SECONDS)
            assert not is_requeued()
