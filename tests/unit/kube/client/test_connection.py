"""Requests to the API server: headers, socket options, write fencing and connection pools."""

import asyncio
import base64
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trustme
import uvloop
import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from berth_server.api.ports import FencedError, KubeError
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import Source
from berth_server.kube.client.errors import TooLargeError
from berth_server.kube.client.sessions import Sockets
from berth_server.kube.election.election import LeaseRecord
from berth_server.kube.election.lease import LeaseClient

TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


@asynccontextmanager
async def answering(seen: list[Mapping[str, str]], folder: Path, binds_done=None, ca=None) -> AsyncIterator[Source]:
    """Run a server that records headers in `seen`, and yield its Source. Binds block until `binds_done` is set."""
    tls = None
    if ca is not None:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        ca.issue_cert("127.0.0.1").configure_cert(tls)

    async def answer(request: web.BaseRequest) -> web.Response:
        seen.append(request.headers)
        if request.path.endswith("/binding"):
            await binds_done.wait()
        return web.Response(text='{"metadata": {"resourceVersion": "1"}}')

    server = web.Server(answer)
    runner = web.ServerRunner(server)
    await runner.setup()
    try:
        site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls)
        await site.start()
        yield Source(str(_kubeconfig(runner.addresses[0][1], folder, ca)))
    finally:
        await runner.cleanup()


