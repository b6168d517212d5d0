"""Keeps what a listing has found between two of its pages, so that it need not scan and sort again for each."""

from collections.abc import Sized
from secrets import token_hex
from typing import Final, Generic, TypeVar

T = TypeVar("T", bound=Sized)
MAX_KEPT_ROWS: Final = 300_000
"""Of all listings together, which is some 50 MB at most. The newest listing is kept even if it is longer."""
_OVERHEAD_ROWS: Final = 10
"""What a listing costs beside its rows."""


class KeptListings(Generic[T]):
    """Callers often abandon a listing, so the oldest ones are dropped. The next page must be possible without them."""

    def __init__(self) -> None:
        self._kept: dict[tuple[str, str], T] = {}
        self._rows = 0

    def keep(self, scope: str, listing: T) -> str:
        """Keep a listing, and return the handle for the token of its next page."""
        self._rows += len(listing) + _OVERHEAD_ROWS
        while self._kept and self._rows > MAX_KEPT_ROWS:
            self.take(*next(iter(self._kept)))
        handle = token_hex(8)
        self._kept[scope, handle] = listing
        return handle

    def take(self, scope: str, handle: str) -> T | None:
        """Remove and return a listing. Return None if it was taken or dropped, or if another server has kept it."""
        listing = self._kept.pop((scope, handle), None)
        if listing is not None:
            self._rows -= len(listing) + _OVERHEAD_ROWS
        return listing
