"""The order of a shutdown, and the metric of the event loop's lag."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from berth_server.app.serve import RunningServer, measure_lag
from testkit.harness import Harness


async def let_tasks_run() -> None:
    for _ in range(50):
        await asyncio.sleep(0)


async def test_a_handover_waits_for_the_calls_but_not_for_the_connections() -> None:
    calls_ended = asyncio.Event()
    connections_closed = asyncio.Event()

    async def stop(_grace: float) -> None:
        await connections_closed.wait()

    rpc_server = AsyncMock(finish_calls=calls_ended.wait, stop=stop)
    parts = AsyncMock()
    parts.service.scheduler.writes.reconciler = Mock()
    store_reservations = parts.service.scheduler.callers.records.hand_over
    release_lease = parts.candidacy.release
    server = RunningServer(Mock(), Mock(driver="off"), parts, rpc_server, None, Mock())

    shutdown = asyncio.create_task(server._shut_down())
    await let_tasks_run()
    assert (store_reservations.await_count, release_lease.await_count) == (0, 0)

    calls_ended.set()
    await let_tasks_run()
    assert (store_reservations.await_count, release_lease.await_count) == (1, 1)
    assert not shutdown.done()

    connections_closed.set()
    await shutdown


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
