"""An autoscaler that follows `berth_pool_wanted_pods` starts every Run, and orders at most one spare Pod."""

from math import inf

import pytest

from berth_server.inspection.pools import gauges, survey
from testkit.builders import run, runtime_pod, workspace
from testkit.harness import Harness

CAPACITY = {"runs": 8, "gpu": 2, "memory": 8000}
TASK = {"requests": {"memory": 1000}}
GPU = {"requests": {"gpu": 1}}
SESSION = {"mode": {"session": {}}}
BACKLOGS = {
    # the Runs, of which none ends; the fewest Pods that hold them
    "tasks": ([TASK] * 48, 6),
    "GPUs": ([GPU] * 10, 5),
    "sessions": ([SESSION] * 5, 5),
    "tasks, then sessions": ([TASK] * 32 + [SESSION] * 3, 7),
    "tasks, then large Runs": ([TASK] * 32 + [{"requests": {"memory": 8000}}] * 3, 7),
    "tasks between sessions": ([SESSION] * 8 + [TASK] * 8 + [SESSION] * 3, 12),
    "all in turn": ([TASK, TASK, TASK, GPU, SESSION] * 6, 9),
}


async def read(harness, gauge):
    await gauges.refresh(harness.service, 1)
    return int(harness.metric(gauge, runtime_namespace="ns", runtime="py"))


async def scale(specs, replicas, start_rounds, unready, at_once=None):
    """Return the replicas and the number of started Runs. `at_once` Pods get ready each time."""
    pods = [runtime_pod(f"p{number}", capacity=CAPACITY) for number in range(replicas)]
    harness = await Harness(*pods, *(run(f"r{number:02}", **spec) for number, spec in enumerate(specs))).start()
    ready_at = {}
    for now in range(4 if start_rounds == inf else 24):
        wanted = await read(harness, "berth_pool_wanted_pods")
        while replicas < wanted:
            harness.put(runtime_pod(f"p{replicas}", capacity=CAPACITY, **unready))
            ready_at[f"p{replicas}"] = now + start_rounds
            replicas += 1
        await harness.drive()
        for name in [name for name, time in ready_at.items() if time <= now][:at_once]:
            del ready_at[name]
            await harness.set_status("Pod", name, **runtime_pod()["status"])
        harness.pump()
        await harness.advance(30)
    return replicas, len(harness.placements())


@pytest.mark.costly
@pytest.mark.parametrize("most_simulated", [500, 0], ids=["simulated", "estimated"])
@pytest.mark.parametrize("replicas", [0, 1], ids="from {}".format)
@pytest.mark.parametrize(
    ("start_rounds", "at_once"), [(0, None), (4, None), (2, 1)], ids=["quick", "slow", "one by one"]
)
@pytest.mark.parametrize("backlog", BACKLOGS)
async def test_a_pool_grows_to_its_need(backlog, start_rounds, at_once, replicas, most_simulated, monkeypatch):
    monkeypatch.setattr(survey, "_MAX_SIMULATED_RUNS", most_simulated)
    specs, need = BACKLOGS[backlog]
    ordered, started = await scale(specs, replicas, start_rounds, {"phase": "Pending"}, at_once)
    assert started == len(specs)
    assert ordered <= need + (backlog == "all in turn")  # there, tasks may fill a Pod that still has a free GPU


@pytest.mark.costly
@pytest.mark.parametrize("unready", [{"phase": "Pending"}, {"stamp": None}], ids=["Pending", "Ready but silent"])
@pytest.mark.parametrize("replicas", [0, 1], ids="from {}".format)
@pytest.mark.parametrize("backlog", BACKLOGS)
async def test_pods_that_never_start_are_ordered_once(backlog, replicas, unready):
    specs, need = BACKLOGS[backlog]
    ordered, _started = await scale(specs, replicas, inf, unready)
    assert 3 <= ordered <= need


RUNNING = run(on=runtime_pod())


@pytest.mark.parametrize(
    ("objects", "want_busy"),
    [
        pytest.param([runtime_pod()], 0, id="empty"),
        pytest.param([runtime_pod(), RUNNING], 1, id="ready"),
        pytest.param([runtime_pod(ready="False"), RUNNING], 1, id="unready"),
        pytest.param([runtime_pod(stamp=None), RUNNING], 1, id="silent"),
        pytest.param([runtime_pod(terminating=True), RUNNING], 1, id="terminating"),
        pytest.param([runtime_pod(phase="Failed"), RUNNING], 0, id="ended"),
        pytest.param([runtime_pod(), workspace()], 1, id="between two steps of a Workflow"),
        pytest.param([runtime_pod(), workspace(phase="Released")], 0, id="after the Workflow"),
    ],
)
async def test_a_pod_is_busy_while_it_has_work_to_lose(objects, want_busy):
    assert await read(await Harness(*objects).start(), "berth_pool_busy_pods") == want_busy
