"""The metrics of how long Runs wait."""

import pytest

from berth_server.inspection import gauges
from testkit.builders import ago, run, runtime_pod, scheduled_ago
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


@pytest.mark.parametrize("mode", ["task", "session", "function"])
@pytest.mark.parametrize(("phase", "want"), [("Scheduled", 900), ("Running", 10), ("Failed", 10)])
@pytest.mark.parametrize(
    "pods",
    [
        pytest.param([runtime_pod()], id="ready"),
        pytest.param([runtime_pod(ready="False")], id="not ready"),
        pytest.param([runtime_pod(stamp=ago(600))], id="silent"),
        pytest.param([runtime_pod(terminating=True)], id="terminating"),
        pytest.param([], id="gone"),
    ],
)
async def test_an_unclaimed_run_shows_whatever_its_pod_does(pods, phase, want, mode):
    other_pod = runtime_pod("other")
    young = run("young", on=other_pod, phase="Scheduled", status=scheduled_ago(10))
    old = run("old", on=runtime_pod(), phase=phase, status=scheduled_ago(900), mode={mode: {}})
    harness = await Harness(*pods, other_pod, young, old).start()
    gauges.refresh(harness.service)
    assert harness.metric("berth_oldest_unclaimed_run_seconds") == want
