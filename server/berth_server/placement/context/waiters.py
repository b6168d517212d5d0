"""The table of the callers that wait in the queue. `placement.callers.turns` writes it, and the cycles read it.

A controller that calls WaitForReservation gets a turn for its item or tree. When the driver's attempt on that entry
finds a place, it reserves the place for the controller and wakes the call. The turn lasts while the call is open, and
for some seconds after a call that ended without reservations. `callers.turns` explains these two states, present and
expected.
"""

import asyncio
from collections.abc import Sequence
from math import inf

import msgspec

from berth_server.api.errors import PlacementError
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.reservation_records import Reservation


class Waiter(Mutable, eq=False):
    """A caller's turn. A driver's attempt on its entry reserves for this owner, and binds nothing."""

    owner: str = ""
    """Empty if the caller has waited at the previous leader, and has yet to find this one."""
    hold: float = 0.0
    """For how many seconds to reserve."""
    items: Sequence[Item] = ()
    """The item, or the waiting members of the tree."""
    member: Item | None = None
    """The member that the request names, if any. If executions overlap in its PodGroup, only its own is placed."""
    is_counted: bool = False
    """Whether `items` count against the caller's share of their pool. They do not while they need new candidates."""
    back_by: float = inf
    """Once the call has ended: the monotonic time by which the caller must repeat it."""
    reserved: Sequence[Reservation] = ()
    """The reservations that an attempt has made for this turn."""
    error: PlacementError | None = None
    is_timed_out: bool = False
    changed: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    """Set to wake the call: it has been served, has failed or has timed out, or its item or tree has changed."""

    def serve(self, reserved: Sequence[Reservation]) -> None:
        """Note what an attempt has reserved for the caller."""
        self.reserved = reserved
        self.changed.set()

    def time_out(self) -> None:
        """End the call without an error."""
        self.is_timed_out = True
        self.changed.set()

    def fail(self, error: PlacementError) -> None:
        """End the call with an error."""
        self.error = error
        self.changed.set()


class Waiters(Mutable):
    """All turns. Each table is by the UID of the queue entry. An entry is never both present and expected."""

    with_open_call: dict[str, Waiter] = msgspec.field(default_factory=dict)
    """The entries whose caller has a call open."""
    between_calls: dict[str, Waiter] = msgspec.field(default_factory=dict)
    """The entries that keep their turn between two calls, for example while the caller replaces a broken connection."""
    named_by: dict[str, Item] = msgspec.field(default_factory=dict)
    """The member by which a caller has named a tree, for as long as the caller's turn or hold lasts.

    A Job may replace that Pod during a long wait. The caller must still be able to bind and release the tree.
    """

    def get(self, uid: str) -> Waiter | None:
        """Return the turn of an entry, whether its caller is present or expected."""
        return self.with_open_call.get(uid) or self.between_calls.get(uid)

    def __contains__(self, uid: str) -> bool:
        return uid in self.with_open_call or uid in self.between_calls

    def __bool__(self) -> bool:
        return bool(self.with_open_call or self.between_calls)
