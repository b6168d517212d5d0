"""Chooses the timeout of each write: short by default, and longer while admission webhooks are slow.

The Lease must outlast every write, so a long timeout delays the next failover. Writes therefore get extra time only
after the API server has run out of time, and only as much as the Lease already covers.

*Extra* seconds are those beyond the short timeout of 5 s. For example:

1. A webhook makes a bind time out after 5 s. From then on, `wanted_extra_seconds` returns 29.
2. `on_growth` wakes the elector, which writes a longer duration into the Lease. Meanwhile `seconds` still returns 5.
3. That renewal is confirmed, so `covered_extra_seconds` returns 29, and `seconds` returns 34.
4. Two minutes after the last slow write, the timeout is 5 s again.
"""

from collections.abc import Callable
from math import ceil, inf
from typing import Final

from berth_server.api.ports import LONGEST_WRITE_SECONDS

SHORT_SECONDS: Final = 5
MEMORY_SECONDS: Final = 120.0
"""How long a slow write keeps the timeout raised. This exceeds the pause before any timed-out write is tried again."""
_TOLERANCE_SECONDS: Final = 0.5
"""A failure that comes within this many seconds of the timeout counts as caused by the timeout."""


class WriteTimeout:
    """Learns the timeout from the durations of writes. Without leader election, no Lease limits the timeout."""

    def __init__(
        self,
        monotonic: Callable[[], float],
        covered_extra_seconds: Callable[[], float] = lambda: inf,
        on_growth: Callable[[], None] = lambda: None,
    ) -> None:
        self._monotonic = monotonic
        self._wanted_until: dict[int, float] = {}
        """Until when each number of extra seconds is wanted."""
        self._covered_extra_seconds = covered_extra_seconds
        """Returns the extra seconds that the Lease covers now."""
        self._on_growth = on_growth
        """Called when more time is wanted than before."""

    def wanted_extra_seconds(self) -> int:
        """Return the seconds beyond SHORT_SECONDS that recent writes have needed."""
        if not self._wanted_until:
            return 0
        now = self._monotonic()
        self._wanted_until = {extra: until for extra, until in self._wanted_until.items() if until > now}
        return max(self._wanted_until, default=0)

    def seconds(self) -> int:
        """Return the timeout for a write that is sent now."""
        wanted = self.wanted_extra_seconds()
        if wanted == 0:
            return SHORT_SECONDS
        extra = min(wanted, self._covered_extra_seconds())
        return SHORT_SECONDS + int(extra)

    def record_write(self, timeout: int, took: float, *, failed: bool) -> bool:
        """Record that a write with that `timeout` ended after `took` seconds.

        `failed` means a 5xx or a closed connection. Return True if the write ran out of time and a retry can get a
        longer timeout.
        """
        ran_out_of_time = failed and took >= timeout - _TOLERANCE_SECONDS
        if ran_out_of_time:
            self._raise_timeout_to(LONGEST_WRITE_SECONDS)  # 34 s, the most that the API server allows a write
            return timeout < LONGEST_WRITE_SECONDS

        # A write that has needed its extra time keeps the timeout raised, to its duration plus a margin. A write that
        # had only the short timeout does not count, however slow it seemed: this process may just have been paused.
        had_extra_time = timeout > SHORT_SECONDS
        needed_extra_time = took >= SHORT_SECONDS - _TOLERANCE_SECONDS
        if had_extra_time and needed_extra_time:
            duration_with_margin = ceil(took) + SHORT_SECONDS
            self._raise_timeout_to(min(duration_with_margin, LONGEST_WRITE_SECONDS))
        return False

    def _raise_timeout_to(self, timeout: int) -> None:
        """Ask for a timeout of at least `timeout` seconds during the next MEMORY_SECONDS."""
        extra = timeout - SHORT_SECONDS
        is_more = extra > self.wanted_extra_seconds()
        self._wanted_until[extra] = self._monotonic() + MEMORY_SECONDS
        if is_more:
            self._on_growth()
