"""A line of waiting reads, in which callers are served round-robin.

The connections of one caller share that caller's rounds. So a caller gains nothing from more connections, and a flood
from one Pod does not hold up the other Pods of its ServiceAccount.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Callable
from typing import NamedTuple


class Origin(NamedTuple):
    """Who has sent a read. Without authentication, each connection is a caller."""

    caller: str
    connection: str


class WaitingRead(NamedTuple):
    """A read that waits until `may_start` is done. Its result is False if the read is refused."""

    origin: Origin
    may_start: asyncio.Future[bool]
    places: int = 1
    """How much of the line it takes. A large request takes several places."""
    since: float = 0.0
    reads_ahead: int = 0
    """How many reads of its connection were waiting when it came."""


_Reads = OrderedDict[WaitingRead, None]
"""An ordered set, oldest first."""


class ReadLine:
    """Keeps nothing about a caller that has no waiting read."""

    def __init__(self) -> None:
        self.places = 0
        """The sum of the places of all reads."""
        self._callers: OrderedDict[str, OrderedDict[str, _Reads]] = OrderedDict()
        """The reads by caller and connection. Both levels are in round-robin order, the next one first."""
        self._places_by_caller: Counter[str] = Counter()

    def add(self, read: WaitingRead) -> None:
        """Put a read behind the others of its connection."""
        caller, connection = read.origin
        connections = self._callers.setdefault(caller, OrderedDict())
        connections.setdefault(connection, OrderedDict())[read] = None
        self.places += read.places
        self._places_by_caller[caller] += read.places

    def discard(self, read: WaitingRead) -> None:
        """Remove a read if it is in the line."""
        reads = self.reads_of(read.origin)
        if read not in reads:
            return
        caller, connection = read.origin
        del reads[read]
        self.places -= read.places
        self._places_by_caller[caller] -= read.places
        if not reads:
            del self._callers[caller][connection]
        if not self._callers[caller]:
            del self._callers[caller]
            del self._places_by_caller[caller]

    def reads_of(self, origin: Origin) -> _Reads:
        """Return the waiting reads of one connection."""
        try:
            return self._callers[origin.caller][origin.connection]
        except KeyError:
            return OrderedDict()

    def pop_next(self, may_run: Callable[[str], bool]) -> WaitingRead | None:
        """Remove and return the next read among the callers that `may_run`."""
        caller = next(filter(may_run, self._callers), None)
        if caller is None:
            return None
        connections = self._callers[caller]
        connection = next(iter(connections))
        read = next(iter(connections[connection]))
        self._callers.move_to_end(caller)
        connections.move_to_end(connection)
        self.discard(read)
        return read

    def pop_excess(self) -> WaitingRead:
        """Remove and return the newest read on the busiest connection of the caller that takes the most places."""
        [(caller, _places)] = self._places_by_caller.most_common(1)
        reads = max(self._callers[caller].values(), key=len)
        read = next(reversed(reads))
        self.discard(read)
        return read
