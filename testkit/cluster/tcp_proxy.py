"""The tests' proxy for TCP connections. By default it passes them on to a local port, as kube-proxy does for a Service.

`BaseProxy` accepts and closes the connections. `proxy.Proxy` builds on it to inject faults into HTTP requests.
"""

import asyncio
import ssl
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import TypeVar


class BaseProxy(ABC):
    """Serves each connection with `_carry`. `running_proxy` sets `port`."""

    def __init__(self) -> None:
        self.port = 0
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
        except RuntimeError:
            # uvloop raises this for a write to a closed connection.
            if not client.is_closing():
                raise
        finally:
            client.close()
            self._tasks.discard(task)

    async def stop(self) -> None:
        """Close all open connections."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    @abstractmethod
    async def _carry(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        """Pass the client's bytes on, and the answer back. The connection closes afterwards."""


class TcpProxy(BaseProxy):
    """`leads_to` returns the port for each new connection, or raises OSError to close it.

    `delay` is the least time of a round trip, in seconds.
    """

    def __init__(self, leads_to: Callable[[], int], delay: float = 0.0) -> None:
        super().__init__()
        self._leads_to = leads_to
        self._delay = delay
        self._is_cut = False

    def cut(self) -> None:
        """Pass nothing on any more, not even the end of a connection, as when a network cable is pulled."""
        self._is_cut = True

    async def _carry(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        await self._tunnel(reader, client)

    async def _tunnel(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter, greeting: bytes = b"") -> None:
        there, server = await asyncio.open_connection("127.0.0.1", self._leads_to())
        client.write(greeting)
        try:
            await asyncio.gather(self._pump(reader, server), self._pump(there, client))
        finally:
            server.close()

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while (chunk := await reader.read(65536)) and not self._is_cut:
            if self._delay:
                await asyncio.sleep(self._delay / 2)
            writer.write(chunk)
            await writer.drain()
        if self._is_cut:
            await asyncio.Event().wait()  # until `stop`
        writer.close()


AnyProxy = TypeVar("AnyProxy", bound=BaseProxy)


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
