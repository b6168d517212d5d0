"""A read-only store that lists each resource of a real cluster once.

It sends only GET requests. Unlike an informer, it does not wait for an unavailable API server or a missing resource.

Commands that run without a Berth server use it. `SnapshotStore.request` starts the lists in the background, a `Lister`
fetches their pages, and `SnapshotStore.list` hands those pages to the scheduler's state. A related resource that cannot
be listed counts as empty, and `Listed` records why.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from dataclasses import replace
from typing import Any, Final

from typing_extensions import override

from berth_server.api.ports import FencedError, Listing, ObjectRef, Store, WatchEvent
from berth_server.kube.lister import WHOLE, Listed, Lister, ListScope, PageParts
from berth_server.objects.resources import Identity, Resource
from berth_server.objects.writes import ObjectWrite

_READ_ONLY: Final = "a snapshot of a cluster is read-only"
_END_OF_LIST: Final = None


class _BackgroundList:
    """The list of one resource. A task fetches the pages, which wait in a queue until they are read."""

    def __init__(self, lister: Lister, kind: str) -> None:
        self._pages = asyncio.Queue[PageParts | None]()
        self.task = asyncio.create_task(lister.list_resource(kind, self._pages.put_nowait), name=f"list {kind}")
        self.task.add_done_callback(lambda _: self._pages.put_nowait(_END_OF_LIST))

    async def next_page(self) -> PageParts | None:
        """Wait for the next page. Return None once the task has ended and all its pages are read."""
        return await self._pages.get()


class SnapshotStore(Store):
    """Implements `api.ports.Store` on the lists of a `Lister`. A resource is empty unless it was requested."""

    def __init__(self, lister: Lister) -> None:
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
