"""A proxy that passes TCP connections on to a local port, as kube-proxy does for a Service."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import TypeVar


class TcpProxy:
    """`leads_to` returns the port for each new connection, or raises OSError to close it."""

    def __init__(self, leads_to: Callable[[], int]) -> None:
        self.port = 0
        self._leads_to = leads_to
        self._tasks: set[asyncio.Task[None]] = set()

    async def serve(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        """Handle one client connection."""
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        try:
            await self._carry(reader, client)
        except (OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            pass
        finally:
            client.close()
            self._tasks.discard(task)

    async def stop(self) -> None:
        """Close all open tunnels."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _carry(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        await self._tunnel(reader, client)

    async def _tunnel(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter, greeting: bytes = b"") -> None:
        there, server = await asyncio.open_connection("127.0.0.1", self._leads_to())
        client.write(greeting)
        try:
            await asyncio.gather(_pump(reader, server), _pump(there, client))
        finally:
            server.close()


AnyProxy = TypeVar("AnyProxy", bound=TcpProxy)


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while chunk := await reader.read(65536):
        writer.write(chunk)
        await writer.drain()
    writer.close()


@asynccontextmanager
async def running_proxy(proxy: AnyProxy, *, tls: ssl.SSLContext | None = None) -> AsyncIterator[AnyProxy]:
    """Run the proxy on a free port, over HTTPS if `tls` is given."""
    server = await asyncio.start_server(proxy.serve, "127.0.0.1", 0, ssl=tls)
    proxy.port = server.sockets[0].getsockname()[1]
    try:
        yield proxy
    finally:
        server.close()
        await proxy.stop()
        with suppress(TimeoutError):
            await asyncio.wait_for(server.wait_closed(), 1)
