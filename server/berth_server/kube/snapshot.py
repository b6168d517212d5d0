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
from functools import partial
from http import HTTPStatus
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
from berth_server.kube.client.connection import JSON_TYPE, METADATA_LIST, Connection
from berth_server.kube.client.discovery import older_api, serves
from berth_server.kube.client.errors import UnavailableError
from berth_server.kube.informer.endpoint import PAGE
from berth_server.kube.informer.pages import ListPage, listings_of, page_of, pages_of
from berth_server.kube.scheme import Scheme
from berth_server.objects.followed import Absence, Followed, OlderApi, Role
from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import Identity, Resource
from berth_server.objects.writes import ObjectWrite

_READ_ONLY: Final = "a snapshot of a cluster is read-only"
_END_OF_LIST: Final = None

PageParts = Iterable[Listing]
"""The parts of one page. They are decoded only when they are read, because decoded objects take more memory."""
_PutPage = Callable[[PageParts], None]


class ListScope(Frozen):
    """Limits a list to one `namespace`, to the objects that match the field selector `fields`, or to some `names`."""

    namespace: str = ""
    fields: str = ""
    names: Collection[str] = ()


WHOLE: Final = ListScope()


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


class SnapshotStore(Store):
    """Implements `api.ports.Store` on the lists of a `Lister`. A resource is empty unless it was requested."""

    def __init__(self, lister: "Lister") -> None:
        self._lister = lister
        self._unread_lists: dict[str, _BackgroundList] = {}
        """The lists that were requested and are not yet read to their end, by kind."""
        self.listed = dict.fromkeys(lister.scheme.followed, Listed())
        """The outcome for each kind. It is set once `list` has yielded the kind's last page."""

    def request(self, kinds: Iterable[str], scope: ListScope = WHOLE) -> None:
        """Start to list resources, all at once, so that they show nearly the same moment. Call `list` once for each.

        `scope` can limit the lists, for example to one namespace. The default, WHOLE, lists all objects.
        """
        lister = replace(self._lister, scope=scope)
        for kind in kinds:
            self._unread_lists[kind] = _BackgroundList(lister, kind)

    async def aclose(self) -> None:
        """Cancel the lists that were not read."""
        tasks = [unread.task for unread in self._unread_lists.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    @override
    async def list(self, kind: str) -> AsyncIterator[Listing]:
        """Yields each page as soon as it has arrived. Raises a KubeError."""
        if kind not in self._unread_lists:
            yield Listing(kind, version=0, resources=())
            return

        background_list = self._unread_lists[kind]
        undecodable = 0
        while (page := await background_list.next_page()) is not None:
            for part in page:
                if part.first:  # the list starts, or starts again
                    undecodable = 0
                undecodable += len(part.undecodable)
                yield part

        outcome = await background_list.task
        self.listed[kind] = replace(outcome, undecodable=undecodable)
        del self._unread_lists[kind]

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
    async def minor_version(self) -> int:
        """Raise FencedError. Only code that writes needs this method, and a snapshot is read-only."""
        raise FencedError(_READ_ONLY)

    @override
    async def patch_status(self, ref: ObjectRef, status: Mapping[str, Any], *, version: int) -> Resource:
        raise FencedError(_READ_ONLY)

    @override
    async def apply(self, write: ObjectWrite) -> Identity:
        raise FencedError(_READ_ONLY)

    @override
    async def dry_run_bind(self, ref: ObjectRef, target: str) -> None:
        raise FencedError(_READ_ONLY)

    @override
    async def bind(self, ref: ObjectRef, target: str, *, version: int) -> None:
        raise FencedError(_READ_ONLY)


class _BackgroundList:
    """The list of one resource. A task fetches the pages, which wait in a queue until they are read."""

    def __init__(self, lister: "Lister", kind: str) -> None:
        self._pages = asyncio.Queue[PageParts | None]()
        self.task = asyncio.create_task(lister.list_resource(kind, self._pages.put_nowait), name=f"list {kind}")
        self.task.add_done_callback(lambda _: self._pages.put_nowait(_END_OF_LIST))

    async def next_page(self) -> PageParts | None:
        """Wait for the next page. Return None once the task has ended and all its pages are read."""
        return await self._pages.get()


class Lister(Frozen):
    """Lists the resources of a snapshot.

    The user of a command may have fewer rights than a Berth server, and the cluster may lack some resources. So a list
    that is forbidden is tried again in the user's own namespace. A resource that still cannot be listed counts as
    empty, and `Listed` says why it is absent.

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

    async def list_resource(self, kind: str, put: _PutPage) -> Listed:
        """Pass each page of a resource to `put`. An absent resource has one empty page. Raises a KubeError."""
        followed = self.scheme.followed[kind]
        try:
            # `older` is set if the cluster is too old to serve the resource as Berth declares it.
            older = await older_api(self.connection, followed)
            outcome = await self._list_served_version(followed, older, put)
        except KubeError as error:
            failure = f"cannot list {followed.api.resource}: {error}"
            # No placement can be evaluated without the items and the candidates.
            if followed.role in (Role.ITEM, Role.CANDIDATE):
                raise UnavailableError(failure) from None
            older = None
            outcome = Listed(Absence.UNAVAILABLE, failure=failure)

        if outcome.absent:
            put([Listing(kind, version=0, resources=(), absent=outcome.absent, older=older)])
        return outcome

    async def _list_served_version(self, followed: Followed, older: OlderApi | None, put: _PutPage) -> Listed:
        """List the resource in the API version that the cluster serves, if Berth can read that version."""
        if older is not None and not followed.reads(older.version):
            return Listed(Absence.OTHER_VERSION)

        served = replace(followed, api=followed.served_as(older))
        try:
            return await self._list_where_allowed(served, older, put)
        except NotFoundError:
            return Listed(Absence.NOT_SERVED)

    async def _list_where_allowed(self, followed: Followed, older: OlderApi | None, put: _PutPage) -> Listed:
        """List the resource in the whole scope. If that is forbidden, try the user's own namespace."""
        if await self._try_list(followed, self.scope.namespace, older, put):
            return Listed()

        # The API server authorizes before it routes, so most users get 403 even if the resource does not exist.
        api = followed.api
        if api.group and not await serves(self.connection, api):
            return Listed(Absence.NOT_SERVED)

        can_fall_back = api.namespaced and self.namespace != self.scope.namespace
        if can_fall_back and await self._try_list(followed, self.namespace, older, put):
            return Listed(namespace=self.namespace)
        return Listed(Absence.FORBIDDEN)

    async def _try_list(self, followed: Followed, namespace: str, older: OlderApi | None, put: _PutPage) -> bool:
        """Pass each page to `put`. Return False if the user may not list the resource there."""
        fetch_page = partial(self._fetch_page, followed, namespace)
        try:
            async with aclosing(pages_of(fetch_page)) as pages:
                async for page, is_first in pages:
                    self.progress(len(page.items or ()))
                    parts = listings_of(page, followed.kind, self.scheme.decoder, first=is_first)
                    put(replace(part, older=older) for part in parts)
        except RefusedError as error:
            if error.code == HTTPStatus.FORBIDDEN:
                return False
            raise
        return True

    async def _fetch_page(self, followed: Followed, namespace: str, continue_token: str) -> ListPage:
        if self.scope.names:
            return await self._fetch_named_objects(followed, namespace)
        return await self._request_page(followed, namespace, self.scope.fields, continue_token)

    async def _fetch_named_objects(self, followed: Followed, namespace: str) -> ListPage:
        """Return a single page with all objects that the scope names."""
        # Each name needs its own list, because a field selector takes one name. A GET would need another right.
        requests = [self._request_page(followed, namespace, f"metadata.name={name}") for name in self.scope.names]
        pages = await asyncio.gather(*requests)
        objects = [listed for page in pages for listed in page.items or ()]
        return ListPage(pages[0].metadata, objects)

    async def _request_page(
        self, followed: Followed, namespace: str, field_selector: str, continue_token: str = ""
    ) -> ListPage:
        all_params = {
            "limit": str(PAGE),
            "labelSelector": followed.selector,
            "fieldSelector": field_selector,
            "continue": continue_token,
        }
        params = {name: value for name, value in all_params.items() if value}
        path = followed.api.path(namespace)
        accept = METADATA_LIST if followed.metadata_only else JSON_TYPE
        response = await self.connection.request("GET", path, params=params, accept=accept, seconds=self.seconds)
        return page_of(response)
