"""Stateless, opaque page tokens. Each token has a scope, which ties it to the list that it came from."""

import asyncio
import base64
import re
from bisect import bisect_right
from collections.abc import Callable, Collection, Sequence
from heapq import nsmallest
from itertools import islice
from operator import itemgetter
from typing import Final, TypeVar

from berth_server.api.errors import FieldViolation, PlacementError, Reason

_SEPARATOR = "\x1f"
STEP: Final = 2000
"""The number of objects to scan in one step, which takes a few milliseconds."""
T = TypeVar("T")


def encode(scope: str, after: str) -> str:
    """Return the token of the page that starts after the row with key `after`."""
    return base64.urlsafe_b64encode(f"{scope}{_SEPARATOR}{after}".encode()).decode()


def decode(token: str, scope: str) -> str:
    """Return the key after which the page starts, or "" for the first page.

    Raises PlacementError: INVALID_FIELD for a malformed token, STALE_EPOCH for a token from another scope.
    """
    if not token:
        return ""
    try:
        found, separator, after = base64.b64decode(token, altchars=b"-_", validate=True).decode().partition(_SEPARATOR)
    except ValueError:  # not ASCII, base64 or UTF-8
        separator, found, after = "", "", ""
    if not separator:
        raise _no_token()
    if found != scope:
        raise PlacementError(
            Reason.STALE_EPOCH,
            "the list has changed since page_token was issued: start again without a token.",
            metadata={"field": "page_token"},
            retry_after=0.0,
        )
    return after


def offset(token: str, scope: str) -> int:
    """Return the number of rows before the page, for a token that stores an offset. Raises like `decode`."""
    after = decode(token, scope)
    if not re.fullmatch(r"[0-9]{0,18}", after):
        raise _no_token()
    return int(after or 0)


def _no_token() -> PlacementError:
    description = "must be empty or the next_page_token of an earlier response"
    return PlacementError(
        Reason.INVALID_FIELD, f"page_token {description}.", violations=[FieldViolation("page_token", description)]
    )


async def smallest(
    things: Collection[T], key: Callable[[T], str], wants: Callable[[T], bool], size: int, token: str, scope: str
) -> tuple[list[T], str]:
    """Return one page of the `things` that match `wants`, sorted by their unique `key`, and the next page's token.

    The scan yields to the event loop, so the page may show outdated objects.
    """
    after = decode(token, scope)
    best: list[tuple[str, T]] = []
    every = iter(list(things))
    while chunk := list(islice(every, STEP)):
        found = [(name, thing) for thing in chunk if wants(thing) and (name := key(thing)) > after]
        best = nsmallest(size + 1, [*best, *found], key=itemgetter(0))
        await asyncio.sleep(0)
    page_of, rest = best[:size], best[size:]
    return [thing for _, thing in page_of], encode(scope, page_of[-1][0]) if rest else ""


def page(keys: Sequence[str], size: int, token: str, scope: str) -> tuple[range, str]:
    """Return the indexes of one page of the sorted `keys`, and the next page's token ("" on the last page)."""
    after = decode(token, scope)
    start = bisect_right(keys, after) if after else 0
    end = min(start + size, len(keys))
    return range(start, end), encode(scope, keys[end - 1]) if end < len(keys) else ""
