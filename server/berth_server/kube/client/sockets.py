"""The TCP sockets to the API server. They give up on a dead peer within seconds, and none outlives its session."""

import asyncio
import socket
from contextlib import suppress
from typing import Any, Final
from weakref import WeakSet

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
        for opened in self._open_sockets():
            with suppress(OSError):  # it is not connected
                opened.shutdown(socket.SHUT_RDWR)
        for _ in range(_CLOSING_STEPS):
            if not self._open_sockets():
                return
            await asyncio.sleep(0)

    def _open_sockets(self) -> list[socket.socket]:
        return [opened for opened in self._created if opened.fileno() >= 0]
