"""TLS listeners: client authentication, caller identity and certificate rotation."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import grpc
import pytest
import trustme
from grpc_health.v1 import health_pb2, health_pb2_grpc

import berth
from berth_server.api.errors import PlacementError, Reason
from berth_server.config.addresses import TcpAddress
from berth_server.rpc.listeners import ListenError
from berth_server.rpc.server import RpcServer
from berth_server.rpc.tls import ListenerTlsError
from testkit.fakes.placement_service import FakeService
from testkit.rpc.rig import ANY_PORT, build, socket_in
from testkit.rpc.tls import EVERYWHERE, TlsFolder


@pytest.fixture
def files(tmp_path: Path) -> TlsFolder:
    """A valid certificate, key and client CA."""
    found = TlsFolder(tmp_path)
    found.write()
    return found


@asynccontextmanager
async def serving(
    files: TlsFolder, *, mutual: bool, **options: object
) -> AsyncIterator[tuple[RpcServer, FakeService, str]]:
    """Serve with TLS, and yield the server, its fake service and the target to dial."""
    service = FakeService()
    server = build([ANY_PORT], service, certificates=files.certificates(mutual=mutual), **options)
    await server.start()
    try:
        address = server.addresses[0]
        assert isinstance(address, TcpAddress)
        yield server, service, f"localhost:{address.port}"
    finally:
        await server.stop(5)


async def reserve(target: str, credentials: grpc.ChannelCredentials | None) -> None:
    """Make a mutating call."""
    async with berth.Client(
        target, credentials=credentials, deadline=5.0, options=[("grpc.enable_retries", 0)]
    ) as client:
        client.waits_for_leader = False
        await client.plan(berth.run("train", uid="u"))


async def test_a_caller_is_known_by_the_name_in_its_certificate(files: TlsFolder) -> None:
    """The certificate's common name becomes the owner of the reservation."""
    async with serving(files, mutual=True) as (_, service, target):
        await reserve(target, files.caller("controller"))
    assert service.asked[0].owner == "cert:controller"


@pytest.mark.parametrize(
    "credentials",
    [
        pytest.param(lambda files: files.caller(), id="no-certificate"),
        pytest.param(lambda files: files.caller("controller", of=trustme.CA()), id="of-another-authority"),
        pytest.param(lambda files: files.caller("controller", of=files.servers), id="of-the-servers-authority"),
        pytest.param(lambda _: grpc.ssl_channel_credentials(trustme.CA().cert_pem.bytes()), id="that-trusts-another"),
        pytest.param(lambda _: None, id="without-tls"),
    ],
)
async def test_nobody_else_is_let_in(
    files: TlsFolder, credentials: Callable[[TlsFolder], grpc.ChannelCredentials | None]
) -> None:
    """The connection fails, and no call reaches the service."""
    async with serving(files, mutual=True) as (_, service, target):
        with pytest.raises(berth.BerthError) as caught:
            await reserve(target, credentials(files))
        assert caught.value.code is grpc.StatusCode.UNAVAILABLE
        assert not service.asked


async def test_tls_alone_needs_no_certificate_of_the_caller(files: TlsFolder) -> None:
    """The connection is encrypted, and the caller is anonymous."""
    async with serving(files, mutual=False) as (_, service, target):
        await reserve(target, files.caller())
    assert service.asked[0].owner == "local"


@pytest.mark.costly
async def test_certificates_are_rotated_under_load(files: TlsFolder) -> None:
    """After both CAs are rotated, only new connections with the old credentials fail."""
    async with serving(files, mutual=True) as (_, service, target):
        async with berth.Client(target, credentials=files.caller("old"), deadline=5.0) as before:
            await before.score("train")
            old = files.caller("old")
            files.servers, files.callers = trustme.CA(), trustme.CA()
            files.write()
            for number in range(20):
                await reserve(target, files.caller(f"c{number}"))
                # A connection that is open stays open.
                await before.score("train")
        with pytest.raises(berth.BerthError):
            await reserve(target, old)
    assert {asked.owner for asked in service.asked if hasattr(asked, "owner")} == {f"cert:c{n}" for n in range(20)}


