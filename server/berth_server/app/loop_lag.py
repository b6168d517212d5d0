"""Measures how late the event loop runs its timers. The renewal of the Lease is one of them."""

from typing import Final

from berth_server.objects.clock import Clock, sleep
from berth_server.observability.metrics import Metrics

_PERIOD_SECONDS: Final = 0.25
"""A stall is measured from the first timer that falls into it, so it can appear this much shorter."""


async def measure_lag(clock: Clock, metrics: Metrics) -> None:
    """Observe the lag until cancelled."""
    while True:
        due = clock.monotonic() + _PERIOD_SECONDS
        await sleep(clock, _PERIOD_SECONDS)
        metrics.loop_lag.observe(max(clock.monotonic() - due, 0.0))
