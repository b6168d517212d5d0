"""The extender's listener, on aiohttp's low-level server. Certificates are reloaded when their files change."""

import asyncio
import logging
import socket
import ssl
from contextlib import suppress
from typing import Final

from aiohttp import web

from berth_server.config.addresses import TcpAddress
from berth_server.extender.handler import Handler
from berth_server.observability.exposition import Pair

MAX_CONNECTIONS: Final = 4096
IDLE_SECONDS: Final = 120.0
"""Longer than the 90 s of Go's client, so that the server never closes a connection that the client is about to use."""
_HANDSHAKE_SECONDS: Final = 10.0


class ExtenderError(Exception):
    """The extender cannot listen. The message is one sentence for the operator."""


class ExtenderServer:
    """Serves `handler` on one address. `tls` has the PEM files, or is None for HTTP. Needs a running event loop."""

    def __init__(self, handler: Handler, address: TcpAddress, tls: Pair | None) -> None:
        """Bind the address. Raises ExtenderError."""
        assert address.is_loopback or (tls is not None and tls.client_ca is not None), "config.resolve checks this"
        # aiohttp would log a traceback for each request that is not HTTP. Its sender gets status 400.
        silent = logging.Logger(__name__, logging.CRITICAL)  # noqa: LOG001 -- not shared with anything
        self._http = web.Server(
            handler, access_log=None, logger=silent, keepalive_timeout=IDLE_SECONDS, auto_decompress=False
        )
        self._listener: asyncio.Server | None = None
        self._tls = _load_tls_context(tls)
        self._socket = _listen_on(address)
        bound_port = self._socket.getsockname()[1]  # differs from `address.port` if that is 0
        self.address = TcpAddress(address.host, bound_port)

    async def start(self) -> None:
        """Accept connections."""
        self._listener = await asyncio.get_running_loop().create_server(
            self._accept_connection,
            sock=self._socket,
            backlog=socket.SOMAXCONN,
            ssl=self._tls,
            ssl_handshake_timeout=None if self._tls is None else _HANDSHAKE_SECONDS,
        )

    async def stop(self, grace: float = 0.1) -> None:
        """Close the port, and give the requests in progress `grace` seconds. Calling this again has no effect."""
        if self._listener is None:
            self._socket.close()
        else:
            self._listener.close()
        self._http.pre_shutdown()
        await self._http.shutdown(grace)

    def _accept_connection(self) -> asyncio.Protocol:
        # At the limit, close the oldest connection, so that idle clients cannot lock kube-scheduler out.
        connections = self._http.connections
        if len(connections) >= MAX_CONNECTIONS:
            connections[0].force_close()
        return self._http()


def _load_tls_context(files: Pair | None) -> ssl.SSLContext | None:
    if files is None:
        return None
    try:
        return _Reloading(files).context
    except OSError as error:
        raise ExtenderError(f"cannot load the certificates of the extender: {error}") from None


class _Reloading:
    """A TLS context that switches each new connection to the newest valid files."""

    def __init__(self, files: Pair) -> None:
        self._files = files
        self._stamps = self._read_file_stamps()
        self.context = files.context()
        self._newest = self.context
        self.context.sni_callback = self._use_newest_certificate

    def _use_newest_certificate(
        self, connection: ssl.SSLSocket | ssl.SSLObject, _name: str | None, _context: ssl.SSLContext
    ) -> None:
        """Give a connection the newest certificate. `ssl` calls this in each handshake."""
        # Keep the previous certificate while the files are half written.
        with suppress(OSError):
            stamps = self._read_file_stamps()
            if stamps != self._stamps:
                self._newest = self._files.context()
                self._stamps = stamps
        connection.context = self._newest

    def _read_file_stamps(self) -> list[tuple[int, int, int]]:
        """Return a value that changes when one of the files is rewritten or replaced."""
        files = self._files
        stats = [path.stat() for path in (files.certificate, files.key, files.client_ca) if path is not None]
        return [(stat.st_mtime_ns, stat.st_ino, stat.st_size) for stat in stats]


def _listen_on(address: TcpAddress) -> socket.socket:
    try:
        return _create_socket(address)
    except OSError as error:
        # `create_server` appends " (while attempting to bind on address ...)", which the message says already.
        description = error.strerror or str(error)
        reason, _, _ = description.partition(" (")
        raise ExtenderError(f"cannot serve the extender on {address}: {reason.lower()}") from None


def _create_socket(address: TcpAddress) -> socket.socket:
    """Return a listening socket. The host `::` means every address, also on a machine without IPv6."""
    if address.host == "::":
        is_dual_stack = socket.has_dualstack_ipv6()
        return socket.create_server(
            ("", address.port),
            family=socket.AF_INET6 if is_dual_stack else socket.AF_INET,
            dualstack_ipv6=is_dual_stack,
        )
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    return socket.create_server((address.host, address.port), family=family)
