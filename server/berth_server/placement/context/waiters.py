"""The callers that wait in the queue. `placement.callers.line` adds and removes them, and the cycles read them."""

import asyncio
from collections.abc import Sequence

import msgspec

from berth_server.api.errors import PlacementError
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.reservations import Reservation


class Waiter(Mutable, eq=False):
    """A caller's open call. A driver's attempt on its key reserves for this owner, and binds nothing."""

    owner: str
    hold: float
    items: Sequence[Item]
    """What it waited for when it joined. They count against the caller's quota."""
    reserved: Sequence[Reservation] = ()
    error: PlacementError | None = None
    is_timed_out: bool = False
    news: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    """Set when the call may have its answer."""

    def serve(self, reserved: Sequence[Reservation]) -> None:
        """Note what an attempt has reserved for the caller."""
        self.reserved = reserved
        self.news.set()

    def time_out(self) -> None:
        """End the call without an error."""
        self.is_timed_out = True
        self.news.set()

    def fail(self, error: PlacementError) -> None:
        """End the call with an error."""
        self.error = error
        self.news.set()


class Waiters(Mutable):
    """Both tables are by the UID of the queue key."""

    present: dict[str, Waiter] = msgspec.field(default_factory=dict)
    expected: dict[str, float] = msgspec.field(default_factory=dict)
    """The keys whose caller may have waited at the previous leader, with the time by which it must be back."""

    def __contains__(self, uid: str) -> bool:
        return uid in self.present or uid in self.expected
