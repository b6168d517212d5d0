"""Page tokens: opaque to callers, bound to what they page through, and without any state kept here."""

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
"""Things that are looked at in one step: a few milliseconds."""
T = TypeVar("T")


def encode(scope: str, after: str) -> str:
    """Return the token of the page that starts behind the row with key `after`."""
    return base64.urlsafe_b64encode(f"{scope}{_SEPARATOR}{after}".encode()).decode()


def decode(token: str, scope: str) -> str:
    """Return the key behind which the page starts; "" for the first page.

    Raises PlacementError: INVALID_FIELD for what is no token, STALE_EPOCH for a token of another scope.
    """
    if not token:
        return ""
    try:
        found, separator, after = base64.b64decode(token, altchars=b"-_", validate=True).decode().partition(_SEPARATOR)
    except ValueError:  # no ASCII, no base64, no UTF-8
        separator, found, after = "", "", ""
    if not separator:
        raise _no_token()
    if found != scope:
        raise PlacementError(
            Reason.STALE_EPOCH,
            "what is paged through has changed since page_token was given: start again without it.",
            metadata={"field": "page_token"},
            retry_after=0.0,
        )
    return after


def offset(token: str, scope: str) -> int:
    """Decode a token whose key is the number of rows before the page. Raises as `decode` does."""
    after = decode(token, scope)
    if not re.fullmatch(r"[0-9]{0,18}", after):
        raise _no_token()
    return int(after or 0)


def _no_token() -> PlacementError:
    description = "must be empty or the next_page_token of an earlier answer"
    return PlacementError(
        Reason.INVALID_FIELD, f"page_token {description}.", violations=[FieldViolation("page_token", description)]
    )


async def smallest(
    things: Collection[T], key: Callable[[T], str], wants: Callable[[T], bool], size: int, token: str, scope: str
) -> tuple[list[T], str]:
    """Return a page of what is wanted of `things`, in the order of unique keys, and the token of the next page.

    Goes through all of them in short steps and lets others go on in between, so what changes meanwhile may be shown as
    it was.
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
    """Return the positions of one page of `keys` (ascending), and the token of the next page, "" at the end."""
    after = decode(token, scope)
    start = bisect_right(keys, after) if after else 0
    end = min(start + size, len(keys))
    return range(start, end), encode(scope, keys[end - 1]) if end < len(keys) else ""
