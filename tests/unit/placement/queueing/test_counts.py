"""Attempt metrics: each attempt is counted once, by its result, whichever driver made it."""

from typing import Any

import pytest

from berth_server.api.ports import ConflictError, RefusedError
from berth_server.api.requests import PlanRequest
from berth_server.framework.engine import Engine
from testkit.builders import ago, run, runtime_pod
from testkit.fakes.plugins import FakeScore, profile_of
from testkit.harness import Harness

P1 = runtime_pod("p1", capacity={"runs": 1})
FORBIDDEN = RefusedError("no", code=403, reason="Forbidden")
FAILED = {"attempt": 2, "conditions": [{"type": "Running", "status": "False", "lastTransitionTime": ago(0)}]}
RESULTS = ("scheduled", "no_pods", "selection_error", "invalid", "cancelled", "conflict", "error")


def counted(harness: Harness) -> dict[str, float]:
    """Return the nonzero result counters."""
    found = {result: harness.metric("kruntimes_scheduler_sync_total", result=result) for result in RESULTS}
    return {result: count for result, count in found.items() if count}


@pytest.mark.parametrize(
    ("item", "failure", "want"),
    [
        pytest.param(run("a"), None, {"scheduled": 1}, id="bound"),
        pytest.param(run("a", requests={"runs": 2}), None, {"no_pods": 1}, id="no room"),
        pytest.param(run("a", requests={"runs": -1}), None, {"invalid": 1}, id="wrong by every rule"),
        pytest.param(run("a", requests={"runs": -1}), FORBIDDEN, {"error": 1}, id="wrong, and that can't be written"),
        pytest.param(run("a", cancelRequested=True), None, {"cancelled": 1}, id="cancelled"),
        pytest.param(run("a"), ConflictError("changed"), {"conflict": 1}, id="changed meanwhile"),
        pytest.param(run("a"), FORBIDDEN, {"error": 1}, id="refused"),
        pytest.param(run("a", status=FAILED), None, {}, id="in its retry delay: nobody tried"),
    ],
)
async def test_results(item: dict[str, Any], failure: Exception | None, want: dict[str, float]) -> None:
    """Each attempt has one result, and `no_pods_total` counts the attempts that found no capacity."""
    harness = await Harness(item, P1).start()
    harness.store.failures = [failure] if failure else []
    await harness.driver.step(wait=0)
    await harness.driver.wait_for_attempts()
    assert counted(harness) == want
    assert harness.metric("kruntimes_scheduler_no_pods_total") == want.get("no_pods", 0)


async def test_a_plugin_that_fails() -> None:
    """A plugin failure counts as `selection_error`, separately from API errors."""
    harness = await Harness(run("a"), P1, engine=Engine(profile_of(FakeScore(failing="score")))).start()
    await harness.driver.step(wait=0)
    await harness.driver.wait_for_attempts()
    assert counted(harness) == {"selection_error": 1}


async def test_a_driver_that_plans_and_does_not_bind() -> None:
    """An attempt that reserves but never binds counts as an error, whatever the cause."""
    harness = await Harness(run("a"), P1).start()
    (popped,) = await harness.service.pop(max_items=1, wait=0)
    await harness.service.plan(PlanRequest(popped.item, "driver", attempt_id=popped.attempt_id))
    await harness.service.done(popped.attempt_id)
    assert counted(harness) == {"error": 1}
