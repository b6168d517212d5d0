"""Reads the pages of a list response, for the informer and for snapshots.

Only the list itself is validated. The items stay raw JSON, so that one item that cannot be decoded does not fail the
page.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from http import HTTPStatus
from typing import Final

import msgspec

from berth_server.api.ports import Listing
from berth_server.kube.client.errors import UnavailableError, read_failure
from berth_server.kube.client.exchange import Response
from berth_server.kube.informer.watchlines import VERSION_ONLY
from berth_server.objects.decode import TOO_DEEP, Decoder
from berth_server.objects.json_repair import REJECTED, containers, with_valid_text, without
from berth_server.objects.resources import is_version

PART: Final = 100
"""The number of objects that are decoded in one call, which takes a few milliseconds."""
MAX_EMPTY_PAGES: Final = 3
"""The limit on consecutive empty pages. An empty page is valid, but an endless series of them is not."""
_ITEM_LEVEL: Final = 3
"""The nesting level of an item in the JSON of a page: the page is 1, and the array `items` is 2."""
_MAX_QUOTED: Final = 64
"""The most characters of an invalid value that an error quotes."""


class ListMeta(msgspec.Struct, rename="camel"):
    """The metadata of a page. All pages share `resource_version`; `continue_` is the token for the next page."""

    resource_version: str
    continue_: str | None = msgspec.field(default=None, name="continue")

    @property
    def version(self) -> int:
        """The resource version as a number, for comparison."""
        return int(self.resource_version)


class ListPage(msgspec.Struct):
    """A page of a list, with its items as raw JSON."""

    metadata: ListMeta
    items: list[msgspec.Raw] | None = None


_pages: Final = msgspec.json.Decoder(ListPage)


def newest_in(page: ListPage) -> int:
    """Return the highest version of the page's objects, or 0 if it has none."""
    try:
        versions = [int(VERSION_ONLY.decode(item).metadata.resource_version) for item in page.items or ()]
    except (msgspec.DecodeError, ValueError, RecursionError):
        return page.metadata.version  # no object is newer than its list
    return max(versions, default=0)


async def pages_of(fetch: Callable[[str], Awaitable[ListPage]]) -> AsyncGenerator[tuple[ListPage, bool], None]:
    """Yield each page of one list, and whether it is the first. Raises a KubeError.

    `fetch` returns the page for a continue token, which is empty for the first page. The API server needs about as long
    to encode a page as Berth needs to apply it, so the next page is requested before this one is yielded.
    """
    page = await fetch("")
    is_first = True
    used_tokens = set[str]()
    empty_pages_in_a_row = 0
    while token := page.metadata.continue_:
        empty_pages_in_a_row = 0 if page.items else empty_pages_in_a_row + 1
        if token in used_tokens or empty_pages_in_a_row > MAX_EMPTY_PAGES:
            raise UnavailableError("the list does not end: the API server never sends the last page")

        next_page = asyncio.ensure_future(fetch(token))
        try:
            yield page, is_first
            page = await next_page
        finally:
            next_page.cancel()  # this also silences a failure that nobody has awaited
        used_tokens.add(token)
        is_first = False
    yield page, is_first


def listings_of(page: ListPage, kind: str, decoder: Decoder, *, first: bool) -> Iterator[Listing]:
    """Decode a page and yield it in parts of at most PART objects. `first` marks the first page of a list."""
    items = page.items or []
    is_last_page = not page.metadata.continue_
    for start in range(0, max(len(items), 1), PART):  # an empty page still yields one part
        end = start + PART
        resources, undecodable = decoder.decode_all(kind, items[start:end])
        starts_list = first and start == 0
        ends_list = is_last_page and end >= len(items)
        yield Listing(kind, page.metadata.version, resources, undecodable, first=starts_list, last=ends_list)


def page_of(answer: Response) -> ListPage:
    """Parse a response into a page. Raises a KubeError if the request failed or the body is not a list."""
    if answer.code != HTTPStatus.OK:
        raise read_failure(answer.code, answer.body, answer.retry_after)
    try:
        page = _parse_body(answer.body)
    except REJECTED as error:  # all that msgspec raises for input that it cannot decode
        raise UnavailableError(f"not a list: {error}") from None
    version = page.metadata.resource_version
    if not is_version(version):
        raise UnavailableError(f"not a list: metadata.resourceVersion {version[:_MAX_QUOTED]!r} is not a number")
    return page


def _parse_body(body: bytes) -> ListPage:
    """Parse the body of a page, and repair its text if the first try fails."""
    try:
        return _split_into_items(body)
    except msgspec.DecodeError:
        # msgspec rejects half a surrogate pair even in an item that it only skips.
        return _split_into_items(with_valid_text(body))


def _split_into_items(body: bytes) -> ListPage:
    try:
        return _pages.decode(body)
    except RecursionError:
        return _split_without_recursion(body)


def _split_without_recursion(body: bytes) -> ListPage:
    """Cut the items out of a page in which one item is nested too deeply, so that the others are still read."""
    item_spans = containers(body, _ITEM_LEVEL)  # the start and end of each JSON object or array at that level
    page_of_nulls = _pages.decode(without(body, item_spans))  # `without` puts null in place of each span
    if len(item_spans) != len(page_of_nulls.items or ()):
        raise msgspec.DecodeError(TOO_DEEP) from None
    items = [msgspec.Raw(body[start:end]) for start, end in item_spans]
    return ListPage(page_of_nulls.metadata, items)
