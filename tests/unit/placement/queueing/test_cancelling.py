"""A task that waits for a notification can be cancelled, even if the notification arrives at the same time."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from berth_server.placement.context.timers import Timers
from testkit.builders import run, runtime_pod
from testkit.harness import Harness

Wait = Callable[[Harness], Coroutine[Any, Any, object]]


@pytest.mark.parametrize(
    "wait",
    [
        pytest.param(lambda harness: Timers(harness.clock).keep(), id="time"),
        pytest.param(lambda harness: harness.service.pop(max_items=1, wait=1000.0), id="pop"),
        pytest.param(lambda harness: harness.service.ingest.wait_for("Run", 10**9, 10**9), id="view"),
    ],
)
async def test_news_and_the_end_in_one_step(wait: Wait) -> None:
    """The notification must not swallow the cancellation, or server shutdown would hang."""
    harness = await Harness(runtime_pod("p1")).start()
    task = asyncio.create_task(wait(harness))
    await harness.rest()
    await harness.api.create(run("a"))
    harness.pump()
    task.cancel()
    await asyncio.wait([task], timeout=5)
    assert task.done()
    assert task.cancelled()
