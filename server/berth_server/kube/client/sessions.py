"""Keeps the connection pools and the credentials of a `Connection` up to date, without interrupting any request.

Tokens expire and certificates are rotated while the process runs. A new token works on the connections that are open.
New TLS settings need new connections, but a watch may use an old connection for a long time.

So a *session* has the connection pools for one TLS configuration. New requests use the current session. A session that
was replaced is retired, and is closed once no request uses it.

Each session creates and closes its own `Sockets`.
"""

import asyncio
import socket
import ssl
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final
from weakref import WeakSet

import aiohttp

from berth_server.kube.client.credentials import Credentials, CredentialsError, Source
from berth_server.kube.client.exchange import Route
from berth_server.kube.client.tls import TlsError

CONNECTIONS: Final = 2048
"""The size of the connection pool: above what the watches, Events and all write slots need, even if writes stall."""
RESERVED_CONNECTIONS: Final = 4
"""A separate pool for the Lease, so that a renewal never waits for a connection behind other requests."""
_RENEW_PAUSE_SECONDS: Final = 5.0
"""The minimum time between reloads of the credentials, so that a failing plugin is not run for every request."""
_RENEW_SECONDS: Final = 60.0
"""The timeout of a reload, so that a plugin that waits for input cannot block requests forever."""


class SessionKeeper:
    """Owns the current session and the retired ones. Call `load_credentials` first.

    A request calls `acquire` before it uses a session, and `release` afterwards. A retired session stays open between
    these calls, because a read from a closed session would hang.
    """

    def __init__(self, source: Source) -> None:
        self.source = source
        self.renewal_error = ""
        """Why the last reload of the credentials failed; empty if it succeeded."""
        self._current: HttpSession | None = None
        self._retired: list[HttpSession] = []
        self._renewing = asyncio.Lock()
        self._renewed_at = -_RENEW_PAUSE_SECONDS  # long enough ago to allow the first reload at once

    @property
    def current(self) -> "HttpSession":
        """The session for new requests."""
        assert self._current is not None, "the connection is not open"
        return self._current

    def is_active(self, session: "HttpSession") -> bool:
        """Whether the session is neither retired nor closed."""
        return session is self._current and not session.http.closed

    def replace_pools(self) -> None:
        """Retire the current session, so that new requests open new connections with the same credentials."""
        old = self.current
        self._current = HttpSession(old.credentials, old.tls)
        self._retired.append(old)

    def acquire(self, session: "HttpSession") -> None:
        """Record that a request starts to use the session."""
        session.running_requests += 1

    async def release(self, session: "HttpSession") -> None:
        """Record that a request has ended, and close the retired sessions that no request uses any more."""
        session.running_requests -= 1
        if self._retired:
            await self._close_unused_sessions()

    async def close(self) -> None:
        """Close all sessions."""
        for session in (self.current, *self._retired):
            await session.close()

    async def _close_unused_sessions(self) -> None:
        # Search again after each await, because other requests change the list meanwhile.
        while (unused := self._find_unused_session()) is not None:
            self._retired.remove(unused)
            await asyncio.shield(unused.close())  # if the caller is cancelled, nobody else would close it

    def _find_unused_session(self) -> "HttpSession | None":
        for session in self._retired:
            if session.running_requests == 0:
                return session
        return None

    # --- credentials --------------------------------------------------------------------------------------------------

    def are_credentials_due(self) -> bool:
        """Whether it is time to reload the credentials, for example because a token is about to expire."""
        reload_at = self.current.credentials.reload_at
        return reload_at is not None and datetime.now(UTC) >= reload_at

    async def renew_credentials(self) -> None:
        """Reload the credentials, unless they were just reloaded. On failure, keep the old ones, which may work."""
        async with self._renewing:
            now = asyncio.get_running_loop().time()
            if now - self._renewed_at < _RENEW_PAUSE_SECONDS:
                return
            self._renewed_at = now

            try:
                async with asyncio.timeout(_RENEW_SECONDS):
                    await self.load_credentials()
                self.renewal_error = ""
            except CredentialsError as error:
                self.renewal_error = str(error)
            except TimeoutError:
                self.renewal_error = f"cannot load cluster credentials from {self.source}: timed out"

    async def load_credentials(self) -> None:
        """Read the credentials from their source, and use them for new requests. Raises CredentialsError."""
        fresh = await self.source.read()
        if self._current is None:
            self._open_first_session(fresh)
        else:
            await self._switch_credentials(fresh)

    def _open_first_session(self, credentials: Credentials) -> None:
        # Pin the context, so that a later `kubectl config use-context` does not affect this process.
        self.source = replace(self.source, context=credentials.context)
        self._current = self._new_session(credentials)

    async def _switch_credentials(self, fresh: Credentials) -> None:
        old = self.current
        if old.credentials.server != fresh.server:
            raise CredentialsError(f"{self.source} now names another server, {fresh.server}: restart to use it")
        if old.credentials.tls == fresh.tls:
            old.update_credentials(fresh)  # the open connections remain usable
            return

        self._current = self._new_session(fresh)
        self._retired.append(old)
        await self._close_unused_sessions()

    def _new_session(self, credentials: Credentials) -> "HttpSession":
        try:
            return HttpSession(credentials, credentials.tls.context())
        except TlsError as error:
            raise CredentialsError(f"cannot load cluster credentials from {self.source}: {error}") from None


