"""An HTTP CONNECT proxy, like a corporate proxy in front of a cluster.

It ignores the requested host and connects every tunnel to one local port.
"""

import asyncio
import base64

from testkit.cluster.tcp_proxy import TcpProxy

_DENIED = b"HTTP/1.1 407 Proxy Authentication Required\r\nProxy-Authenticate: Basic\r\nContent-Length: 0\r\n\r\n"
_DONE = b"HTTP/1.1 200 Connection established\r\n\r\n"


class ConnectProxy(TcpProxy):
    """Tunnels to `port`, and records the request headers in `heads`. If `silent`, it never responds to CONNECT.

    `users` holds the accepted "user:password" pairs. If it is empty, no credentials are needed.
    """

    def __init__(self, port: int, *, users: frozenset[str] = frozenset(), silent: bool = False) -> None:
        super().__init__(lambda: port)
        self.heads: list[str] = []
        self._headers = {f"Basic {base64.b64encode(user.encode()).decode()}" for user in users}
        self._silent = silent

    async def _carry(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        self.heads.append(head)
        if self._silent:
            await asyncio.Event().wait()
        if self._headers and not any(f"Proxy-Authorization: {header}\r\n" in head for header in self._headers):
            client.write(_DENIED)
            return
        assert head.startswith("CONNECT "), head
        await self._tunnel(reader, client, _DONE)
