"""The metrics of how long Runs wait."""

import pytest

from berth_server.inspection import gauges
from testkit.builders import ago, run, runtime_pod
from testkit.harness import Harness


def created(seconds_ago, name="a", **fields):
    made = run(name, **fields)
    made["metadata"]["creationTimestamp"] = ago(seconds_ago)
    return made


@pytest.mark.parametrize(
    ("seen_after", "waits", "want"),
    [
        pytest.param(0.75, 0.0, 0.0, id="created late in its second"),
        pytest.param(0.75, 2.5, 2.5, id="and waits"),
        pytest.param(30.0, 2.0, 31.0, id="Berth was down"),
    ],
)
async def test_a_wait_does_not_begin_before_the_run_exists(seen_after, waits, want):
    harness = await Harness(runtime_pod()).start()
    await harness.advance(seen_after)
    harness.put(created(0))
    harness.pump()
    await harness.advance(waits)
    await harness.drive()
    assert harness.metric("kruntimes_scheduler_run_queue_duration_seconds_count") == 1
    assert harness.metric("kruntimes_scheduler_run_queue_duration_seconds_sum") == pytest.approx(want)


@pytest.mark.parametrize(
    ("fields", "want"),
    [
        pytest.param({}, 900, id="waits"),
        pytest.param({"on": runtime_pod()}, 10, id="runs"),
        pytest.param({"cancelRequested": True}, 10, id="is cancelled"),
        pytest.param({"labels": {"berth.dev/placed-by": "me"}}, 10, id="is left to a caller"),
    ],
)
async def test_the_oldest_wait_needs_no_setting(fields, want):
    harness = await Harness(runtime_pod(), created(10), created(900, "old", **fields)).start()
    gauges.refresh(harness.service)
    assert harness.metric("berth_oldest_run_wait_seconds") == want
