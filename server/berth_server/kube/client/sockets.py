"""The TCP sockets of a connection to the API server."""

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
_USER_TIMEOUT: Final[int | None] = getattr(socket, "TCP_USER_TIMEOUT", None)
"""The TCP user timeout option (RFC 5482), or None on systems that lack it."""
_CLOSING_STEPS: Final = 100
"""A limit on the iterations of the event loop that `close` waits. The loop needs about three."""


class Sockets:
    """Creates the sockets for aiohttp, and closes those that aiohttp leaves open."""

    def __init__(self) -> None:
        self._created: WeakSet[socket.socket] = WeakSet()

    def create(self, address: tuple[Any, ...]) -> socket.socket:
        """Return a new socket for a result of `getaddrinfo`."""
        created = socket.socket(*address[:3])
        if _USER_TIMEOUT is not None:
            created.setsockopt(socket.IPPROTO_TCP, _USER_TIMEOUT, round(UNACKNOWLEDGED_SECONDS * 1000))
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
