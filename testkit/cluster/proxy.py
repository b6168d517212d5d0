"""A proxy in front of the API server that injects network faults into selected requests.

Each connection carries one request. Other requests, including watches, pass unchanged. The faults are in `faults` and
`watch_faults`. The proxy never drops an event of a watch and then goes on, because no client could notice that. A seed
fixes the order of the faults, but not which request meets which fault.
"""

import asyncio
import re
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from urllib.parse import urlsplit

import aiohttp
import msgspec

from testkit.cluster.http_client import http_client
from testkit.cluster.processes import Cluster, unverified
from testkit.cluster.tcp_proxy import BaseProxy, running_proxy

_CHUNKED = b"Transfer-Encoding: chunked\r\n"
_CHUNK_SIZE = re.compile(rb"([0-9a-f]+)\r\n")


@dataclass(frozen=True)
class Request:
    """What the client sent."""

    method: str
    target: str
    head: bytes
    body: bytes

    @property
    def is_watch(self) -> bool:
        return "watch=1" in self.target

    def is_watch_of(self, plural: str) -> bool:
        return self.is_watch and f"/{plural}?" in self.target

    def is_list_of(self, plural: str) -> bool:
        """Whether it lists that kind, and does not only ask for the newest version."""
        lists = self.method == "GET" and not self.is_watch and f"/{plural}?" in self.target
        return lists and re.search(r"\blimit=1\b", self.target) is None

    @property
    def is_assignment(self) -> bool:
        """Whether it assigns a Run or binds a Pod."""
        if "dryRun=" in self.target:
            return False
        return "/binding?" in self.target or (self.method == "PATCH" and b'"assignedPodUID":"' in self.body)

    @property
    def is_message(self) -> bool:
        """Whether it writes the status message that explains why a Run is pending."""
        return self.method == "PATCH" and b" runtime pods: " in self.body

    @property
    def is_fence(self) -> bool:
        """Whether it invalidates an assignment whose outcome is unknown."""
        return self.method == "PATCH" and b"was unknown: scheduling again" in self.body


@dataclass(eq=False)
class Exchange:
    """One request in flight. `code` is the status of the forwarded response, or 0 until it arrives.

    If `silent`, the response is read but not forwarded. `rewrite` transforms each chunk of the response, and must keep
    its length, which the response declares.
    """

    request: Request
    client: asyncio.StreamWriter
    cluster: Cluster
    silent: bool = False
    rewrite: Callable[[bytes], bytes] = bytes
    code: int = 0
    _reader: asyncio.StreamReader | None = field(default=None, repr=False)
    _writer: asyncio.StreamWriter | None = field(default=None, repr=False)

    async def send(self, *, withheld: int = 0) -> None:
        """Send the request to the server, except for the last `withheld` bytes of its body."""
        url = urlsplit(self.cluster.url)
        self._reader, self._writer = await asyncio.open_connection(url.hostname, url.port)
        # A step of its own, so that `close` has the connection if the handshake is cancelled.
        await self._writer.start_tls(unverified())
        body = self.request.body
        self._writer.write(self.request.head + (body[:-withheld] if withheld else body))
        await self._writer.drain()

    async def send_rest(self, withheld: int = 1) -> None:
        """Send what was withheld."""
        assert self._writer is not None
        self._writer.write(self.request.body[-withheld:])
        await self._writer.drain()

    async def answer(self) -> bytes:
        """Read the server's response until it ends or the connection breaks, without forwarding it."""
        assert self._reader is not None
        found = b""
        with suppress(OSError):
            while chunk := await self._reader.read(65536):
                found += chunk
        return found

    async def relay(self) -> None:
        """Stream the server's response to the client."""
        assert self._reader is not None
        while chunk := await self._reader.read(65536):
            self.code = self.code or int(chunk.split(b" ", 2)[1])
            if not self.silent:
                self.client.write(self.rewrite(chunk))
                await self.client.drain()
        if self.silent:
            # The server ended the stream, and the client must not see that either.
            await asyncio.Event().wait()

    async def bursts(self) -> AsyncIterator[list[bytes]]:
        """Forward the headers of a watch response, and yield its lines in batches as they arrive.

        The caller writes them to `client` without chunked encoding.
        """
        assert self._reader is not None
        head = await self._reader.readuntil(b"\r\n\r\n")
        self.client.write(head.replace(_CHUNKED, b""))
        if _CHUNKED not in head:
            self.client.write(await self.answer())
            return
        framed, text = b"", b""
        while more := await self._reader.read(2**20):
            framed += more
            while (size := _CHUNK_SIZE.match(framed)) and len(framed) >= (end := size.end() + int(size[1], 16)) + 2:
                text, framed = text + framed[size.end() : end], framed[end + 2 :]
            *lines, text = text.split(b"\n")
            if lines:
                yield lines

    async def reply(self, code: int, body: object, *, retry_after: str = "") -> None:
        """Respond to the client in place of the server."""
        data = msgspec.json.encode(body) + b"\n"
        extra = f"Retry-After: {retry_after}\r\n" if retry_after else ""
        head = f"HTTP/1.1 {code} X\r\nContent-Type: application/json\r\nContent-Length: {len(data)}\r\n{extra}"
        self.client.write(f"{head}Connection: close\r\n\r\n".encode() + data)
        await self.client.drain()

    def reset(self) -> None:
        """Reset the client connection, and close the server connection."""
        if not self.client.is_closing():
            # With a linger time of 0 the kernel sends RST instead of FIN.
            linger = struct.pack("ii", 1, 0)
            self.client.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        self.client.transport.abort()
        self.close()

    def close(self) -> None:
        """Close the server connection."""
        if self._writer is not None:
            # Skip the TLS shutdown: nothing would await it, so the event loop would close before the connection.
            self._writer.transport.abort()


