"""The Runs with which Berth tests a paused Runtime Pod."""

from contextlib import asynccontextmanager

import pytest

from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from berth_server.kinds.run.plugins.failing_pod_pause import FailingPodPause
from berth_server.objects.item import PLACED_BY
from berth_server.objects.priority_classes import PRIORITY_LABEL
from berth_server.state.pauses import Pauses
from testkit.builders import (
    RUN_POOL,
    run,
    runtime_pod,
    step_of_job,
    workflow_of_job,
    workspace_of_job,
)
from testkit.harness import Harness
from testkit.kruntimes.manifests import function, job, task, workflow_run
from testkit.kruntimes.scripts import Result
from testkit.kruntimes.virtual import virtual_cluster
from testkit.queueing.sick_pods import BUSY, ON, SICK, WELL, end_runs, paused, with_sick_pod


async def test_probes_come_one_at_a_time_until_one_succeeds():
    harness = await with_sick_pod(BUSY, run("long", on=SICK), *(run(f"r{number:02}") for number in range(12)))
    for number, delay in zip(range(11, 3, -1), (1, 2, 4, 8, 16, 32, 60, 60), strict=True):
        for seconds, want in ((delay - 0.5, []), (0.5, [f"ns/r{number:02}"])):
            await harness.advance(seconds)
            await harness.drive()
            assert sorted(harness.placements()) == ["ns/busy", "ns/long", *want]
        await harness.set_status("Run", f"r{number:02}", phase="Succeeded" if number == 4 else "Failed")
        await harness.drive()
    assert len(harness.placements()) == 5


@asynccontextmanager
async def paused_beside_a_full_pod(fails_after):
    """p2 is paused, and empty. Its slowest failure has taken `fails_after` seconds."""
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await cluster.kruntimes.create(task("long", "sleep 9000"))
        await cluster.settle()
        cluster.berth.put(runtime_pod("p2", capacity={"runs": 10}))
        for number in range(10):
            await cluster.kruntimes.create(task(f"faulty-{number}", f"sleep {fails_after if number else 1}; exit 1"))
        await cluster.run_for(fails_after)
        assert paused(cluster.berth) == ["p2"]
        yield cluster


@pytest.mark.costly
@pytest.mark.parametrize(
    "manifest_of",
    [
        pytest.param(lambda name: task(name, "sleep 20; exit 1"), id="tasks"),
        pytest.param(lambda name: task(name, "sleep 20; exit 1", retryPolicy={"maxAttempts": 2}), id="retries"),
        pytest.param(lambda name: workflow_run(name, j=job("20; exit 1")), id="checkouts"),
        pytest.param(lambda name: workflow_run(name, j=job(1, 1, "20; exit 1")), id="builds"),
    ],
)
async def test_no_probe_starts_while_another_is_failing_slowly(manifest_of):
    async with paused_beside_a_full_pod(fails_after=20) as cluster:
        for number in range(8):
            await cluster.kruntimes.create(manifest_of(f"slow-{number}"))
        at_once = set()
        for _ in range(70):
            await cluster.run_for(1)
            at_once.add(list(cluster.kruntimes.executing().values()).count("p2"))
        probes = {start.run[: len("slow-0")] for start in cluster.kruntimes.journal.starts[11:]}
        assert (max(at_once), len(probes) > 1, paused(cluster.berth)) == (1, True, ["p2"])


async def test_no_probe_starts_while_another_is_unclaimed():
    harness = await with_sick_pod(BUSY, *(run(f"r{number}") for number in range(4)))
    await harness.rescue_for(55)
    assert list(harness.placements().values()).count("ns/sick") == 1


@pytest.mark.parametrize(
    ("manifest_of", "hangs", "want_paused"),
    [
        pytest.param(lambda name: task(name, "sleep 900"), False, [], id="a task ends the pause"),
        pytest.param(lambda name: workflow_run(name, j=job(900, 1)), False, ["p2"], id="a step may be a checkout"),
        pytest.param(lambda name: workflow_run(name, j=job(*[6] * 40)), False, ["p2"], id="many short steps"),
        pytest.param(function, True, ["p2"], id="a function is not Ready"),
        pytest.param(
            lambda name: task(name, "sleep 1; exit 1", retryPolicy={"maxAttempts": 2, "backoff": "1m0s"}),
            False,
            ["p2"],
            id="a retry has failed",
        ),
    ],
)
async def test_a_probe_that_outlasts_the_failures_holds_up_no_other_run(manifest_of, hangs, want_paused):
    async with paused_beside_a_full_pod(fails_after=3) as cluster:
        runtimed = cluster.kruntimes.runtimeds["p2"]
        runtimed.fails_runs = hangs
        runtimed.failure = Result(900, has_failed=True)
        for number in range(2):
            await cluster.kruntimes.create(manifest_of(f"next-{number}"))
        await cluster.run_for(1 + 2 * 3 + 10)
        assert (len(runtimed.executions), paused(cluster.berth)) == (1, ["p2"])
        await cluster.run_for(3)
        assert (len(runtimed.executions), paused(cluster.berth)) == (2, want_paused)


