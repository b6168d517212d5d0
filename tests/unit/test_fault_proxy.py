"""The proxy of the test kit leaves no connection behind, because a test's event loop closes right after it."""

import asyncio
import socket
import ssl
from contextlib import closing, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
import trustme

from testkit.cluster.proxy import Exchange, Request
from testkit.fakes.clock import rest

REQUEST = Request("GET", "/livez", b"GET /livez HTTP/1.1\r\nHost: test\r\n\r\n", b"")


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


@pytest.mark.parametrize("turns", range(10), ids="after {} turns".format)
async def test_an_exchange_that_is_cancelled_while_it_connects_closes_at_once(turns):
    with closing(SilentServer()) as server:
        before, exchange = sockets(), Exchange(REQUEST, None, SimpleNamespace(url=server.url))
        sending = asyncio.create_task(exchange.send())
        for _ in range(turns):
            await asyncio.sleep(0)
            server.step()
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)
        exchange.close()
        await rest()
        assert len(sockets() - before) == (0 if server.peer is None else 1)
