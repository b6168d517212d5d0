"""The query of a list call, and the page tokens with which a caller continues a list.

A token is the base64 of two strings: `scope` identifies the list and what was selected from it, and the other string
says where the next page starts, usually by the key of the last row. A token with another scope is refused, so a token
of namespace `a` cannot continue the list of namespace `b`.
"""

import base64
from bisect import bisect_right, insort
from collections.abc import AsyncIterable, Callable, Mapping, Sequence
from hashlib import sha256
from operator import itemgetter
from typing import Final, TypeVar

from berth_server.api.errors import FieldViolation, PlacementError, Reason
from berth_server.objects.frozen import Frozen
from berth_server.objects.selectors import EVERYTHING, Selector

_SEPARATOR = "\x1f"
T = TypeVar("T")
DEFAULT_ROWS: Final = 100
_NO_NEXT_PAGE: Final = ""
"""The token that the last page has in place of the next page's."""


class ListQuery(Frozen, kw_only=True):
    """Asks for one page of a list. An empty field selects everything, and a list ignores the fields that it lacks."""

    kind: str = ""
    """The kind of item, for the lists of items and of candidates."""
    namespace: str = ""
    pool: str = ""
    candidate: str = ""
    """The name of the candidate on which the items use capacity."""
    phases: frozenset[str] = frozenset()
    names: frozenset[str] = frozenset()
    selector: Selector = EVERYTHING
    page_size: int = DEFAULT_ROWS
    page_token: str = ""
    include_labels: bool = False
    include_unqueued: bool = False
    """For the list of pending items: whether the items that wait outside the queue are appended."""
    include_backlog: bool = True
    """For the list of runtimes: whether it may show anything about Pending Runs."""
    include_pods: bool = False
    group: str = ""
    """The name of the group in `namespace` whose members are listed, with those of its descendants."""

    def selects(self, namespace: str, name: str, labels: Mapping[str, str] | None) -> bool:
        """Whether an object has the namespace, one of the names and the labels that are asked for."""
        if self.namespace and namespace != self.namespace:
            return False
        if self.names and name not in self.names:
            return False
        return self.selector.matches(labels or {})

    def scope(self, listing: str) -> str:
        """Return the scope of this query's page tokens in the named list."""
        # These fields can be long, so the token has only their hash.
        long_fields = "/".join([*sorted(self.phases), self.group, self.candidate, *sorted(self.names)])
        digest = sha256(long_fields.encode()).hexdigest()[:16]
        return f"{listing}/{self.kind}/{self.namespace}/{self.pool}/{digest}"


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
        text = base64.b64decode(token, altchars=b"-_", validate=True).decode()
    except ValueError:  # not ASCII, base64 or UTF-8
        raise malformed_token_error() from None

    token_scope, separator, after = text.partition(_SEPARATOR)
    if not separator:
        raise malformed_token_error()
    if token_scope != scope:
        raise changed_list_error()
    return after


def changed_list_error() -> PlacementError:
    """Return the error for a token with which the list cannot continue."""
    message = "the list has changed since page_token was issued: start again without a token."
    return PlacementError(Reason.STALE_EPOCH, message, metadata={"field": "page_token"}, retry_after=0.0)


def malformed_token_error() -> PlacementError:
    """Return the error for a token that no server has issued."""
    description = "must be empty or the next_page_token of an earlier response"
    return PlacementError(
        Reason.INVALID_FIELD, f"page_token {description}.", violations=[FieldViolation("page_token", description)]
    )


async def page_of_unsorted(
    things: AsyncIterable[T], key: Callable[[T], str], wants: Callable[[T], bool], query: ListQuery, listing: str
) -> tuple[list[T], str]:
    """Return one page of the `things` that match `wants`, sorted by their unique `key`, and the next page's token.

    `things` may come in any order. Only the rows with the smallest keys after the token are kept, so the whole list is
    never sorted. `listing` names the list for the token's scope.
    """
    page_size = query.page_size
    scope = query.scope(listing)
    after = decode(query.page_token, scope)

    # Keep one row more than the page takes, to learn whether another page follows.
    kept: list[tuple[str, T]] = []
    async for thing in things:
        if not wants(thing):
            continue
        row_key = key(thing)
        if row_key <= after:  # on an earlier page
            continue
        if len(kept) > page_size:
            largest_key, _ = kept[-1]
            if row_key >= largest_key:
                continue
            kept.pop()
        insort(kept, (row_key, thing), key=itemgetter(0))

    on_page = kept[:page_size]
    rows = [thing for _, thing in on_page]
    if len(kept) <= page_size:
        return rows, _NO_NEXT_PAGE
    last_key, _ = on_page[-1]
    return rows, encode(scope, after=last_key)


def page(keys: Sequence[str], size: int, token: str, scope: str) -> tuple[range, str]:
    """Return the indexes of one page of the sorted `keys`, and the next page's token."""
    after = decode(token, scope)
    start = bisect_right(keys, after) if after else 0
    end = min(start + size, len(keys))

    indexes = range(start, end)
    if end == len(keys):
        return indexes, _NO_NEXT_PAGE
    return indexes, encode(scope, after=keys[end - 1])
