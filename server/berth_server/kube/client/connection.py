"""The HTTP connection to the API server, including the renewal of its credentials.

It uses aiohttp directly, which is several times cheaper than the typed calls of kubernetes-asyncio. It never retries a
write that may have been applied, and leaves the meaning of status codes to the caller.
"""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import lru_cache, partial
from typing import Any, Final, Self, TypeVar
from urllib.parse import urlencode
from weakref import WeakSet

import aiohttp
from aiohttp.http import HttpProcessingError
from yarl import URL

from berth.io_log import IO_LOG
from berth_server.api.ports import FencedError, KubeError, RefusedError
from berth_server.kube.client.credentials import Credentials, CredentialsError, Source
from berth_server.kube.client.exchange import Response, Route, abort
from berth_server.kube.client.outages import outage
from berth_server.kube.client.tls import TlsError
from berth_server.objects.frozen import Mutable

T = TypeVar("T")
CONNECTIONS: Final = 2048
"""The size of the connection pool: above what the watches, Events and all write slots need, even if writes stall."""
RESERVED_CONNECTIONS: Final = 4
"""A separate pool for the Lease, so that a renewal never waits for a connection behind other requests."""
CONNECT_SECONDS: Final = 5.0
WRITE_CONNECT_SECONDS: Final = 2.0
"""How long a leader's write may wait for a connection after the leadership check.

`Timing.write` must be at least the sum of this, UNACKNOWLEDGED_SECONDS and the API server's write timeout.
"""
READ_BUFFER_BYTES: Final = 2**21
"""Larger than etcd's limit on an object, so that a watch event fits in the buffer."""
READ_TIMEOUT_SECONDS: Final = 60.0
_RENEW_PAUSE_SECONDS: Final = 5.0
"""The minimum time between reloads of the credentials, so that a failing plugin is not run for every request."""
_RENEW_SECONDS: Final = 60.0
"""The timeout of a reload, so that a plugin that waits for input cannot block requests forever."""
_UNAUTHORIZED: Final = 401
_OUTAGES: Final = (aiohttp.ClientError, HttpProcessingError, OSError)
JSON_TYPE: Final = "application/json"
MERGE_PATCH: Final = "application/merge-patch+json"
STRATEGIC_PATCH: Final = "application/strategic-merge-patch+json"
_METADATA: Final = "application/json;as=PartialObjectMetadata{};g=meta.k8s.io;v=v1"
METADATA_ONLY: Final = _METADATA.format("")
METADATA_LIST: Final = _METADATA.format("List")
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
_NEARLY: Final = 0.95
"""A request that fails after this share of its timeout counts as timed out.

The share is below 1 because the caller's own timeout may cancel the request just before.
"""
_CLOSING_STEPS: Final = 100
"""A limit on the iterations of the event loop that `close` waits. The loop needs about three."""


class Sockets:
    """Creates the sockets for aiohttp, and closes those that aiohttp leaves open."""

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
        for opened in self._open():
            with suppress(OSError):  # it is not connected
                opened.shutdown(socket.SHUT_RDWR)
        for _ in range(_CLOSING_STEPS):
            if not self._open():
                return
            await asyncio.sleep(0)

    def _open(self) -> list[socket.socket]:
        return [opened for opened in self._created if opened.fileno() >= 0]


class _Session(Mutable, eq=False):
    """The connection pools for one TLS configuration. `running` counts the requests that use them."""

    credentials: Credentials
    tls: ssl.SSLContext
    route: Route
    """Sends the writes."""
    http: aiohttp.ClientSession
    reserved: aiohttp.ClientSession
    """The separate pool for the Lease."""
    sockets: Sockets
    running: int = 0

    def pool(self, *, reserved: bool) -> aiohttp.ClientSession:
        return self.reserved if reserved else self.http

    async def close(self) -> None:
        await self.http.close()
        await self.reserved.close()
        await self.sockets.close()


class _Stream(Mutable, eq=False):
    """An open watch. `age` returns the seconds since it last received data, and `abort` makes it fail."""

    age: Callable[[], float]
    abort: Callable[[], None]


