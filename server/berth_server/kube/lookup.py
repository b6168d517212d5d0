"""Lists objects that Berth does not watch, such as Events, from an API server when an explanation needs them."""

import asyncio
import re
from collections.abc import Mapping
from typing import Final

from typing_extensions import override

from berth_server.api.ports import Found, Lookup
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.discovery import serves
from berth_server.kube.informer.pages import page_of
from berth_server.objects.followed import Api

_NAMESPACE: Final = re.compile(r"[a-z0-9-]+")
_PAGE: Final = 500
_IN_FLIGHT: Final = 8
"""The limit on concurrent requests of all callers. The API server has no cache of Events, so each list reaches etcd."""


class ClusterLookup(Lookup):
    """Sends one GET for each call, and reads only the first page of a list.

    The caller limits the time. The requests have no short timeout of their own, because the connection takes a request
    that times out as a sign of a dead peer, and restarts its silent watches.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._slots = asyncio.Semaphore(_IN_FLIGHT)

    @override
    async def serves(self, api: Api) -> bool:
        if not api.group:
            return True  # every cluster serves the core API
        async with self._slots:
            return await serves(self._connection, api)

    @override
    async def find(self, api: Api, namespace: str, selectors: Mapping[str, str]) -> Found:
        if not _NAMESPACE.fullmatch(namespace):
            # No such namespace can exist. The text may come from a caller, and must not become part of the URL's path.
            return Found(())
        params = {"limit": str(_PAGE), **selectors}
        async with self._slots:
            page = page_of(await self._connection.request("GET", api.path(namespace), params=params))
        # A continue token means that there are further pages.
        return Found(page.items or (), is_complete=not page.metadata.continue_)
