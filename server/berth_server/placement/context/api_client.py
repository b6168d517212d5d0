"""The scheduler's access to the API server, and the rate limit on its status messages."""

from dataclasses import dataclass
from math import inf
from typing import Final

from berth_server.api.ports import ObjectRef, Outgoing, Store, Writer
from berth_server.objects.clock import Clock
from berth_server.objects.item import Item
from berth_server.objects.writes import Write

MESSAGES_A_SECOND: Final = 50
"""kube-scheduler's default rate for all its writes."""
SMALL_BURST: Final = 5
"""For a real API server. A second's messages at once open many connections, which delays the next bind."""


class WriteBudget:
    """Allows MESSAGES_A_SECOND, in windows of `burst` messages on the monotonic clock. Not thread-safe.

    An API server handles a few hundred writes a second, and assignments need them most.
    """

    __slots__ = ("_burst", "_ends", "_messages", "_window")

    def __init__(self, burst: int = MESSAGES_A_SECOND) -> None:
        self._burst = burst
        self._window = burst / MESSAGES_A_SECOND
        self._ends = -inf
        self._messages = 0

    def record_message(self, now: float) -> None:
        """Count a status message."""
        if now >= self._ends:
            # A window follows a full one without a gap, so that late timers do not lower the rate.
            follows = self._messages >= self._burst and now < self._ends + self._window
            self._ends, self._messages = (self._ends if follows else now) + self._window, 0
        self._messages += 1

    def free_at(self, now: float) -> float:
        """Return the earliest time, `now` or later, at which the next message may be written."""
        return now if self._messages < self._burst else max(now, self._ends)


@dataclass(frozen=True, slots=True)
class ApiClient:
    """Reads through `store` and writes through `writer`. Status messages must wait for `budget`."""

    store: Store
    writer: Writer
    clock: Clock
    budget: WriteBudget

    async def write(self, item: Item, what: Write) -> int:
        """Assign, unassign or terminate an item. See Writer.write."""
        return await self.writer.write(outgoing(item), what)


def outgoing(item: Item) -> Outgoing:
    """Return the item's reference, version and conditions as last observed."""
    ref = ObjectRef(item.kind, item.namespace, item.name, item.uid)
    return Outgoing(ref, item.version, item.conditions, item.generation)
