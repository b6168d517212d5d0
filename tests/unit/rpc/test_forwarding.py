"""A standby passes calls on to the leader, if the leader will see the same caller."""

import asyncio
import time
from contextlib import AsyncExitStack
from types import SimpleNamespace

import grpc
import pytest
import trustme

import berth
from berth.channel import NAME_OVERRIDE, open_channel
from berth.stream import Pipe
from berth.v1.placement_service_pb2 import PlanRequest
from berth.v1.placement_service_pb2_grpc import PlacementServiceStub
from berth.v1.queue_service_pb2_grpc import QueueServiceStub
from berth_server.api.errors import PlacementError, Reason
from berth_server.auth import rights
from berth_server.objects.access import User
from berth_server.objects.clock import SystemClock
from berth_server.rpc import forwarding
from berth_server.rpc.forwarding import Forwarder
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.rpc.rig import ANY_PORT, serving, socket_in
from testkit.rpc.tls import TlsFolder, issue_for_names

RUN = berth.run("train", uid="u")
NAME = "berth.berth.svc"
TOKEN = (("authorization", "Bearer t"),)


@pytest.fixture
def files(tmp_path):
    made = TlsFolder(tmp_path)
    made.write()
    issue_for_names(made, "localhost", NAME)
    return made


@pytest.fixture
async def replica():
    """Starts a replica; with `of`, a standby of that one."""
    async with AsyncExitStack() as stack:

        async def start(files=None, *, of=None, address=ANY_PORT, mutual=False, tokens=False, clock=None):
            clock, log = clock or SystemClock(), NullLog()
            made = SimpleNamespace(leader=of.address if of else "", files=files)
            certificates = files and files.certificates(mutual=mutual)
            forwarder = Forwarder(lambda: made.leader, certificates, clock, log)
            stack.push_async_callback(forwarder.close)
            reviewer = FakeReviewer({"t": User("ann")}, {("ann", rights.RESERVE)})
            access = access_control(reviewer, clock, log) if tokens else None
            rig = await stack.enter_async_context(
                serving(address, certificates=certificates, access=access, forwarder=forwarder)
            )
            made.rig, made.service, made.address = rig, rig.service, str(rig.server.addresses[0])
            if of:
                metadata = {"leader_address": of.address, "leader_tls_name": NAME}
                rig.service.failure = PlacementError(Reason.NOT_LEADER, "not the leader.", metadata=metadata)
            return made

        yield start


async def plan(target, metadata=(), certificate=""):
    """Call as a client that follows no redirect. Return the reason of the error, or OK."""
    credentials = target.files and target.files.caller(certificate)
    options = [("grpc.enable_retries", 0), (NAME_OVERRIDE, NAME)]
    async with open_channel(target.address, credentials=credentials, options=options) as channel:
        try:
            await PlacementServiceStub(channel).Plan(PlanRequest(item=RUN), timeout=200, metadata=metadata)
        except grpc.aio.AioRpcError as error:
            return berth.BerthError.from_rpc_error(error).reason
    return "OK"


@pytest.mark.parametrize(
    ("names", "intermediate"),
    [
        pytest.param(["localhost", "berth", NAME, "127.0.0.1"], False, id="the-chart's"),
        pytest.param([NAME], True, id="an-intermediate-ca"),
        pytest.param(["*.berth.svc"], False, id="a-wildcard"),
    ],
)
async def test_the_leader_sees_the_callers_identity_and_deadline(replica, files, names, intermediate):
    issue_for_names(files, *names, of=files.servers.create_child_ca() if intermediate else None)
    assert files.certificates(mutual=False).peer_trust().name == NAME
    leader = await replica(files, tokens=True)
    assert await plan(await replica(files, of=leader, tokens=True), TOKEN) == "OK"
    (asked,) = leader.service.asked
    assert asked.owner.startswith("user:ann")
    assert 100 < asked.read.deadline - time.monotonic() < 210


@pytest.mark.parametrize("case", ["client-certificate", "from-a-socket", "to-a-socket", "token-without-tls"])
async def test_an_identity_that_cannot_be_passed_on_is_redirected(replica, files, tmp_path, case):
    used, socket = files if case == "client-certificate" else None, socket_in(tmp_path)
    leader = await replica(used, address=socket if case == "to-a-socket" else ANY_PORT)
    standby = await replica(used, of=leader, mutual=True, address=socket if case == "from-a-socket" else ANY_PORT)
    assert await plan(standby, TOKEN if case == "token-without-tls" else (), "ann") == "NOT_LEADER"
    assert not leader.service.asked


@pytest.mark.parametrize("case", ["another-ca", "another-certificate", "plaintext"])
async def test_no_token_goes_to_an_unverified_leader(replica, files, tmp_path_factory, case):
    other = TlsFolder(tmp_path_factory.mktemp("other"))
    issue_for_names(other, "localhost", NAME, of=trustme.CA() if case == "another-ca" else files.servers)
    leader = await replica(None if case == "plaintext" else other)
    assert await plan(await replica(files, of=leader), TOKEN) == "NOT_LEADER"
    assert not leader.service.asked


