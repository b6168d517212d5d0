"""An HTTP client for the test kit's own connections to an API server."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp

from berth_server.kube.client.sessions import Sockets
from testkit.cluster.processes import unverified


@asynccontextmanager
async def http_client(*, limit: int, **settings: Any) -> AsyncIterator[aiohttp.ClientSession]:
    """Open a session with at most `limit` connections, or any number for 0.

    None of its sockets outlives it, not even that of a cancelled request.
    """
    sockets = Sockets()
    connector = aiohttp.TCPConnector(limit=limit, ssl=unverified(), socket_factory=sockets.create)
    try:
        async with aiohttp.ClientSession(connector=connector, **settings) as session:
            yield session
    finally:
        await sockets.close()
