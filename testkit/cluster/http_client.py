"""An HTTP client for the test kit's own connections to an API server."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp

from berth_server.kube.client.sessions import Sockets
from testkit.cluster.processes import unverified


@asynccontextmanager
async def http_client(**settings: Any) -> AsyncIterator[aiohttp.ClientSession]:
    """Open a session with these settings. None of its sockets outlives it, not even that of a cancelled request."""
    sockets = Sockets()
    connector = aiohttp.TCPConnector(limit=0, ssl=unverified(), socket_factory=sockets.create)
    try:
        async with aiohttp.ClientSession(connector=connector, **settings) as session:
            yield session
    finally:
        await sockets.close()
