"""A read-only store that lists each resource of a real cluster once.

It sends only GET requests. Unlike an informer, it does not wait for an unavailable API server or a missing resource.

Commands that run without a Berth server use it. `SnapshotStore.request` starts the lists in the background, a `Lister`
fetches their pages, and `SnapshotStore.list` hands those pages to the scheduler's state. A related resource that cannot
be listed counts as empty, and `Listed` records why.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping
from contextlib import aclosing
from dataclasses import replace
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
from berth_server.kube.client.api_errors import DisconnectedError, UnavailableError, read_failure
from berth_server.kube.client.connection import JSON_TYPE, METADATA_LIST, Connection
from berth_server.kube.client.discovery import older_api, serves
from berth_server.kube.client.exchange import Response
from berth_server.kube.informer.informer import PAGE, listings_of
from berth_server.kube.informer.pages import ListPage, page_of, pages_of
from berth_server.kube.scheme import Scheme
from berth_server.objects.followed import Absence, Followed, OlderApi, Role
from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import Identity, Resource
from berth_server.objects.writes import ObjectWrite

_RETRIES: Final = 10
_RETRY_SECONDS: Final = 1.0
"""The pause after a lost connection. This pause and the number of retries are the same as in client-go."""
_TOO_MANY_REQUESTS: Final = 429
_FORBIDDEN: Final = 403
_READ_ONLY: Final = "a snapshot of a cluster is read-only"


_Parts = Iterable[Listing]
"""The parts of one page. They are decoded only when they are read, because decoded objects take more memory."""


class RetryingConnection(Connection):
    """Repeats a read or a dry run after a lost connection, and when a busy API server sends Retry-After."""

    @override
    async def request(self, method: str, path: str, **options: Any) -> Response:
        stores_nothing = method == "GET" or "dryRun" in (options.get("params") or ())
        for _ in range(_RETRIES if stores_nothing else 0):
            try:
                response = await super().request(method, path, **options)
            except DisconnectedError:
                await asyncio.sleep(_RETRY_SECONDS)
                continue
            if (seconds := _retry_after(response)) is None:
                return response
            await asyncio.sleep(seconds)
        # The last try, or the only one of a real write.
        return await super().request(method, path, **options)


def _retry_after(response: Response) -> float | None:
    """Return the pause in seconds if the API server asks for a retry, otherwise None."""
    if response.code < _TOO_MANY_REQUESTS:
        return None
    failure = read_failure(response.code, response.body, response.retry_after)
    # `failure.retry_after` is 0 both without the header and for `Retry-After: 0`, which does ask for a retry.
    if isinstance(failure, UnavailableError) and (failure.retry_after or response.retry_after == "0"):
        return failure.retry_after
    return None


class Listed(Frozen):
    """The outcome of listing one resource.

    Attributes:
        absent: The reason why the resource could not be listed, or None if it was listed.
        namespace: Set if the user may list the resource only in that namespace.
        undecodable: The number of objects that cannot be decoded.
        failure: If the resource is unavailable, a sentence that says why.
    """

    absent: Absence | None = None
    namespace: str = ""
    undecodable: int = 0
    failure: str = ""


class ListScope(Frozen):
    """Limits a list to one `namespace`, to the objects that match the field selector `fields`, or to some `names`."""

    namespace: str = ""
    fields: str = ""
    names: Collection[str] = ()


WHOLE: Final = ListScope()


class SnapshotStore(Store):
    """Implements `api.ports.Store` on the lists of a `Lister`. A resource is empty unless it was requested."""

    def __init__(self, lister: "Lister") -> None:
        self._lister = lister
        self._requested: dict[str, tuple[asyncio.Task[Listed], asyncio.Queue[_Parts | None]]] = {}
        """For each kind that is not read yet: the task that lists it, and the queue of its pages. None ends a queue."""
        self.listed = dict.fromkeys(lister.scheme.followed, Listed())
        """The outcome for each kind. It is set once `list` has yielded the kind's last page."""

    def request(self, kinds: Iterable[str], scope: ListScope = WHOLE) -> None:
        """Start to list resources, all at once, so that they show nearly the same moment. Call `list` once for each."""
        lister = replace(self._lister, scope=scope)
        for kind in kinds:
            pages = asyncio.Queue[_Parts | None]()
            task = asyncio.create_task(lister.listed(kind, pages.put_nowait), name=f"list {kind}")
            task.add_done_callback(lambda _, pages=pages: pages.put_nowait(None))  # type: ignore[misc]
            self._requested[kind] = task, pages

    async def aclose(self) -> None:
        """Cancel the lists that were not read."""
        tasks = [task for task, _ in self._requested.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    @override
    async def list(self, kind: str) -> AsyncIterator[Listing]:
        """Yields each page as soon as it has arrived. Raises a KubeError."""
        if kind not in self._requested:
            yield Listing(kind, version=0, resources=())
            return
        task, pages = self._requested[kind]
        undecodable = 0
        while (page := await pages.get()) is not None:
            for part in page:
                if part.first:  # the list starts, or starts again
                    undecodable = 0
                undecodable += len(part.undecodable)
                yield part
        self.listed[kind] = replace(await task, undecodable=undecodable)
        del self._requested[kind]

    @override
    async def watch(self, kind: str, since: int) -> AsyncIterator[WatchEvent]:
        """Waits forever, because a snapshot never changes."""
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


class Lister(Frozen):
    """Lists the resources of a snapshot.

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
    scope: ListScope = WHOLE

    async def listed(self, kind: str, put: Callable[[_Parts], None]) -> Listed:
        """Pass each page of a resource to `put`. An absent resource has one empty page. Raises a KubeError."""
        followed = self.scheme.followed[kind]
        try:
            # `older` is set if the cluster is too old to serve the resource as Berth declares it.
            older = await older_api(self.connection, followed)
            if older is not None and not followed.reads(older.version):
                listed = Listed(Absence.OTHER_VERSION)
            else:
                listed = await self._listed_as(replace(followed, api=followed.served_as(older)), older, put)
        except KubeError as error:
            failure = f"cannot list {followed.api.resource}: {error}"
            # No placement can be evaluated without the items and the candidates.
            if followed.role in (Role.ITEM, Role.CANDIDATE):
                raise UnavailableError(failure) from None
            older = None
            listed = Listed(Absence.UNAVAILABLE, failure=failure)
        if listed.absent:
            put([Listing(kind, version=0, resources=(), absent=listed.absent, older=older)])
        return listed

    async def _listed_as(self, followed: Followed, older: OlderApi | None, put: Callable[[_Parts], None]) -> Listed:
        """List the resource in the API version of `followed`. If that is forbidden, try the fallback namespace."""

        async def list_in(namespace: str) -> bool:
            """Return False if the user may not list the resource."""
            try:
                async with aclosing(pages_of(lambda token: self._page(followed, namespace, token))) as pages:
                    async for page, is_first in pages:
                        self.progress(len(page.items or ()))
                        parts = listings_of(page, followed.kind, self.scheme.decoder, first=is_first)
                        put(replace(part, older=older) for part in parts)
            except RefusedError as error:
                if error.code == _FORBIDDEN:
                    return False
                raise
            return True

        api = followed.api
        try:
            if await list_in(self.scope.namespace):
                return Listed()
            # The API server authorizes before it routes, so most users get 403 even if the resource does not exist.
            if api.group and not await serves(self.connection, api):
                return Listed(Absence.NOT_SERVED)
            # Fall back to the user's own namespace, unless that is what was just tried.
            if api.namespaced and self.namespace != self.scope.namespace and await list_in(self.namespace):
                return Listed(namespace=self.namespace)
        except NotFoundError:
            return Listed(Absence.NOT_SERVED)
        return Listed(Absence.FORBIDDEN)

    async def _page(self, followed: Followed, namespace: str, token: str) -> ListPage:
        """Return the page for a continue `token`. If the scope has names, one page has all of those objects."""
        if not self.scope.names:
            return await self._selected(followed, namespace, token, self.scope.fields)
        # A field selector takes one name. A GET would need another right than `list`.
        lists = (self._selected(followed, namespace, "", f"metadata.name={name}") for name in self.scope.names)
        pages = await asyncio.gather(*lists)
        return ListPage(pages[0].metadata, [item for page in pages for item in page.items or ()])

    async def _selected(self, followed: Followed, namespace: str, token: str, fields: str) -> ListPage:
        wanted = {"limit": str(PAGE), "labelSelector": followed.selector, "fieldSelector": fields, "continue": token}
        params = {name: value for name, value in wanted.items() if value}
        path = followed.api.path(namespace)
        accept = METADATA_LIST if followed.metadata_only else JSON_TYPE
        return page_of(await self.connection.request("GET", path, params=params, accept=accept, seconds=self.seconds))