def _session(credentials: Credentials, tls: ssl.SSLContext) -> _Session:
    """Create the connection pools for the credentials."""
    sockets = Sockets()

    def pool(limit: int) -> aiohttp.ClientSession:
        # With `trust_env`, aiohttp looks up netrc and proxy settings in a thread for every request, which costs more
        # than the request. Credentials in a netrc file would also make every request with a token fail.
        return aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=limit, ssl=tls, socket_factory=sockets.create),
            cookie_jar=aiohttp.DummyCookieJar(),
            read_bufsize=READ_BUFFER_BYTES,
        )

    return _Session(credentials, tls, Route(credentials), pool(CONNECTIONS), pool(RESERVED_CONNECTIONS), sockets)


def _target(path: str, params: Mapping[str, str] | None) -> str:
    return f"{path}?{urlencode(params)}" if params else path


@lru_cache(maxsize=16)
def _limits(total: float, connect: float | None) -> aiohttp.ClientTimeout:
    return aiohttp.ClientTimeout(total=total, connect=connect, sock_connect=CONNECT_SECONDS)


def _no_check() -> None:
    """Allow a request that needs no leadership."""


def _always(_extra_seconds: float) -> bool:
    """The default for `may_write`: allow every write."""
    return True


class Connection:
    """Sends requests to the API server. Open it with `async with`, and use it on one event loop.

    `trace_headers` returns the trace context for each request. `may_write` is the leadership check, or "fence". It is
    called twice for each write: before the write waits for a connection, and again when it is sent on the socket.
    The process may be suspended in between, and resume long after its Lease has expired. Its argument is the write's
    `extra_seconds`.
    """

    def __init__(
        self,
        source: Source,
        user_agent: str,
        trace_headers: Callable[[], Mapping[str, str]] = dict,
        *,
        may_write: Callable[[float], bool] = _always,
    ) -> None:
        self._source = source
        self._user_agent = user_agent
        self._trace_headers = trace_headers
        self._may_write = may_write
        self._session: _Session | None = None
        self._retired: list[_Session] = []
        """Replaced sessions. Each is closed when its last request has ended."""
        self._streams: set[_Stream] = set()
        self._renewing = asyncio.Lock()
        self._renewed_at = -_RENEW_PAUSE_SECONDS  # long enough ago to allow the first reload at once
        self._renewal_error = ""
        """Why the last reload of the credentials failed; empty if it succeeded."""
        self.accepts_gzip = False
        """Whether large responses may be compressed. That makes a list cost the API server half as much again."""

    async def __aenter__(self) -> Self:
        await self._load()
        IO_LOG.debug("API server %s, from %s", self.server, f"context {self.context}" if self.context else "this Pod")
        return self

    async def __aexit__(self, *_: object) -> None:
        for session in (self._current, *self._retired):
            await session.close()

    @property
    def server(self) -> str:
        """The URL of the API server, which never changes."""
        return self._current.credentials.server

    @property
    def context(self) -> str:
        """The name of the kubeconfig context. It is empty for the credentials of a Pod."""
        return self._source.context

    @property
    def _current(self) -> _Session:
        assert self._session is not None, "the connection is not open"
        return self._session

    async def request(
        self,
        method: str,
        path: str,
        *,
        params: Mapping[str, str] | None = None,
        body: bytes | None = None,
        content_type: str = JSON_TYPE,
        accept: str = JSON_TYPE,
        seconds: float = READ_TIMEOUT_SECONDS,
        fenced: bool = True,
        reserved: bool = False,
        extra_seconds: float = 0.0,
    ) -> Response:
        """Send a request and return the response, whatever its code. After a 401, retry once with new credentials.

        Pass `fenced=False` for a write that any replica may send, and `reserved=True` to use the pool for the Lease.
        `extra_seconds` is how much longer than usual the API server may take to apply the write.

        Raises:
            RefusedError: With code 0 if no connection was made, so nothing was sent. With code 401 if the credentials
            could not be renewed.
            FencedError: This process may not write.
            UnavailableError: The outcome is unknown, after a timeout or a lost connection.
        """
        target = _target(path, params)
        headers = {"Content-Type": content_type, "Accept": accept}
        is_fenced = fenced and method != "GET"
        limits = _limits(seconds, WRITE_CONNECT_SECONDS if is_fenced else None)
        check = partial(self._check_fence, extra_seconds) if is_fenced else _no_check

        async def read() -> Response:
            async with self._get(target, headers, limits, reserved=reserved) as response:
                return Response.of(response.status, await response.read(), response.headers)

        async def write() -> Response:
            check()
            session = self._current
            pool = session.pool(reserved=reserved).connector
            all_headers = self._headers(session, headers)
            assert pool is not None, "the connection is closed"
            session.running += 1
            try:
                return await session.route.send(pool, method, target, all_headers, body or b"", limits, check)
            finally:
                await self._leave(session)

        loop = asyncio.get_running_loop()
        used = self._current
        began = loop.time()
        try:
            answer = await self._authorized(read if method == "GET" else write, lambda response: response.code)
        except (*_OUTAGES, asyncio.CancelledError) as error:
            IO_LOG.debug("%s %s: %s", method, target, type(error).__name__)
            if loop.time() - began >= seconds * _NEARLY:
                self._reconnect(used, silent_seconds=seconds / 2)
            if isinstance(error, asyncio.CancelledError):
                raise
            raise self._outage(error) from None
        IO_LOG.debug("%s %s: %d, %d bytes in %.3fs", method, target, answer.code, len(answer.body), loop.time() - began)
        return answer

    def _reconnect(self, used: _Session, *, silent_seconds: float) -> None:
        """After a request has timed out, stop relying on the other connections that show no sign of life.

        A load balancer that has lost its API server still answers keepalive probes. So new requests get new pools in
        place of those of `used`, and watches that were silent for `silent_seconds` are aborted. Requests in flight are
        left alone, because aborting a write would make its outcome unknown.
        """
        if used is not self._session or used.http.closed:
            return  # many requests time out together, and the first one has done this
        self._session = _session(used.credentials, used.tls)
        self._retired.append(used)
        for stream in [stream for stream in self._streams if stream.age() >= silent_seconds]:
            self._streams.remove(stream)
            stream.abort()

    @asynccontextmanager
    async def stream(
        self,
        path: str,
        *,
        params: Mapping[str, str],
        accept: str,
        silence: float,
        age: Callable[[], float] = lambda: 0.0,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Open a streaming GET and yield the response, whatever its status code.

        Raises the same errors as `request`. A stream that receives nothing for `silence` seconds times out. It
        fails sooner if a request times out and `age`, the seconds since the caller last got data, shows it silent too.
        """
        # `sock_connect` ends once a proxy is connected, so `connect` must limit the wait for the proxy's response.
        limits = aiohttp.ClientTimeout(total=None, connect=silence, sock_connect=CONNECT_SECONDS, sock_read=silence)
        opened = partial(self._get, _target(path, params), {"Accept": accept}, limits)
        try:
            async with AsyncExitStack() as stack:
                # Until the response arrives there is no connection to abort, so `abort` makes this timeout expire.
                async with asyncio.timeout(None) as opening:
                    # A deadline of 0 is in the past.
                    stream = _Stream(age, abort=partial(opening.reschedule, 0.0))
                    self._streams.add(stream)
                    stack.callback(self._streams.discard, stream)
                    try:
                        response = await self._authorized(
                            lambda: stack.enter_async_context(opened()), lambda response: response.status
                        )
                    except BaseException:
                        self._streams.discard(stream)  # now, because `opening` ends before the stack has unwound
                        raise
                IO_LOG.debug("GET %s: %d", _target(path, params), response.status)
                stream.abort = lambda: abort(response.connection)
                yield response
        except _OUTAGES as error:
            raise self._outage(error) from None

    async def _authorized(self, send: Callable[[], Awaitable[T]], code_of: Callable[[T], int]) -> T:
        """Send a request. After a 401 or a TLS error, which had no effect, retry once with new credentials."""
        aged_at = self._current.credentials.aged_at  # when the credentials are due for a reload
        if aged_at is not None and datetime.now(UTC) >= aged_at:
            await self._renew()
        try:
            if code_of(response := await send()) != _UNAUTHORIZED:
                return response
        except aiohttp.ClientSSLError:
            pass  # the certificates may have been rotated
        await self._renew()
        if code_of(response := await send()) == _UNAUTHORIZED and self._renewal_error:
            raise RefusedError(self._renewal_error, code=_UNAUTHORIZED, reason="Unauthorized")
        return response

    @asynccontextmanager
    async def _get(
        self, target: str, headers: Mapping[str, str], limits: aiohttp.ClientTimeout, *, reserved: bool = False
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        session = self._current
        credentials = session.credentials
        headers = {**headers, "Accept-Encoding": "gzip" if self.accepts_gzip else "identity"}
        session.running += 1
        try:
            async with session.pool(reserved=reserved).get(
                # Kubernetes names need no quoting, so skip the cost of quoting each part of the URL.
                URL(credentials.server + target, encoded=True),
                headers=self._headers(session, headers),
                timeout=limits,
                allow_redirects=False,
                proxy=credentials.proxy,
                server_hostname=credentials.server_name,
            ) as response:
                try:
                    yield response
                finally:
                    abort(response.connection)  # None if the response was read and the connection released
        finally:
            await self._leave(session)

    def _headers(self, session: _Session, own: Mapping[str, str]) -> list[tuple[str, str]]:
        credentials = session.credentials
        headers = {**self._trace_headers(), "User-Agent": self._user_agent, **own}
        if credentials.authorization:
            headers["Authorization"] = credentials.authorization
        return [*headers.items(), *credentials.impersonation]

    def _check_fence(self, extra_seconds: float) -> None:
        if not self._may_write(extra_seconds):
            raise FencedError("this process is not the leader, or its lease is about to expire: nothing was written")

    def _outage(self, error: Exception) -> KubeError:
        used = self._current.credentials
        return outage(error, used.server, str(self._source), used.proxy)

    async def _leave(self, session: _Session) -> None:
        """Record that a request has ended, and close the retired sessions that no request uses any more."""
        session.running -= 1
        if self._retired:
            await self._close_unused()

    # --- credentials ----------------------------------------------------------------------------------------------

    async def _renew(self) -> None:
        """Reload the credentials, unless they were just reloaded. On failure, keep the old ones, which may work."""
        async with self._renewing:
            now = asyncio.get_running_loop().time()
            if now - self._renewed_at < _RENEW_PAUSE_SECONDS:
                return
            self._renewed_at = now
            try:
                async with asyncio.timeout(_RENEW_SECONDS):
                    await self._load()
                self._renewal_error = ""
            except CredentialsError as error:
                self._renewal_error = str(error)
            except TimeoutError:
                self._renewal_error = f"cannot load cluster credentials from {self._source}: timed out"

    async def _load(self) -> None:
        """Load the credentials. If only the token changed, keep the session; new TLS settings need a new session."""
        fresh = await self._source.read()
        old = self._session
        if old is None:
            # Pin the context, so that a later `kubectl config use-context` does not affect this process.
            self._source = replace(self._source, context=fresh.context)
        elif old.credentials.server != fresh.server:
            raise CredentialsError(f"{self._source} now names another server, {fresh.server}: restart to use it")
        if old is not None and old.credentials.tls == fresh.tls:  # the open connections remain usable
            old.credentials = fresh
            old.route = Route(fresh)
            return
        try:
            self._session = _session(fresh, fresh.tls.context())
        except TlsError as error:
            raise CredentialsError(f"cannot load cluster credentials from {self._source}: {error}") from None
        if old is not None:
            # Let running requests finish first: a read from a closed session would hang.
            self._retired.append(old)
            await self._close_unused()

    async def _close_unused(self) -> None:
        while (unused := next((session for session in self._retired if not session.running), None)) is not None:
            self._retired.remove(unused)
            await asyncio.shield(unused.close())  # if the caller is cancelled, nobody else would close it
