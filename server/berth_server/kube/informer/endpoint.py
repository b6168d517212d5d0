"""Sends the single requests of an informer: one page of a list, one probe, or one watch.

An older cluster may serve a resource in another API version than Berth declares, so the URL depends on API discovery.
Nothing is retried here. Each request raises a KubeError if it fails.
"""

from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager
from http import HTTPStatus
from math import ceil, inf
from typing import Final
from urllib.parse import quote

import aiohttp

from berth_server.api.ports import KubeError, WatchEvent
from berth_server.kube.client.connection import JSON_TYPE, METADATA_LIST, METADATA_ONLY, Connection
from berth_server.kube.client.discovery import absence, older_api
from berth_server.kube.client.errors import TooLargeError, read_failure
from berth_server.kube.informer.health import ResourceHealth
from berth_server.kube.informer.pages import ListPage, page_of
from berth_server.kube.informer.watchlines import LineSplitter, event_of
from berth_server.objects.clock import Clock
from berth_server.objects.decode import Decoder
from berth_server.objects.followed import Absence, Api, Followed, OlderApi
from berth_server.objects.steps import ShortSteps

PAGE: Final = 500
"""The number of objects that are requested for one page of a list."""
MAX_PAGE_BYTES: Final = 8 * 2**20
"""A larger page is requested again with fewer objects. 500 Runs with inline sources can have 128 MiB."""
_PAGE_STEP: Final = 4
"""The factor by which the number of objects shrinks after such a page, and the most by which it grows again."""
_PAGE_FILL: Final = 0.75
"""The part of MAX_PAGE_BYTES that a page should have, which leaves room for somewhat larger objects."""


class ResourceEndpoint:
    """One resource on the API server. A watch that is silent for `silence` seconds fails."""

    def __init__(
        self,
        followed: Followed,
        decoder: Decoder,
        connection: Connection,
        health: ResourceHealth,
        clock: Clock,
        silence: float,
    ) -> None:
        self._followed = followed
        self._kind = followed.kind
        self._decoder = decoder
        self._connection = connection
        self._health = health
        self._clock = clock
        self._monotonic = clock.monotonic
        self._silence = silence
        self._page_size = PAGE
        self.older: OlderApi | None = None
        """How an older cluster serves the resource, or None if the cluster serves it as Berth declares it."""
        self.is_inside_event = False
        """Whether the latest watch has delivered only a part of its last event."""

    # --- discovery ------------------------------------------------------------------------------------------------

    @property
    def api(self) -> Api:
        """The resource in the version that the cluster serves."""
        return self._followed.served_as(self.older)

    @property
    def is_unreadable(self) -> bool:
        """Whether the cluster serves the resource only in an API version that Berth cannot decode."""
        return not self._followed.reads(self.api.version)

    async def discover(self) -> None:
        """Ask API discovery in which version the cluster serves the resource, and read that version from now on."""
        before = self.older
        self.older = await older_api(self._connection, self._followed)
        if self.older == before:
            return
        if self.api != self._followed.api and not self.is_unreadable:
            self._health.log_older_version(self.api)

    async def is_served_differently(self) -> bool:
        """Whether API discovery now gives another result than it gave to `discover`."""
        return await older_api(self._connection, self._followed) != self.older

    async def absence_shown_by(self, error: KubeError) -> Absence | None:
        """Return why the resource counts as empty after its list has failed, or None if the error is a real failure."""
        return await absence(self._connection, self._followed, self.api, error)

    # --- lists ----------------------------------------------------------------------------------------------------

    async def fetch_page(self, continue_token: str) -> ListPage:
        """Return one page of the list of all objects. The token is empty for the first page."""
        params = self._selector_params()
        if continue_token:
            params["continue"] = continue_token
        accept = METADATA_LIST if self._followed.metadata_only else JSON_TYPE
        while True:
            limited = {"limit": str(self._page_size), **params}
            max_bytes = MAX_PAGE_BYTES if self._page_size > 1 else inf
            try:
                answer = await self._connection.request(
                    "GET", self.api.path(), params=limited, accept=accept, max_bytes=max_bytes
                )
            except TooLargeError:
                self._page_size = max(self._page_size // _PAGE_STEP, 1)
                continue
            # A 410 means that the continue token expired. The list restarts, as after any other failure.
            page = page_of(answer)
            growth = min(_PAGE_FILL * MAX_PAGE_BYTES / len(answer.body), _PAGE_STEP)
            self._page_size = min(ceil(self._page_size * growth), PAGE)
            return page

    async def fetch_namespace_metadata(self, namespace: str) -> ListPage:
        """Return the first page of one namespace's objects, with only their metadata."""
        path = self.api.path(quote(namespace, safe=""))
        params = {"limit": str(PAGE), **self._selector_params()}
        answer = await self._connection.request("GET", path, params=params, accept=METADATA_LIST)
        return page_of(answer)

    async def probe(self) -> int | Absence:
        """List one object, and return the list's resource version or why the resource is absent."""
        if self.is_unreadable:
            return Absence.OTHER_VERSION
        params = {"limit": "1", **self._selector_params()}
        answer = await self._connection.request("GET", self.api.path(), params=params, accept=METADATA_LIST)
        try:
            return page_of(answer).metadata.version
        except KubeError as error:
            if absent := await self.absence_shown_by(error):
                return absent
            raise

    def _selector_params(self) -> dict[str, str]:
        return {"labelSelector": self._followed.selector} if self._followed.selector else {}

    # --- watches --------------------------------------------------------------------------------------------------

    async def stream(self, since: int, seconds: int, *, feeds_view: bool = True) -> AsyncGenerator[WatchEvent, None]:
        """Yield the events of one watch request, which starts after the version `since` and lasts `seconds`.

        `feeds_view` is false if the events do not reach Berth's copy of the cluster. They must not make that copy seem
        fresh, so such a watch does not reset the age of the data.
        """
        async with self._open_watch(since, seconds) as response:
            if response.status != HTTPStatus.OK:
                raise read_failure(response.status, await response.read(), response.headers.get("Retry-After"))
            if feeds_view:
                self._health.record_success()
                self.is_inside_event = False

            splitter = LineSplitter()
            yield_to_other_tasks = ShortSteps(self._clock)
            while chunk := await response.content.readany():
                if feeds_view:
                    self._health.last_data_at = self._monotonic()

                for line in splitter.feed(chunk):
                    yield event_of(self._kind, line, self._decoder)
                    await yield_to_other_tasks()  # `readany` never yields while it has data
                if feeds_view:
                    self.is_inside_event = splitter.has_unfinished_line

    def _open_watch(self, since: int, seconds: int) -> AbstractAsyncContextManager[aiohttp.ClientResponse]:
        params = {
            "watch": "1",
            "allowWatchBookmarks": "true",
            "resourceVersion": str(since),
            "timeoutSeconds": str(seconds),
            **self._selector_params(),
        }
        path = self.api.path()
        accept = METADATA_ONLY if self._followed.metadata_only else JSON_TYPE
        return self._connection.stream(path, params=params, accept=accept, silence=self._silence, age=self._health.age)
