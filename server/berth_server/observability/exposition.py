"""Serves the metrics over HTTP or HTTPS, for Prometheus. Threads of its own: it must not touch the event loop.

With a token file a scrape needs `Authorization: Bearer <what the file holds>`, as Prometheus sends with
`authorization.credentials_file`. The file is read at each scrape, so that it can be replaced at any time.
"""

import hmac
import socket
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from socketserver import ThreadingMixIn
from threading import Lock, Thread
from typing import Any, Final
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

from prometheus_client import CollectorRegistry, make_wsgi_app

App = Callable[[dict[str, Any], Callable[..., Any]], Iterable[bytes]]
MAX_CONNECTIONS: Final = 64
_REFUSED: Final = b"the metrics require a token: send Authorization: Bearer TOKEN\n"
_HANDSHAKE_SECONDS: Final = 10.0


class ExpositionError(Exception):
    """The address can't be served on, or a file can't be used. The message is one sentence for the operator."""


@dataclass(frozen=True, slots=True)
class Pair:
    """PEM files of a certificate and its key. `client_ca`: whoever scrapes must have a certificate of one of these."""

    certificate: Path
    key: Path
    client_ca: Path | None = None


@dataclass(frozen=True, slots=True)
class Exposition:
    """A running endpoint. `port` is the real one, also when 0 was asked for."""

    port: int
    _server: WSGIServer
    _thread: Thread

    def close(self) -> None:
        """Stop serving and give the port back."""
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()


def serve_metrics(
    registry: CollectorRegistry,
    host: str,
    port: int,
    *,
    token_file: Path | None = None,
    tls: Pair | None = None,
) -> Exposition:
    """Serve `registry` on http(s)://host:port/metrics. Raises ExpositionError when that is not possible.

    `token_file`: what a scrape must know; None: everybody may scrape. Files are read again when they are needed; what
    can't be used then lets nobody in, or leaves the certificate that was used before.

    The host `::` means every IPv6 and IPv4 address, or every IPv4 address on a machine without IPv6.
    """
    if host == "::" and not socket.has_dualstack_ipv6():
        host = "0.0.0.0"  # noqa: S104 -- the caller asked for every address
    app: App = make_wsgi_app(registry)
    if token_file is not None:
        _token_in(token_file)
        app = _for_those_who_know(token_file, app)
    encryption = None if tls is None else _Encryption(tls)
    try:
        server = make_server(host, port, app, _server_of(host, encryption), handler_class=_Silent)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise ExpositionError(f"cannot serve metrics on {host}:{port}: {reason}") from error
    thread = Thread(target=server.serve_forever, name="metrics", daemon=True)
    thread.start()
    return Exposition(server.server_port, server, thread)


def _token_in(file: Path) -> bytes:
    """Return what the file holds. Raises ExpositionError if that is nothing."""
    try:
        token = file.read_bytes().strip()
    except OSError as error:
        raise ExpositionError(
            f"cannot read the metrics token {file}: {(error.strerror or str(error)).lower()}"
        ) from None
    if not token:
        raise ExpositionError(f"the metrics token {file} is empty: write a token into it")
    return token


def _for_those_who_know(file: Path, app: App) -> App:
    def guarded(environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        scheme, _, given = environ.get("HTTP_AUTHORIZATION", "").partition(" ")
        try:
            known = scheme.lower() == "bearer" and hmac.compare_digest(given.strip().encode(), _token_in(file))
        except ExpositionError:
            # A file that is gone for a moment lets nobody in.
            known = False
        if known:
            return app(environ, start_response)
        start_response("401 Unauthorized", [("WWW-Authenticate", "Bearer"), ("Content-Type", "text/plain")])
        return [_REFUSED]

    return guarded


class _Encryption:
    """TLS for each new connection, with the files as they are by then."""

    def __init__(self, files: Pair) -> None:
        """Read them. Raises ExpositionError."""
        self._files = files
        try:
            self._context = self._read()
        except OSError as error:
            raise ExpositionError(f"cannot serve metrics with the certificate {files.certificate}: {error}") from None

    def around(self, plain: socket.socket) -> ssl.SSLSocket:
        """Encrypt a connection. The handshake is left to the thread that reads from it."""
        # A pair that is half written leaves the old one in force.
        with suppress(OSError):
            self._context = self._read()
        return self._context.wrap_socket(plain, server_side=True, do_handshake_on_connect=False)

    def _read(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(self._files.certificate, self._files.key)
        if self._files.client_ca is not None:
            context.load_verify_locations(self._files.client_ca)
            context.verify_mode = ssl.CERT_REQUIRED
        return context


class _Connections:
    """Bounds the connections, each of which has a thread. The oldest gives way, so idle ones keep no scrape out."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._open: list[socket.socket] = []

    def opened(self, connection: socket.socket) -> None:
        with self._lock, suppress(OSError):
            self._open.append(connection)
            if len(self._open) > MAX_CONNECTIONS:
                # Not SSLSocket.shutdown, which would take TLS away under the thread that reads.
                socket.socket.shutdown(self._open.pop(0), socket.SHUT_RDWR)

    def closing(self, connection: socket.socket) -> None:
        with self._lock, suppress(ValueError):
            self._open.remove(connection)


def _server_of(host: str, encryption: _Encryption | None) -> type[WSGIServer]:
    connections = _Connections()

    class Threaded(ThreadingMixIn, WSGIServer):
        """One thread a connection."""

        daemon_threads = True
        request_queue_size = socket.SOMAXCONN
        address_family = socket.AF_INET6 if ":" in host else socket.AF_INET

        def server_bind(self) -> None:
            """Bind, and accept IPv4 on `::` whatever the system's default is."""
            if host == "::":
                self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            super().server_bind()

        def get_request(self) -> tuple[Any, Any]:
            """Accept a connection."""
            connection, address = super().get_request()
            if encryption is not None:
                connection = encryption.around(connection)
            connections.opened(connection)
            return connection, address

        def shutdown_request(self, request: Any) -> None:
            """Close a connection."""
            connections.closing(request)
            super().shutdown_request(request)

        def handle_error(self, request: Any, client_address: Any) -> None:
            """Say nothing: a caller that has no certificate, or goes away, is no fault of ours."""

    return Threaded


class _Silent(WSGIRequestHandler):
    """Logs nothing: a scrape is no event."""

    timeout = _HANDSHAKE_SECONDS

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 -- as in the library
        """Say nothing."""
