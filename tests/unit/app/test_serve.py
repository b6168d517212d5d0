"""The metric of the event loop's lag."""

import asyncio

import pytest

from berth_server.app.serve import measure_lag
from testkit.harness import Harness


@pytest.mark.parametrize(("stall", "want_lag"), [pytest.param(0, 0, id="idle"), pytest.param(3, 2.75, id="blocked")])
async def test_a_stall_is_observed(stall, want_lag) -> None:
    harness = Harness()
    measuring = asyncio.create_task(measure_lag(harness.clock, harness.metrics))
    await harness.clock.run_for(1)
    harness.clock.advance(stall)
    await harness.clock.run_for(1)
    measuring.cancel()
    assert harness.metric("berth_event_loop_lag_seconds_bucket", le="0.0005") == 8
    assert harness.metric("berth_event_loop_lag_seconds_sum") == want_lag
