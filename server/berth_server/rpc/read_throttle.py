"""One read begins in each turn of the event loop, so that a burst of them holds up neither the driver nor each other.

Everything runs on one loop. Reads that come together would all be answered in one turn, and whatever else is due, a
bind's answer or a lease's renewal, would wait for the last of them. When turns are long all the same, those that would
only wait are sent away, and told when to come again. It knows no message and no caller; writes never pass here.
"""

import asyncio
from collections import deque
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.clock import Clock

LATE_SECONDS: Final = 0.05
"""A turn of the loop that takes longer than this leaves no time for reads."""
MOST_WAITING: Final = 256
RETRY_SECONDS: Final = 0.1


class ReadThrottle:
    """`await turns.take()` before a read. Belongs to one event loop.

    A read that waits for something itself, as for a version that it asked for, keeps no other one waiting.
    """

    def __init__(
        self, clock: Clock, *, late: float = LATE_SECONDS, most: int = MOST_WAITING, retry: float = RETRY_SECONDS
    ) -> None:
        self._now = clock.monotonic
        self._late = late
        self._most = most
        self._retry = retry
        self._taken = False
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._took = 0.0
        """Seconds of the last turn in which a read began."""

    async def take(self) -> None:
        """Return when this read may begin, in the order in which they came.

        Raises PlacementError OVER_LIMIT instead of waiting, while turns are long or too many wait already.
        """
        if self._taken:
            if self._took > self._late or len(self._waiting) >= self._most:
                raise self._refusal()
            turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiting.append(turn)
            # One that is cancelled as its turn comes has not used it; the next turn is on its way all the same.
            await turn
            return
        self._begin()

    def _begin(self) -> None:
        self._taken = True
        asyncio.get_running_loop().call_soon(self._end, self._now())

    def _end(self, began: float) -> None:
        """All others that were due have had their turn since."""
        self._took = self._now() - began
        while self._waiting:
            turn = self._waiting.popleft()
            if not turn.done():
                turn.set_result(None)
                self._begin()
                return
        self._taken = False

    def _refusal(self) -> PlacementError:
        return PlacementError(
            Reason.OVER_LIMIT,
            f"{len(self._waiting) + 1} reads are before this one, and the server has other work: try again in"
            f" {self._retry:g} s.",
            metadata={"limit": str(self._most), "subject": "reads"},
            retry_after=self._retry,
        )
