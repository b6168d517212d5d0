"""The clients of the test kit leave no connection behind, because a test's event loop closes right after them."""

import asyncio
import socket
import ssl
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
import trustme

from berth_server.app.stopping import cancel_and_wait
from testkit.cluster.kubelet import fake_kubelet
from testkit.cluster.proxy import Exchange, Request, pooling
from testkit.fakes.clock import rest

REQUEST = Request("GET", "/livez", b"GET /livez HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n", b"")


class SilentServer:
    """Takes one step of the TLS handshake at a time, and never answers a TLS shutdown."""

    def __init__(self):
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        trustme.CA().issue_cert("127.0.0.1").configure_cert(self._context)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.settimeout(0)
        self.url = f"https://127.0.0.1:{self._listener.getsockname()[1]}"
        self.peer = None

    def step(self):
        with suppress(OSError):
            if self.peer is None:
                accepted, _ = self._listener.accept()
                accepted.settimeout(0)
                self.peer = self._context.wrap_socket(accepted, server_side=True, do_handshake_on_connect=False)
            self.peer.do_handshake()

    def close(self):
        self._listener.close()
        if self.peer is not None:
            self.peer.close()


def sockets():
    return {descriptor.stat().st_ino for descriptor in Path("/dev/fd").iterdir() if descriptor.is_socket()}


@asynccontextmanager
async def cancelled_at_the_end(work):
    task = asyncio.create_task(work)
    yield
    await cancel_and_wait([task])


@asynccontextmanager
async def a_request(cluster):
    with closing(Exchange(REQUEST, None, cluster)) as exchange:
        async with cancelled_at_the_end(exchange.send()):
            yield


@asynccontextmanager
async def a_pooled_request(cluster):
    async with pooling() as forward, cancelled_at_the_end(forward(Exchange(REQUEST, None, cluster))):
        yield


@pytest.mark.parametrize("turns", range(16), ids="after {} turns".format)
@pytest.mark.parametrize("client", [a_request, a_pooled_request, fake_kubelet])
async def test_a_client_that_stops_before_the_server_answers_closes_at_once(client, turns):
    with closing(SilentServer()) as server:
        before = sockets()
        async with client(SimpleNamespace(url=server.url, tokens={"admin": "token"})):
            for _ in range(turns):
                await asyncio.sleep(0)
                server.step()
        await rest()
        assert len(sockets() - before) == (0 if server.peer is None else 1)