@pytest.mark.parametrize("first", [0, 1], ids=["leader-first", "standby-first"])
async def test_a_renewed_certificate_reaches_the_replicas_in_any_order(replica, files, tmp_path_factory, first):
    copies = [TlsFolder(tmp_path_factory.mktemp("copy"), servers=files.servers) for _ in range(2)]

    def update(copy):
        for name in ("tls.crt", "tls.key"):
            copy.put(name, (files.folder / name).read_bytes())

    for copy in copies:
        update(copy)
    standby = await replica(copies[1], of=await replica(copies[0]))
    assert await plan(standby, TOKEN) == "OK"
    issue_for_names(files, NAME)
    for copy in (copies[first], copies[1 - first]):
        update(copy)
        assert await plan(standby, TOKEN) == "OK"


async def test_a_call_is_forwarded_once(replica):
    leader = await replica()
    second = await replica(of=leader)
    assert await plan(await replica(of=second)) == "NOT_LEADER"
    assert (len(second.service.asked), len(leader.service.asked)) == (1, 0)


@pytest.mark.parametrize("reason", [Reason.RESERVATION_CONFLICT, Reason.VIEW_BEHIND, Reason.INTERNAL])
async def test_the_leaders_error_keeps_its_details(replica, reason):
    leader = await replica()
    leader.service.failure = PlacementError(reason, "no.")
    assert await plan(await replica(of=leader)) == reason.value


async def test_a_lost_leader_is_worth_a_retry_for_as_long_as_a_failover_takes(replica, monkeypatch):
    leader = await replica()
    standby = await replica(of=leader)
    leader.service.gate = asyncio.Event()
    in_flight = asyncio.create_task(plan(standby))
    await leader.service.entered.wait()
    await leader.rig.server.stop(0)
    assert [await in_flight, await plan(standby)] == ["NO_LEADER", "NO_LEADER"]
    monkeypatch.setattr(forwarding, "FAILOVER_SECONDS", 0)
    assert await plan(standby) == "NOT_LEADER"
    standby.leader = (await replica()).address
    assert await plan(standby) == "OK"


@pytest.mark.costly
async def test_each_outage_of_one_leader_gets_the_whole_time_of_a_failover(replica):
    clock, leader = FakeClock(), await replica()
    standby = await replica(of=leader, clock=clock)
    for _ in range(2):
        while await plan(standby) != "OK":
            pass  # the channel connects again after its backoff
        await leader.rig.server.stop(0)
        assert [await plan(standby), await plan(standby)] == ["NO_LEADER", "NO_LEADER"]
        clock.advance(forwarding.FAILOVER_SECONDS)
        leader = await replica(address=leader.rig.server.addresses[0])


async def test_streams_are_relayed_and_end_with_their_caller(replica):
    leader = await replica()
    standby = await replica(of=leader)
    async with berth.StreamClient(standby.address) as client:
        await asyncio.gather(client.plan(RUN), client.plan(RUN))
        assert len(leader.service.asked) == 2
        stats = client.watch_queue_stats()
        await anext(stats)
        await stats.aclose()
    assert not standby.service.asked
    assert await leader.rig.counted("WatchQueueStats", "CANCELLED", service="berth.v1.QueueService") == 1


@pytest.mark.parametrize(("options", "want_calls"), [([], 1), ([(NAME_OVERRIDE, "another")], 0)])
async def test_a_sidecars_client_verifies_the_leader_by_name(replica, files, tmp_path, options, want_calls):
    leader = await replica(files)
    sidecar = await replica(of=leader, address=socket_in(tmp_path))
    options = [*options, ("grpc.enable_retries", 0)]
    async with berth.Client(sidecar.address, credentials=files.caller(), options=options) as client:
        client.waits_for_leader = False
        await asyncio.gather(client.plan(RUN), return_exceptions=True)
    assert len(leader.service.asked) == want_calls


@pytest.mark.parametrize("can_forward", [True, False], ids=["anonymous", "on a socket"])
async def test_a_stream_from_before_the_election_ends_if_a_new_one_is_forwarded(replica, tmp_path, can_forward):
    leader = await replica()
    standby = await replica(of=leader, address=ANY_PORT if can_forward else socket_in(tmp_path))
    standby.leader = ""
    async with open_channel(standby.address) as channel:
        pipe = Pipe(QueueServiceStub(channel).Drive)

        async def ask():
            try:
                await pipe.ask("plan", PlanRequest(item=RUN), 60)
            except berth.BerthError as error:
                return error.reason
            return "OK"

        assert await ask() == "NOT_LEADER"
        first_stream = pipe._stream
        standby.leader = leader.address
        if can_forward:
            async with asyncio.timeout(60):
                while await ask() != "OK":
                    continue
        else:
            assert {await ask() for _ in range(20)} == {"NOT_LEADER"}
        assert (pipe._stream is not first_stream) == can_forward
        pipe.close()