def _kubeconfig(port: int, folder: Path, ca=None) -> Path:
    cluster = {"server": f"{'https' if ca else 'http'}://127.0.0.1:{port}"}
    if ca is not None:
        cluster["certificate-authority-data"] = base64.b64encode(ca.cert_pem.bytes()).decode()
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "c",
        "clusters": [{"name": "c", "cluster": cluster}],
        "users": [{"name": "c", "user": {"token": "secret"}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
    }
    path = folder / "config"
    path.write_text(yaml.safe_dump(content))
    return path


async def test_the_trace_is_asked_for_each_request(tmp_path: Path) -> None:
    """Each request and watch carries the current trace context, which cannot override the other headers."""
    seen: list[Mapping[str, str]] = []
    trace: dict[str, str] = {}
    async with answering(seen, tmp_path) as source, Connection(source, "berth-tests", lambda: trace) as connection:
        await connection.request("GET", "/")
        trace = {"traceparent": TRACEPARENT, "User-Agent": "somebody else"}
        await connection.request("PATCH", "/", body=b"{}")
        async with connection.stream("/", params={}, accept="application/json", silence=1.0):
            pass
    assert [headers.get("traceparent") for headers in seen] == [None, TRACEPARENT, TRACEPARENT]
    assert {headers["User-Agent"] for headers in seen} == {"berth-tests"}
    assert {headers["Authorization"] for headers in seen} == {"Bearer secret"}


async def test_a_response_past_its_limit_is_refused_and_the_next_is_read(tmp_path):
    async with answering([], tmp_path) as source, Connection(source, "berth-tests") as connection:
        body = (await connection.request("GET", "/")).body
        with pytest.raises(TooLargeError):
            await connection.request("GET", "/", max_bytes=len(body) - 1)
        assert (await connection.request("GET", "/", max_bytes=len(body))).body == body


async def test_nothing_is_traced_by_default(tmp_path: Path) -> None:
    seen: list[Mapping[str, str]] = []
    async with answering(seen, tmp_path) as source, Connection(source, "berth-tests") as connection:
        await connection.request("GET", "/")
    assert "traceparent" not in seen[0]


async def test_what_is_not_acknowledged_is_given_up_by_the_system(tmp_path: Path) -> None:
    """TCP_USER_TIMEOUT (RFC 5482, in ms) keeps the kernel from resending a former leader's write for 15 minutes."""
    gone = asyncio.Event()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{")
        with suppress(ConnectionError):
            await reader.read()
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()
        gone.set()

    server = await asyncio.start_server(answer, "127.0.0.1", 0)
    source = Source(str(_kubeconfig(server.sockets[0].getsockname()[1], tmp_path)))
    async with (
        server,
        Connection(source, "berth-tests") as connection,
        connection.stream("/", params={}, accept="application/json", silence=1.0) as response,
    ):
        assert response.connection is not None
        assert response.connection.transport is not None
        opened = response.connection.transport.get_extra_info("socket")
        assert opened.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 2000
        # A silent peer is probed, and given up within 15 s.
        options = socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT
        idle, interval, count = (opened.getsockopt(socket.IPPROTO_TCP, option) for option in options)
        assert opened.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert idle + interval * count <= 15
    await gone.wait()


@pytest.mark.parametrize("method", ["PATCH", "POST"])
@pytest.mark.parametrize("reads_before", [pytest.param(0, id="new connection"), pytest.param(1, id="kept connection")])
async def test_a_write_is_fenced_while_it_gets_its_connection(tmp_path: Path, method: str, reads_before: int) -> None:
    """The fence closes while the write connects, as after a process pause. Nothing is sent; the next request works."""
    seen: list[Mapping[str, str]] = []
    verdicts = iter([True, False])
    async with (
        answering(seen, tmp_path) as source,
        Connection(source, "berth-tests", may_write=lambda _: next(verdicts)) as connection,
    ):
        for _ in range(reads_before):
            await connection.request("GET", "/")
        with pytest.raises(FencedError):
            await connection.request(method, "/", body=b"{}")
        assert (await connection.request("GET", "/")).code == 200
    assert len(seen) == reads_before + 1


async def test_writes_are_asked_for_where_they_are_sent(tmp_path: Path) -> None:
    """Fenced writes are not sent while `may_write` is false. Reads and unfenced writes still are."""
    seen: list[Mapping[str, str]] = []
    allowed = True
    async with (
        answering(seen, tmp_path) as source,
        Connection(source, "berth-tests", may_write=lambda _: allowed) as connection,
    ):
        await connection.request("PATCH", "/", body=b"{}")
        allowed = False
        with pytest.raises(FencedError):
            await connection.request("PATCH", "/", body=b"{}")
        with pytest.raises(FencedError):
            await connection.request("POST", "/", body=b"{}")
        assert len(seen) == 1
        await connection.request("GET", "/")
        await connection.request("PATCH", "/", body=b"{}", fenced=False)
        allowed = True
        await connection.request("PATCH", "/", body=b"{}")
    assert len(seen) == 4


async def test_the_lease_does_not_wait_behind_binds(tmp_path, monkeypatch):
    """Binds that hang hold every connection of the pool, and the Lease is still created, read and renewed."""
    monkeypatch.setattr("berth_server.kube.client.sessions.CONNECTIONS", 2)
    seen, binds_done = [], asyncio.Event()
    async with answering(seen, tmp_path, binds_done) as source, Connection(source, "berth-tests") as connection:
        binds = asyncio.gather(*(connection.request("POST", "/binding", body=b"{}") for _ in range(2)))
        try:
            while len(seen) < 2:  # noqa: ASYNC110 -- the server has no event for it
                await asyncio.sleep(0.01)
            lease = LeaseClient(connection, "default", "berth")
            await lease.write(LeaseRecord(holder="me", duration=15.0, renewed=""), "", 10.0)
            record = await lease.read(10.0)
            await lease.write(record, record.version, 10.0)
            assert len(seen) == 5
        finally:
            binds_done.set()
            await binds


async def _blocked_request(connection):
    await connection.request("POST", "/binding", body=b"{}")


async def _blocked_watch(connection):
    async with connection.stream("/binding", params={}, accept="application/json", silence=60.0):
        pass


@pytest.mark.parametrize("call", [_blocked_request, _blocked_watch], ids=["request", "watch"])
async def test_closing_leaves_no_socket_open(call, tmp_path, monkeypatch) -> None:
    """A call may be cancelled at any step: while it connects, during the TLS handshake, or before its response."""
    opened, seen, done, create = [], [], asyncio.Event(), Sockets.create
    monkeypatch.setattr(Sockets, "create", lambda *given: opened.append(create(*given)) or opened[-1])

    async with answering(seen, tmp_path, done, trustme.CA()) as source:
        steps, left_open = 0, []
        while len(seen) < 2:
            steps += 1
            async with Connection(source, "berth-tests") as connection:
                task = asyncio.create_task(call(connection))
                for _ in range(steps):
                    await asyncio.sleep(0)
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
            if any(each.fileno() >= 0 for each in opened):
                left_open.append(steps)
        done.set()
    assert opened
    assert left_open == []


@pytest.mark.one_in(5)
@pytest.mark.parametrize("watch", ["/open", "/unanswered"])
@pytest.mark.parametrize(
    ("method", "seconds", "callers_seconds", "age", "want_aborted", "want_new_pool"),
    [
        pytest.param("GET", 0.05, None, 9.0, True, True, id="a read times out"),
        pytest.param("PUT", 0.05, None, 9.0, True, True, id="a write times out"),
        pytest.param("PUT", 0.05, 0.05, 9.0, True, True, id="its caller times out first"),
        pytest.param("PUT", 0.05, None, 0.0, False, True, id="the watch still receives data"),
        pytest.param("PUT", 600.0, 0.05, 900.0, False, False, id="only cancelled"),
    ],
)
async def test_a_timeout_ends_the_silent_connections(
    tmp_path, watch, method, seconds, callers_seconds, age, want_aborted, want_new_pool
):
    watching, over, peers = asyncio.Event(), asyncio.Event(), []

    async def answer(request):
        if request.path == "/":
            peers.append(request.transport)
            return web.Response()
        response = web.StreamResponse()
        if request.path == "/open":
            await response.prepare(request)
        watching.set()
        await over.wait()
        return response

    async def is_aborted(connection):
        with suppress(KubeError):
            async with connection.stream(watch, params={}, accept="*/*", silence=600.0, age=lambda: age) as response:
                await response.read()
            return False
        return True

    async with (
        RawTestServer(answer) as server,
        Connection(Source(str(_kubeconfig(server.port, tmp_path))), "berth-tests") as connection,
    ):
        aborted = asyncio.create_task(is_aborted(connection))
        await watching.wait()
        await connection.request("GET", "/")
        with pytest.raises((KubeError, TimeoutError)):
            async with asyncio.timeout(callers_seconds):
                await connection.request(method, "/lease", seconds=seconds, reserved=True)
        await connection.request("GET", "/")
        over.set()
        assert (await aborted, peers[0] is not peers[1]) == (want_aborted, want_new_pool)


@pytest.mark.parametrize("steps", range(4))
def test_a_reset_during_the_handshake_leaves_no_stale_descriptor(steps):
    """The socket's finalizer would close that number again, when it belongs to another connection."""

    async def connect():
        with socket.create_server(("127.0.0.1", 0)) as listener:
            ours = Sockets().create((socket.AF_INET, socket.SOCK_STREAM, 0))
            ours.connect(listener.getsockname())
            theirs, _ = listener.accept()
        tls = {"ssl": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "server_hostname": "api"}
        shaking = asyncio.create_task(asyncio.get_running_loop().create_connection(asyncio.Protocol, sock=ours, **tls))
        for _ in range(steps):
            await asyncio.sleep(0)
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        theirs.close()
        with pytest.raises(ConnectionError):
            await shaking
        return ours

    assert uvloop.run(connect()).detach() == -1
