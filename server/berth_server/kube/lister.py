"""Lists one resource of a real cluster, page by page, for a `SnapshotStore`.

The user of a command may have fewer rights than a Berth server, and the cluster may lack some resources. So a list that
is forbidden is tried again in the user's own namespace. A resource that still cannot be listed counts as empty, and
`Listed` says why it is absent.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Final

from berth_server.api.ports import KubeError, Listing, NotFoundError, RefusedError
from berth_server.kube.client.api_errors import UnavailableError
from berth_server.kube.client.connection import JSON_TYPE, METADATA_LIST, Connection
from berth_server.kube.client.discovery import older_api, serves
from berth_server.kube.informer.endpoint import PAGE
from berth_server.kube.informer.pages import ListPage, listings_of, page_of, pages_of
from berth_server.kube.scheme import Scheme
from berth_server.objects.followed import Absence, Followed, OlderApi, Role
from berth_server.objects.frozen import Frozen

PageParts = Iterable[Listing]
"""The parts of one page. They are decoded only when they are read, because decoded objects take more memory."""
_PutPage = Callable[[PageParts], None]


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