@pytest.mark.parametrize("mutual", [pytest.param(False, id="tls"), pytest.param(True, id="mutual-tls")])
async def test_every_port_serves_the_first_and_the_renewed_certificate(files: TlsFolder, *, mutual: bool) -> None:
    """The CAs change too, so a port that kept the old files would fail the handshake."""
    service = FakeService()
    server = build([ANY_PORT, ANY_PORT], service, certificates=files.certificates(mutual=mutual))
    await server.start()
    try:
        for address in server.addresses:
            await reserve(str(address), files.caller("old"))
        files.servers, files.callers = trustme.CA(), trustme.CA()
        files.write()
        for address in server.addresses:
            await reserve(str(address), files.caller("new"))
    finally:
        await server.stop(5)
    assert len(service.asked) == 4


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    "harm",
    [
        pytest.param(lambda files: files.put("tls.crt", b"no certificate"), id="nonsense"),
        pytest.param(
            lambda files: files.put("tls.key", trustme.CA().issue_cert("x").private_key_pem.bytes()), id="half"
        ),
        pytest.param(lambda files: (files.folder / "tls.crt").unlink(), id="gone"),
        pytest.param(lambda files: files.put("ca.crt", b""), id="no-authority"),
    ],
)
async def test_what_can_not_be_used_changes_nothing(files: TlsFolder, harm: Callable[[TlsFolder], object]) -> None:
    """The old certificate stays in use, the error is logged once, and the next valid certificate is loaded."""
    async with serving(files, mutual=True) as (_, _, target):
        harm(files)
        for _ in range(3):
            await reserve(target, files.caller("a"))
        assert [line for line, _ in files.log.lines] == ["cannot reload the certificate; keeping the old one"]
        files.write()
        await reserve(target, files.caller("a"))
        assert files.log.lines[-1][0] == "loaded a new certificate"


@pytest.mark.parametrize(
    ("name", "content"),
    [
        pytest.param("tls.crt", None, id="no-file"),
        pytest.param("tls.key", b"x", id="no-key"),
        pytest.param("ca.crt", b"x", id="no-authority"),
    ],
)
def test_a_start_with_files_that_can_not_be_used_is_refused(files: TlsFolder, name: str, content: bytes | None) -> None:
    """The error names the file."""
    if content is None:
        (files.folder / name).unlink()
    else:
        files.put(name, content)
    with pytest.raises(ListenerTlsError, match=str(files.folder / name)):
        files.certificates(mutual=True)


async def test_where_callers_have_certificates_every_address_may_be_listened_on(files: TlsFolder) -> None:
    """Mutual TLS allows any address. Server-only TLS does not, because it authenticates no caller."""
    server = build([EVERYWHERE], certificates=files.certificates(mutual=True))
    await server.start()
    await server.stop(0)
    with pytest.raises(ListenError, match="without authentication"):
        build([EVERYWHERE], certificates=files.certificates(mutual=False))


async def test_a_socket_is_guarded_by_its_mode_alone(files: TlsFolder, tmp_path: Path) -> None:
    """A unix socket does not use TLS, even if the TCP listeners do."""
    server = build([socket_in(tmp_path)], certificates=files.certificates(mutual=True))
    await server.start()
    try:
        await reserve(f"unix://{tmp_path}/berth.sock", files.caller("a"))
    finally:
        await server.stop(5)


async def test_health_alone_is_told_without_tls(files: TlsFolder) -> None:
    """A separate plaintext port serves health checks for the kubelet's probes, and no other service."""
    async with serving(files, mutual=True, health_address=ANY_PORT) as (server, service, _):
        target = str(server.health_address)
        async with grpc.aio.insecure_channel(target) as channel:
            stub = health_pb2_grpc.HealthStub(channel)
            for name, want in (("", "SERVING"), ("berth.v1.Writer", "NOT_SERVING")):
                answer = await stub.Check(health_pb2.HealthCheckRequest(service=name))
                assert health_pb2.HealthCheckResponse.ServingStatus.Name(answer.status) == want
        with pytest.raises(berth.BerthError) as caught:
            await reserve(target, None)
        assert caught.value.code is grpc.StatusCode.UNIMPLEMENTED
        assert not service.asked


async def test_a_leader_shows_the_certificate_of_the_name_that_was_called(files: TlsFolder) -> None:
    """The client verifies the leader against the Service name that it dialed, whatever the leader's address is."""
    issued = files.servers.issue_cert("localhost")
    files.put("tls.crt", issued.cert_chain_pems[0].bytes())
    files.put("tls.key", issued.private_key_pem.bytes())
    other = TlsFolder(files.folder / "other", servers=files.servers)
    other.folder.mkdir()
    stranger = files.servers.issue_cert("elsewhere")
    other.put("tls.crt", stranger.cert_chain_pems[0].bytes())
    other.put("tls.key", stranger.private_key_pem.bytes())
    async with (
        serving(files, mutual=False) as (_, follower, target),
        serving(files, mutual=False) as (_, leader, port),
        serving(other, mutual=False) as (_, no_replica, other_port),
    ):
        follower.failure = _not_leader(port.replace("localhost", "127.0.0.1"))
        await reserve(target, files.caller())
        assert (len(follower.asked), len(leader.asked)) == (1, 1)
        follower.failure = _not_leader(other_port.replace("localhost", "127.0.0.1"))
        with pytest.raises(berth.BerthError):
            await reserve(target, files.caller())
        assert not no_replica.asked


def _not_leader(address: str) -> PlacementError:
    return PlacementError(Reason.NOT_LEADER, "this replica does not lead.", metadata={"leader_address": address})
