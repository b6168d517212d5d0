"""Keeps the order of the queue between two pages of a listing, so that it need not be ordered again for each."""

from secrets import token_hex
from typing import Final

from berth_server.queue.listing import ListedEntry

MAX_KEPT_ROWS: Final = 300_000
"""Of all listings together, which is some 50 MB at most. The newest listing is kept even if it is longer."""
_OVERHEAD_ROWS: Final = 10
"""What a listing costs beside its rows."""


class KeptListings:
    """Callers often abandon a listing, so the oldest ones are dropped. The next page must be possible without them."""

    def __init__(self) -> None:
        self._kept: dict[tuple[str, str], list[ListedEntry]] = {}
        self._rows = 0

    def keep(self, scope: str, listing: list[ListedEntry]) -> str:
        """Keep a listing, and return the handle for the token of its next page."""
        self._rows += len(listing) + _OVERHEAD_ROWS
        while self._kept and self._rows > MAX_KEPT_ROWS:
            self.take(*next(iter(self._kept)))
        handle = token_hex(8)
        self._kept[scope, handle] = listing
        return handle

    def take(self, scope: str, handle: str) -> list[ListedEntry] | None:
        """Remove and return a listing. Return None if it was taken or dropped, or if another server has kept it."""
        listing = self._kept.pop((scope, handle), None)
        if listing is not None:
            self._rows -= len(listing) + _OVERHEAD_ROWS
        return listing