async def test_after_a_long_probe_one_failure_pauses_the_pod_again():
    async with paused_beside_a_full_pod(fails_after=1) as cluster:
        await cluster.kruntimes.create(task("good", "sleep 900"))
        await cluster.run_for(16)
        assert paused(cluster.berth) == []
        await cluster.kruntimes.create(task("bad", "sleep 1; exit 1"))
        await cluster.run_for(5)
        assert paused(cluster.berth) == ["p2"]


URGENT = {"labels": {PRIORITY_LABEL: "urgent"}}
URGENT_CLASS = {"kind": "PriorityClass", "metadata": {"name": "urgent", "uid": "u", "resourceVersion": "1"}, "value": 9}


def with_source(built, inline):
    built["spec"]["source"] = {"inline": inline}
    return built


async def first_probe(harness, *waiting):
    for each in waiting:
        harness.put(each)
    harness.pump()
    await harness.drive()
    await harness.advance(1)
    await harness.drive()
    return [uid.removeprefix("ns/") for uid, pod in harness.placements().items() if pod == "ns/sick"]


@pytest.mark.parametrize("driver", [Driver, FourCallDriver])
@pytest.mark.parametrize(
    ("middle", "want"),
    [
        pytest.param(run("r"), ["young"], id="like those that have failed"),
        pytest.param(run("r", labels={"team": "b"}), ["r"], id="other labels"),
        pytest.param(run("r", timeout="1h"), ["r"], id="another spec"),
        pytest.param(with_source(run("r"), "fixed"), ["r"], id="another source"),
        pytest.param(run("r", requests={"runs": 9}, **URGENT), ["young"], id="it does not fit there"),
        pytest.param(run("r", **URGENT) | {"status": {"attempt": 2}}, [], id="an urgent retry is not overtaken"),
    ],
)
async def test_the_probe_is_the_youngest_of_the_sort_with_the_fewest_tries(driver, middle, want):
    harness = await with_sick_pod(BUSY, URGENT_CLASS, driver=driver)
    assert await first_probe(harness, run("old"), middle, run("young")) == want


async def test_a_probe_overtakes_no_higher_priority():
    harness = await Harness(SICK, WELL, BUSY, URGENT_CLASS, config=ON).start()
    await end_runs(harness, SICK, "F" * 10, **URGENT)
    assert await first_probe(harness, run("urgent", **URGENT), run("young")) == ["urgent"]


@pytest.mark.parametrize("labels", [{}, {PLACED_BY: "me"}], ids=["unmarked", "marked"])
async def test_a_probe_needs_no_driver(labels):
    harness = await with_sick_pod(BUSY)
    harness.put(run("r", labels=labels))
    harness.pump()
    await harness.advance(1)
    assert harness.service.state.indexes.get(Pauses).of(RUN_POOL)["ns/sick"].probe == "ns/r"


async def test_jobs_that_wait_beside_a_paused_pod_share_its_verdict():
    harness = await with_sick_pod(BUSY, run("a", workspace="a"), run("b", workspace="b"))
    items = map(harness.item, "ab")
    assert len({FailingPodPause().signature(item, harness.service.state.view(item)) for item in items}) == 1


@pytest.mark.parametrize(
    ("step", "known", "want"),
    [
        pytest.param("s0", [workflow_of_job()], ["sick"], id="a checkout"),
        pytest.param("s1", [workflow_of_job()], [], id="the last step"),
        pytest.param("s0", [], [], id="a step of an unknown job"),
    ],
)
async def test_only_a_whole_job_is_a_success(step, known, want):
    harness = await with_sick_pod(*known, step_of_job("r", step, on=SICK))
    await harness.set_status("Run", "r", phase="Succeeded")
    harness.pump()
    assert paused(harness) == want


@pytest.mark.parametrize("goes_on", [True, False], ids=["the job goes on", "its next step never comes"])
async def test_a_kept_slot_on_a_paused_pod_strands_no_job_and_blocks_no_probe_for_good(goes_on):
    job = workflow_of_job(), workspace_of_job(bound="sick"), step_of_job("s0", on=SICK)
    harness = await with_sick_pod(BUSY, *job, run("session", mode={"session": {}}))
    await harness.set_status("Run", "s0", phase="Succeeded")
    await harness.rescue_for(30)
    if goes_on:
        harness.put(step_of_job("s1", "s1"))
    await harness.rescue_for(5 if goes_on else 50)
    assert harness.placements() == {"ns/busy": "ns/well", "ns/s1" if goes_on else "ns/session": "ns/sick"}