class HttpSession:
    """The connection pools for one TLS configuration, and the credentials that requests send."""

    def __init__(self, credentials: Credentials, tls: ssl.SSLContext) -> None:
        self.credentials = credentials
        self.tls = tls
        self.route = Route(credentials)
        """Sends the writes."""
        self.running_requests = 0
        self._sockets = Sockets()
        self.http = self._new_pool(CONNECTIONS)
        self._reserved_http = self._new_pool(RESERVED_CONNECTIONS)

    def _new_pool(self, size: int) -> aiohttp.ClientSession:
        # `trust_env` stays off. With it, aiohttp looks up netrc and proxy settings in a thread for every request, which
        # costs more than the request. Credentials in a netrc file would also make every request with a token fail.
        return aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=size, ssl=self.tls, socket_factory=self._sockets.create),
            cookie_jar=aiohttp.DummyCookieJar(),
        )

    def pool(self, *, reserved: bool) -> aiohttp.ClientSession:
        """Return the pool for the Lease if `reserved` is set, and otherwise the pool for all other requests."""
        return self._reserved_http if reserved else self.http

    def update_credentials(self, credentials: Credentials) -> None:
        """Switch to credentials that have the same TLS settings."""
        self.credentials = credentials
        self.route = Route(credentials)

    async def close(self) -> None:
        """Close both pools and all their sockets."""
        await self.http.close()
        await self._reserved_http.close()
        await self._sockets.close()


UNACKNOWLEDGED_SECONDS: Final = 2.0
"""The kernel drops a connection whose data is unacknowledged for this long.

Without this limit, the kernel would retransmit for 15 minutes, even after the socket is closed. A former leader's write
could then arrive when a network partition heals.
"""
_IDLE_SECONDS: Final = 10
_TCP_OPTIONS: Final = {
    "TCP_USER_TIMEOUT": round(UNACKNOWLEDGED_SECONDS * 1000),  # RFC 5482
    # A watch sends nothing, so only keepalive probes show that its peer is gone. They do within 14 s.
    "TCP_KEEPIDLE": _IDLE_SECONDS,
    "TCP_KEEPALIVE": _IDLE_SECONDS,  # the same on macOS
    "TCP_KEEPINTVL": 2,
    "TCP_KEEPCNT": 2,
}
"""The socket options, by name and not by constant, because each operating system lacks some of them."""
_CLOSING_STEPS: Final = 100
"""A limit on the iterations of the event loop that `close` waits. The loop needs about three."""


class Sockets:
    """Creates the sockets for aiohttp, and closes those that aiohttp leaves open.

    They give up on a dead peer within seconds, and none outlives its session.
    """

    def __init__(self) -> None:
        self._created: WeakSet[socket.socket] = WeakSet()

    def create(self, address: tuple[Any, ...]) -> socket.socket:
        """Return a new socket for a result of `getaddrinfo`."""
        family, socket_type, protocol, *_ = address
        created = socket.socket(family, socket_type, protocol)
        created.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _TCP_OPTIONS.items():
            if hasattr(socket, name):
                created.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        self._created.add(created)
        return created

    async def close(self) -> None:
        """End all connections, and wait until the event loop has closed their sockets.

        When a request is cancelled before its response, aiohttp starts a graceful TLS shutdown and forgets the
        connection. The event loop would then fail to close, unless the server happened to answer in time.
        """
        for opened in self._open_sockets():
            with suppress(OSError):  # it is not connected
                opened.shutdown(socket.SHUT_RDWR)
        for _ in range(_CLOSING_STEPS):
            if not self._open_sockets():
                return
            await asyncio.sleep(0)

    def _open_sockets(self) -> list[socket.socket]:
        return [opened for opened in self._created if opened.fileno() >= 0]
