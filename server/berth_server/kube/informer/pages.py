"""Reads the pages of a list response, for the informer and for snapshots.

Only the list itself is validated. The items stay raw JSON, so that one item that cannot be decoded does not fail the
page.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Final

import msgspec

from berth_server.kube.client.api_errors import UnavailableError, read_failure
from berth_server.kube.client.exchange import Response
from berth_server.objects.decode import TOO_DEEP
from berth_server.objects.nesting import containers, without
from berth_server.objects.repair import REJECTED, with_valid_text
from berth_server.objects.resources import is_version

MAX_EMPTY_PAGES: Final = 3
"""The limit on consecutive empty pages. An empty page is valid, but an endless series of them is not."""
_OK: Final = 200
_ITEM_LEVEL: Final = 3
"""The nesting level of an item in the JSON of a page: the page is 1, and the array `items` is 2."""
_SHOWN: Final = 64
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


class _Versioned(msgspec.Struct):
    metadata: ListMeta


_pages: Final = msgspec.json.Decoder(ListPage)
_versioned: Final = msgspec.json.Decoder(_Versioned)


def newest_in(page: ListPage) -> int:
    """Return the highest version of the page's objects, or 0 if it has none."""
    try:
        return max((_versioned.decode(item).metadata.version for item in page.items or ()), default=0)
    except (msgspec.DecodeError, ValueError, RecursionError):
        return page.metadata.version  # no object is newer than its list


async def pages_of(fetch: Callable[[str], Awaitable[ListPage]]) -> AsyncGenerator[tuple[ListPage, bool], None]:
    """Yield each page of one list, and whether it is the first. Raises a KubeError.

    `fetch` returns the page for a continue token, which is empty for the first page. The API server needs about as long
    to encode a page as Berth needs to apply it, so the next page is requested before this one is yielded.
    """
    page = await fetch("")
    used_tokens = set[str]()
    empty_pages = 0
    while token := page.metadata.continue_:
        empty_pages = 0 if page.items else empty_pages + 1
        if token in used_tokens or empty_pages > MAX_EMPTY_PAGES:
            raise UnavailableError("the list does not end: the API server never sends the last page")
        next_page = asyncio.ensure_future(fetch(token))
        try:
            yield page, not used_tokens  # no token is used before the first page
            page = await next_page
        finally:
            next_page.cancel()  # this also silences a failure that nobody has awaited
        used_tokens.add(token)
    yield page, not used_tokens


def page_of(answer: Response) -> ListPage:
    """Parse a response into a page. Raises a KubeError if the request failed or the body is not a list."""
    if answer.code != _OK:
        raise read_failure(answer.code, answer.body, answer.retry_after)
    try:
        page = _decoded(answer.body)
    except REJECTED as error:
        raise UnavailableError(f"not a list: {error}") from None
    version = page.metadata.resource_version
    if not is_version(version):
        raise UnavailableError(f"not a list: metadata.resourceVersion {version[:_SHOWN]!r} is not a number")
    return page


def _decoded(body: bytes) -> ListPage:
    """Parse the body of a page, and repair its text if the first try fails."""
    try:
        return _split(body)
    except msgspec.DecodeError:
        # msgspec rejects half a surrogate pair even in an item that it only skips.
        return _split(with_valid_text(body))


def _split(body: bytes) -> ListPage:
    try:
        return _pages.decode(body)
    except RecursionError:
        # One item is nested too deeply. Split the items without decoding them, so that the others are still read.
        spans = containers(body, _ITEM_LEVEL)  # the start and end of each item
        page = _pages.decode(without(body, spans))  # the page with null in place of each item
        if len(spans) != len(page.items or ()):
            raise msgspec.DecodeError(TOO_DEEP) from None
        return ListPage(page.metadata, [msgspec.Raw(body[start:end]) for start, end in spans])
