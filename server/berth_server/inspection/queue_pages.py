"""Builds the pages of ListPending, which repeat and skip no entry although the queue changes between them.

The order of the queue changes whenever a Run starts or ends, so no key says where a page ends. The server therefore
keeps the rows of the first page, and from the second page on the order of all others.

A server that lacks these, as after a failover, orders the queue again. A token has the number of the rows so far and a
checksum of their UIDs. If the same entries still come first, the listing goes on, and otherwise its token is refused.
"""

import re
from collections.abc import AsyncIterator, Sequence
from typing import Final
from zlib import crc32

from berth_server.api import paging
from berth_server.api.paging import ListQuery
from berth_server.api.results import Page, PendingItem
from berth_server.inspection.explain.ahead import Ahead
from berth_server.inspection.explain.pending import PendingExplainer
from berth_server.inspection.kept_listings import KeptListings
from berth_server.objects.steps import ShortSteps
from berth_server.placement.queueing.pending_rows import pending_item_of_row
from berth_server.placement.service import PlacementService
from berth_server.queue.listing import ListedEntry

_CURSOR: Final = re.compile(r"(?P<handle>\w+)/(?P<start>[0-9]{1,9})/(?P<checksum>[0-9]{1,20})")
"""The handle of the kept listing, the number of rows so far, and their checksum."""
_UNQUEUED: Final = 0
"""The position of a pending item outside the queue."""


class QueuePages:
    """Serves the ListPending calls of one server."""

    def __init__(self, service: PlacementService, pending_explainer: PendingExplainer) -> None:
        self._service = service
        self._pending_explainer = pending_explainer
        self._kept = KeptListings()

    async def page(self, query: ListQuery) -> Page[PendingItem]:
        """Return a page of the queue. After the queue come the pending items outside it, if the query asks for them."""
        self._service.reader.require_leader()
        scope = query.scope("queue")
        if query.page_token:
            order, start, checksum = await self._continue(query, scope)
            has_next_page = len(order) > start + query.page_size
        else:
            # Most callers read only this page. One row more than fits shows whether another page follows.
            order = await self._first(query, query.page_size + 1)
            start = checksum = 0
            has_next_page = len(order) > query.page_size
            del order[query.page_size :]

        on_page = order[start : start + query.page_size]
        rows = await self._rows_of(on_page)
        if not has_next_page:
            return Page(rows, "")
        handle = self._kept.keep(_selection_of(query), order)
        cursor = f"{handle}/{start + len(on_page)}/{checksum + _checksum_of(on_page)}"
        return Page(rows, paging.encode(scope, cursor))

    async def _first(self, query: ListQuery, count: int) -> list[ListedEntry]:
        first = []
        async for listed in self._selected(query):
            first.append(listed)
            if len(first) == count:
                break
        return first

    async def _continue(self, query: ListQuery, scope: str) -> tuple[list[ListedEntry], int, int]:
        """Return the whole order of a listing, the number of rows that it has returned, and their checksum."""
        cursor = _CURSOR.fullmatch(paging.decode(query.page_token, scope))
        if cursor is None:
            raise paging.malformed_token_error()
        start = int(cursor["start"])
        checksum = int(cursor["checksum"])

        order = self._kept.take(_selection_of(query), cursor["handle"])
        if order is None:
            order = [listed async for listed in self._selected(query)]
            if _checksum_of(order[:start]) != checksum:
                raise paging.changed_list_error()
        elif len(order) == start:  # only the first page was kept
            returned = {listed.uid for listed in order}
            order += [listed async for listed in self._selected(query) if listed.uid not in returned]
        return order, start, checksum

    async def _selected(self, query: ListQuery) -> AsyncIterator[ListedEntry]:
        state = self._service.state
        pause = ShortSteps(self._service.clock)
        queued = set()
        for listed in self._service.queue.listed(pause.is_used_up):
            if listed is None:  # the time of this step is used up
                await pause()
                continue
            subject = state.items.get(listed.uid) or state.groups.get(listed.uid)
            if subject is not None and query.selects(subject.namespace, subject.name, subject.labels):
                queued.add(listed.uid)
                yield listed
        if query.include_unqueued:
            for item in await self._pending_explainer.find_unqueued(query.namespace, query.selector):
                if item.uid not in queued:  # it may have left the queue during a pause
                    yield ListedEntry(item.uid, _UNQUEUED, _UNQUEUED)

    async def _rows_of(self, on_page: Sequence[ListedEntry]) -> list[PendingItem]:
        """Describe the entries as they are now, and leave out those that no longer wait."""
        reader = self._service.reader
        queue = self._service.queue
        ahead = Ahead(reader, queue)
        rows = []
        async for listed in ShortSteps(reader.clock).each(on_page):
            exists = listed.uid in reader.state.items or reader.state.groups.get(listed.uid) is not None
            if exists and listed.position != _UNQUEUED and (row := queue.row(listed)):
                rows.append(pending_item_of_row(reader, row, ahead.of(row.entry)))
        unqueued = [listed.uid for listed in on_page if listed.position == _UNQUEUED]
        return [*rows, *await self._pending_explainer.describe_unqueued(unqueued)]


def _selection_of(query: ListQuery) -> str:
    """Identify all that decides a listing's rows. A token must not give unqueued items to one who may not see them."""
    return f"{query.scope('queue')}/{query.include_unqueued}/{hash(query.selector)}"


def _checksum_of(entries: Sequence[ListedEntry]) -> int:
    """Return a checksum that does not depend on the order."""
    return sum(crc32(listed.uid.encode()) for listed in entries)
