"""Sends one write on a pooled connection, and reads its response.

aiohttp still connects, pools, serializes and parses. Only its ClientSession is bypassed, for two reasons. The session
costs a tenth of all CPU that a Pod needs. And it may send a PUT or DELETE again after a lost connection, which hides
that the first outcome is unknown.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from http import HTTPStatus
from typing import Self

import aiohttp
from aiohttp import hdrs
from aiohttp.connector import Connection
from aiohttp.http import StreamWriter
from multidict import CIMultiDict
from yarl import URL

from berth_server.kube.client.credentials import Credentials
from berth_server.objects.frozen import Frozen


class Response(Frozen):
    """An HTTP response, with its Retry-After, Date and Warning headers."""

    code: int
    body: bytes
    retry_after: str | None = None
    date: str | None = None
    warnings: tuple[str, ...] = ()

    @classmethod
    def of(cls, code: int, body: bytes, headers: Mapping[str, str]) -> Self:
        """Keep the headers that Berth reads. `headers` must ignore case."""
        warnings: tuple[str, ...] = ()
        if hdrs.WARNING in headers:  # it may be repeated
            warnings = tuple(value for name, value in headers.items() if name.lower() == "warning")
        return cls(code, body, headers.get(hdrs.RETRY_AFTER), headers.get(hdrs.DATE), warnings)


class Route:
    """Sends writes to one API server, with the address and proxy prepared once. Needs a running event loop."""

    def __init__(self, credentials: Credentials) -> None:
        url = URL(credentials.server, encoded=True)
        proxy = credentials.proxy
        self._loop = asyncio.get_running_loop()
        # This request is never sent. The connector reads the address and the proxy from it, and adds the proxy's
        # password to its headers.
        self._template = aiohttp.ClientRequest(
            hdrs.METH_POST,
            url,
            skip_auto_headers=(hdrs.ACCEPT_ENCODING,),
            loop=self._loop,
            proxy=URL(proxy) if proxy else None,
            server_hostname=credentials.server_name,
        )

        # For plain HTTP, a proxy opens no tunnel, so the request line must have the whole URL and not only the path.
        needs_whole_url = proxy and not self._template.is_ssl()
        prefix = str(self._template.url) if needs_whole_url else url.raw_path
        self._target_prefix = prefix.removesuffix("/")

    async def send(
        self,
        pool: aiohttp.BaseConnector,
        method: str,
        target: str,
        headers: Iterable[tuple[str, str]],
        body: bytes,
        timeouts: aiohttp.ClientTimeout,
        before_sending: Callable[[], None],
    ) -> Response:
        """Send the request at most once. Raises the errors of aiohttp, and those of `before_sending`.

        No await suspends between `before_sending` and the write to the socket.
        """
        async with asyncio.timeout(timeouts.total):
            connection = await self._connect(pool, timeouts)
            try:
                request_line = f"{method} {self._target_prefix}{target} HTTP/1.1"
                all_headers = self._all_headers(headers, body)
                before_sending()
                response = await self._exchange(connection, request_line, all_headers, body)
            except BaseException:
                abort(connection)
                connection.close()
                raise
            connection.release()
            return response

    async def _connect(self, pool: aiohttp.BaseConnector, timeouts: aiohttp.ClientTimeout) -> Connection:
        try:
            return await pool.connect(self._template, traces=[], timeout=timeouts)
        except TimeoutError as error:
            # This type tells the caller that nothing was sent.
            raise aiohttp.ConnectionTimeoutError from error

    def _all_headers(self, headers: Iterable[tuple[str, str]], body: bytes) -> CIMultiDict[str]:
        all_headers = CIMultiDict(self._template.headers)
        all_headers.update(headers)
        all_headers[hdrs.CONTENT_LENGTH] = str(len(body))
        return all_headers

    async def _exchange(self, connection: Connection, line: str, headers: CIMultiDict[str], body: bytes) -> Response:
        protocol = connection.protocol
        assert protocol is not None
        protocol.set_response_params(read_until_eof=True)

        writer = StreamWriter(protocol, self._loop)
        await writer.write_headers(line, headers)
        await writer.write_eof(body)

        message, payload = await protocol.read()
        while message.code < HTTPStatus.OK:  # skip interim responses, such as 100 Continue
            message, payload = await protocol.read()
        return Response.of(message.code, await payload.read(), message.headers)


def abort(connection: Connection | None) -> None:
    """Abort a connection whose response was not read completely.

    Otherwise aiohttp would start a graceful TLS shutdown, which neither `close` nor the event loop waits for.
    """
    if connection is not None and connection.transport is not None:
        connection.transport.abort()
