"""Applies a list of the API server to the state, page by page, for `Ingest`.

A list replaces all objects of a resource, such as all Nodes. It does not say which objects were deleted since the watch
broke. So the first page copies the names of all known objects to `ResourceView.unlisted`, each page crosses its objects
off that copy, and the last page removes the objects that are left.

`page.kind` is the name of the resource, and `view` is the `ResourceView` that records the progress of its list and
watch. A resource that cannot be listed, because its API is missing or forbidden, gets a page with that reason in
`absent`.
"""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from berth_server.api.ports import Listing
from berth_server.framework.kind import Kind
from berth_server.framework.kinds import Kinds
from berth_server.objects.item import Item
from berth_server.objects.resources import Resource
from berth_server.placement.context.declared_groups import DeclaredGroups
from berth_server.placement.context.object_applier import ObjectApplier
from berth_server.placement.context.resource_view import ResourceView, key_of
from berth_server.placement.context.updates import UpdatePublisher

if TYPE_CHECKING:
    from berth_server.objects.decode import Undecodable


@dataclass(eq=False)
class ListApplier:
    """For each page, call `open_page`. If that returns True, run `apply_page` to its end."""

    _kinds: Kinds
    _views: Mapping[str, ResourceView]
    _open_lists: set[str]
    """The required resources whose list has begun and not ended. Overcommits are not counted while there is one."""
    _objects: ObjectApplier
    _declared: DeclaredGroups
    _publisher: UpdatePublisher
    _advance_to: Callable[[str, int], None]
    """Called with the resource and the version of each list that has been applied whole."""

    def open_page(self, page: Listing) -> bool:
        """Note the progress of a list before a page is applied. Return False if the list is older than the view."""
        view = self._views[page.kind]
        if page.absent:
            view.absent_lists += 1  # this tells `Ingest.catch_up` to stop waiting
            self._record_absence(page)
        elif view.listed and page.version < view.version:
            # Ignore a list from a lagging API server. It may lack recent assignments, whose capacity would look free.
            return False

        if page.first:
            self._begin_list(page.kind)
        _count_page(view)
        return True

    def _begin_list(self, resource: str) -> None:
        # The list of an optional resource may never end, and overcommits must be counted all the same.
        if not self._kinds.followed[resource].optional:
            self._open_lists.add(resource)

        view = self._views[resource]
        view.unlisted = view.known.copy()
        view.nameless = 0
        view.pages = 0

    def apply_page(self, page: Listing) -> Iterator[None]:
        """Apply the objects of a page. Yield after each change, where the caller may let other tasks run."""
        yield from self._put_objects(page)
        yield from self._declared.derive_deferred()
        self._publish_remaining_events()
        if page.last:
            yield from self._finish_list(page)

    def _publish_remaining_events(self) -> None:
        """Pass on, in one `Update`, the events that the state has collected and no subscriber has seen.

        In a first list, `ObjectApplier` stores the items that only run without publishing, so their events pile up.
        """
        self._publisher.publish()

    def _put_objects(self, page: Listing) -> Iterator[None]:
        view = self._views[page.kind]
        listed_objects: list[Resource | Undecodable] = [*page.resources, *page.undecodable]
        for listed in listed_objects:
            if view.unlisted and listed.metadata is not None:
                view.unlisted.pop(key_of(listed.metadata), None)
            if view.has_version_of(listed):
                continue

            # During a first list, derive the groups of declared gangs once for each page, not for each object.
            self._declared.is_deferring = not view.listed
            try:
                self._objects.put(page.kind, listed)
            finally:
                self._declared.is_deferring = False
            yield

    def _finish_list(self, page: Listing) -> Iterator[None]:
        view = self._views[page.kind]
        # If the name of a listed object was unreadable, that object could be any of the unlisted ones. So all stay.
        if not view.nameless:
            for key in view.unlisted:
                self._objects.remove(page.kind, key)
                yield

        view.unlisted = {}
        view.listed = True
        self._open_lists.discard(page.kind)
        self._record_absence(page)
        self._advance_to(page.kind, page.version)

    def _record_absence(self, page: Listing) -> None:
        """Record why a resource could not be listed, if so, and whether the cluster serves it through an older API."""
        view = self._views[page.kind]
        if view.listed_absent == page.absent and view.older == page.older:
            return
        view.listed_absent = page.absent
        view.older = page.older
        self._objects.publish_absence(page.kind)


def _count_page(view: ResourceView) -> None:
    """Count a page. While `most_pages` grows, `Ingest` knows that a slow first list is getting further."""
    view.pages += 1
    view.most_pages = max(view.most_pages, view.pages)


async def assigned_first(pages: AsyncIterator[Listing], kind: Kind) -> AsyncIterator[Listing]:
    """Reorder the list of the items of `kind`, such as all Runs, so that the pending ones come last.

    If an API is installed after the server has started, its first list is applied while the driver is running. Assigned
    items must come first, so that no item is placed before all used capacity is known.
    """
    pages_of_pending: list[Listing] = []
    async for page in pages:
        if page.first:
            pages_of_pending.clear()  # the list has started again

        pending: list[Resource] = []
        others: list[Resource] = []
        for resource in page.resources:
            if _is_pending_item(resource, kind):
                pending.append(resource)
            else:
                others.append(resource)

        # Each page becomes two. Only the earlier half may begin the list, and only the later half may end it.
        pages_of_pending.append(replace(page, resources=pending, undecodable=(), first=False))
        yield replace(page, resources=others, last=False)

    for page in pages_of_pending:
        yield page


def _is_pending_item(resource: Resource, kind: Kind) -> bool:
    item = kind.decoding.translate(resource, monotonic=0.0, before=None)
    return isinstance(item, Item) and not item.uses_capacity
