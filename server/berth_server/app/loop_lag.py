"""Measures how late the event loop runs its timers. The renewal of the Lease is one of them."""

from typing import Final

from berth_server.objects.clock import Clock, sleep
from berth_server.observability.metrics import Metrics

_PERIOD_SECONDS: Final = 0.25
"""The time between two timers. If the loop is blocked, the lag counts only from when the next timer was due.

So a block of 1 s shows as a lag of 0.75 s to 1 s.
"""


async def measure_lag(clock: Clock, metrics: Metrics) -> None:
    """Observe the lag until cancelled."""
    while True:
        due = clock.monotonic() + _PERIOD_SECONDS
        await sleep(clock, _PERIOD_SECONDS)
        metrics.loop_lag.observe(max(clock.monotonic() - due, 0.0))
