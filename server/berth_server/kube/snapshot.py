"""A read-only store that lists each resource of a real cluster once.

It sends only GET requests. Unlike an informer, it does not wait for an unavailable API server or a missing resource.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from typing_extensions import override

from berth_server.api.ports import (
    FencedError,
    KubeError,
    Listing,
    NotFoundError,
    ObjectRef,
    RefusedError,
    Store,
    WatchEvent,
)
from berth_server.kube.client.api_errors import UnavailableError
from berth_server.kube.client.connection import JSON_TYPE, METADATA_LIST, Connection
from berth_server.kube.client.discovery import older_api, serves
from berth_server.kube.informer.informer import PAGE, list_pages
from berth_server.kube.informer.pages import ListPage, page_of
from berth_server.kube.scheme import Scheme
from berth_server.objects.followed import Absence, Followed
from berth_server.objects.resources import Identity, Resource
from berth_server.objects.writes import ObjectWrite

_RETRIES: Final = 3
"""The maximum number of retries for a page when the API server sends Retry-After, as it does under load."""
_FORBIDDEN: Final = 403
_READ_ONLY: Final = "a snapshot of a cluster is read-only"


@dataclass(frozen=True, slots=True)
class Listed:
    """The list of one resource. `namespace` is set if the user may list the resource only in that namespace."""

    parts: list[Listing]
    namespace: str = ""

    @property
    def absent(self) -> Absence | None:
        """The reason why the resource could not be listed, or None if it was listed."""
        return self.parts[0].absent

    @property
    def undecodable(self) -> int:
        """The number of objects that cannot be decoded."""
        return sum(len(part.undecodable) for part in self.parts)


class SnapshotStore(Store):
    """Implements `api.ports.Store` on lists that are in memory. It has no connection, so it cannot write."""

    def __init__(self, listed: Mapping[str, Listed]) -> None:
        self.listed = listed

    @override
    async def list(self, kind: str) -> AsyncIterator[Listing]:
        for part in self.listed[kind].parts:
            yield part

    @override
    async def watch(self, kind: str, since: int) -> AsyncIterator[WatchEvent]:
        """Nothing ever changes."""
        yield await asyncio.Future[WatchEvent]()

    @override
    def age(self, kind: str) -> float:
        return 0.0

    @override
    async def read(self, ref: ObjectRef) -> Resource:
        """Raise FencedError. Only code that writes needs this method, and a snapshot is read-only."""
        raise FencedError(_READ_ONLY)

    @override
    async def minor(self) -> int:
        """Raise FencedError. Only code that writes needs this method, and a snapshot is read-only."""
        raise FencedError(_READ_ONLY)

    @override
    async def patch_status(self, ref: ObjectRef, status: Mapping[str, Any], *, version: int) -> Resource:
        """Raise FencedError."""
        raise FencedError(_READ_ONLY)

    @override
    async def apply(self, write: ObjectWrite) -> Identity:
        """Raise FencedError."""
        raise FencedError(_READ_ONLY)

    @override
    async def dry_run_bind(self, ref: ObjectRef, target: str) -> None:
        """Raise FencedError."""
        raise FencedError(_READ_ONLY)

    @override
    async def bind(self, ref: ObjectRef, target: str, *, version: int) -> None:
        """Raise FencedError."""
        raise FencedError(_READ_ONLY)


@dataclass(frozen=True, slots=True)
class Lister:
    """Takes a snapshot.

    Attributes:
        namespace: The namespace to list instead if the user may not list all namespaces; empty for no fallback.
        seconds: The timeout of each request.
        progress: Called with the number of objects in each page.
    """

    connection: Connection
    scheme: Scheme
    namespace: str
    seconds: float
    progress: Callable[[int], None]

    async def snapshot(self) -> SnapshotStore:
        """List all resources concurrently, so that the lists show nearly the same moment. Raises a KubeError."""
        try:
            async with asyncio.TaskGroup() as group:
                tasks = {
                    kind: group.create_task(self._listed(followed)) for kind, followed in self.scheme.followed.items()
                }
        except ExceptionGroup as errors:
            # Not `except*`: before Python 3.11.4, it wraps what its handler raises in another group.
            if all(isinstance(exception, KubeError) for exception in errors.exceptions):
                raise errors.exceptions[0] from None
            raise
        return SnapshotStore({kind: task.result() for kind, task in tasks.items()})

    async def _listed(self, followed: Followed) -> Listed:
        try:
            older = await older_api(self.connection, followed)
            if older is not None and not followed.reads(older.version):
                return Listed([Listing(followed.kind, 0, (), absent=Absence.OTHER_VERSION, older=older)])
            listed = await self._listed_as(replace(followed, api=followed.served_as(older)))
        except KubeError as error:
            raise UnavailableError(f"cannot list {followed.api.resource}: {error}") from None
        return replace(listed, parts=[replace(part, older=older) for part in listed.parts])

    async def _listed_as(self, followed: Followed) -> Listed:
        api, absence = followed.api, Absence.FORBIDDEN
        try:
            if (parts := await self._list(followed, "")) is not None:
                return Listed(parts)
            # The API server authorizes before it routes, so most users get 403 even if the resource does not exist.
            if api.group and not await serves(self.connection, api):
                absence = Absence.NOT_SERVED
            elif api.namespaced and self.namespace and (parts := await self._list(followed, self.namespace)):
                return Listed(parts, self.namespace)
        except NotFoundError:
            absence = Absence.NOT_SERVED
        return Listed([Listing(followed.kind, 0, (), absent=absence)])

    async def _list(self, followed: Followed, namespace: str) -> list[Listing] | None:
        """Return all pages, decoded, or None if the user may not list the resource."""

        async def fetch(token: str) -> ListPage:
            page = await self._page(followed, namespace, token)
            self.progress(len(page.items or ()))
            return page

        try:
            return [part async for part in list_pages(fetch, followed.kind, self.scheme.decoder)]
        except RefusedError as error:
            if error.code == _FORBIDDEN:
                return None
            raise

    async def _page(self, followed: Followed, namespace: str, token: str) -> ListPage:
        wanted = {"limit": str(PAGE), "labelSelector": followed.selector, "continue": token}
        params = {name: value for name, value in wanted.items() if value}
        path, accept = followed.api.path(namespace), METADATA_LIST if followed.metadata_only else JSON_TYPE
        retries = _RETRIES
        while True:
            answer = await self.connection.request("GET", path, params=params, accept=accept, seconds=self.seconds)
            try:
                return page_of(answer)
            except UnavailableError as error:
                if not retries or not 0 < error.retry_after <= self.seconds:
                    raise
                retries -= 1
                await asyncio.sleep(error.retry_after)