Fault = Callable[[Exchange], Awaitable[None]]


@dataclass(eq=False)
class _Chosen:
    match: Callable[[Request], bool]
    fault: Fault
    times: int


class Proxy(BaseProxy):
    """Injects faults. `open` holds the exchanges in progress, and `seen` the requests that `on` matched."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.url = ""
        self.open: set[Exchange] = set()
        self.seen: list[Request] = []
        self._cluster = cluster
        self._chosen: list[_Chosen] = []
        self._standing: list[tuple[Callable[[Request], bool], Fault]] = []

    def on(self, match: Callable[[Request], bool], fault: Fault, *, times: int = 1) -> None:
        """Inject `fault` into the next `times` matching requests. Faults with the same `match` apply in call order."""
        self._chosen.append(_Chosen(match, fault, times))

    def always(self, match: Callable[[Request], bool], fault: Fault) -> None:
        """Inject `fault` into every matching request that `on` does not match. These are not recorded in `seen`."""
        self._standing.append((match, fault))

    @property
    def watches(self) -> list[Exchange]:
        return [each for each in self.open if each.request.is_watch]

    async def _carry(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        exchange = Exchange(await _read(reader), client, self._cluster)
        self.open.add(exchange)
        try:
            await self._fault_of(exchange.request)(exchange)
        finally:
            self.open.discard(exchange)
            exchange.close()

    def _fault_of(self, request: Request) -> Fault:
        for chosen in self._chosen:
            if chosen.match(request):
                chosen.times -= 1
                if not chosen.times:
                    self._chosen.remove(chosen)
                self.seen.append(request)
                return chosen.fault
        return next((fault for match, fault in self._standing if match(request)), passing)


async def passing(exchange: Exchange) -> None:
    """Forward the request and its response unchanged."""
    try:
        await exchange.send()
    except OSError:
        exchange.reset()
        return
    await exchange.relay()


@asynccontextmanager
async def pooling() -> AsyncIterator[Fault]:
    """Yield a handler that forwards requests over pooled connections, as a TLS handshake costs more than a write.

    Use it only for requests whose response is one JSON object.
    """

    async def pooled(exchange: Exchange) -> None:
        request = exchange.request
        headers = dict(line.split(": ", 1) for line in request.head.decode().split("\r\n")[1:-2])
        del headers["Connection"]
        url = exchange.cluster.url + request.target
        try:
            async with session.request(request.method, url, headers=headers, data=request.body) as answer:
                body = msgspec.Raw(await answer.read())
        except aiohttp.ClientError:
            exchange.reset()
            return
        exchange.code = answer.status
        await exchange.reply(answer.status, body, retry_after=answer.headers.get("Retry-After", ""))

    async with http_client(limit=0) as session:
        yield pooled


async def _read(reader: asyncio.StreamReader) -> Request:
    head = await reader.readuntil(b"\r\n\r\n")
    first, *lines = head.decode().split("\r\n")[:-2]
    method, target, _ = first.split(" ")
    kept, length = [first], 0
    for line in lines:
        name, _, value = line.partition(":")
        if name.lower() == "content-length":
            length = int(value)
        if name.lower() not in {"connection", "keep-alive"}:
            kept.append(line)
    body = await reader.readexactly(length)
    return Request(method, target, "\r\n".join([*kept, "Connection: close", "", ""]).encode(), body)


@asynccontextmanager
async def proxying(cluster: Cluster, *, tls: ssl.SSLContext | None = None) -> AsyncIterator[Proxy]:
    """Run a proxy; its `url` speaks plain HTTP unless there is `tls`."""
    async with running_proxy(Proxy(cluster), tls=tls) as proxy:
        proxy.url = f"{'https' if tls else 'http'}://127.0.0.1:{proxy.port}"
        yield proxy
