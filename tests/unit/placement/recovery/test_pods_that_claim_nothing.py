"""A ready Runtime Pod that leaves a Run unclaimed loses it, and is paused. A Pod that is only slow keeps it."""

import pytest

from berth_server.config.file import Config
from berth_server.kinds.run.item import former_pods
from berth_server.state.pauses import Pauses
from testkit.builders import RUN_POOL, ago, run, runtime_pod
from testkit.harness import Harness

SICK = runtime_pod("sick", capacity={"runs": 4})
WELL = runtime_pod("well", capacity={"runs": 1})


def paused(harness):
    return [uid.removeprefix("ns/") for uid in harness.service.state.indexes.get(Pauses).of(RUN_POOL)]


@pytest.mark.parametrize(
    ("config", "phase", "want"),
    [(Config(), "Scheduled", ["sick"]), (Config(), "Running", []), (Config(pause_failing_pods=False), "Scheduled", [])],
    ids=["unclaimed", "claimed", "without the setting"],
)
async def test_a_ready_pod_loses_a_run_that_it_does_not_claim(config, phase, want):
    harness = await Harness(SICK, WELL, run("r", on=SICK, phase=phase), config=config).start()
    await harness.rescue_for(80)
    assert (paused(harness), former_pods(harness.item("r"))) == (want, want)
    assert harness.status("r")["assignedPod"] == ("well" if want else "sick")


@pytest.mark.parametrize("claim", ["Running", "Succeeded"])
@pytest.mark.parametrize(("slots", "want"), [(4, ["sick"]), (16, [])], ids=["passed over", "it may still be in line"])
async def test_later_claims_do_not_keep_a_run_unclaimed_for_ever(slots, want, claim):
    pod = runtime_pod("sick", capacity={"runs": slots})
    harness = await Harness(pod, WELL, run("r", on=pod, phase="Scheduled"), config=Config()).start()
    for name in "abcdefghij":
        harness.put(run(name, on=pod, phase="Scheduled"))
        await harness.rescue_for(20)
        await harness.set_status("Run", name, phase=claim)
        harness.pump()
        await harness.delete("Run", name)
    assert former_pods(harness.item("r")) == want


@pytest.mark.parametrize(
    ("waited", "want"),
    [
        pytest.param(None, [], id="assigned by this server"),
        pytest.param(5, [], id="just assigned when the copy was taken"),
        pytest.param(3600, ["sick"], id="overdue in the files"),
    ],
)
async def test_a_cluster_from_files_keeps_the_runs_that_no_runtimed_can_claim(waited, want):
    job = run("r") if waited is None else run("r", on=SICK, phase="Scheduled")
    if waited is not None:
        job["status"]["conditions"] = [{"type": "Scheduled", "status": "True", "lastTransitionTime": ago(waited)}]
    harness = await Harness(SICK, WELL, job, config=Config()).start()
    harness.service.reader.stop_clock(harness.frozen_at)
    await harness.rescue_for(300)
    assert (harness.item("r").phase, former_pods(harness.item("r"))) == ("Scheduled", want)


@pytest.mark.parametrize(
    ("before", "after", "want"),
    [
        pytest.param("Scheduled", {"phase": "Running"}, [], id="long Runs"),
        pytest.param("Scheduled", {"phase": "Ready"}, [], id="functions"),
        pytest.param("Scheduled", {"phase": "Succeeded"}, [], id="Runs that end between two checks"),
        pytest.param("Scheduled", {"phase": "Failed"}, [], id="sources that cannot be fetched"),
        pytest.param("Scheduled", {"message": "x"}, ["sick"], id="an update is no claim"),
        pytest.param("Scheduled", {"phase": "Cancelled"}, ["sick"], id="nor a cancellation"),
        pytest.param("Running", {"phase": "Succeeded"}, ["sick"], id="nor the end of an older Run"),
    ],
)
async def test_a_pod_keeps_its_runs_for_as_long_as_it_claims_others(before, after, want):
    busy = run("busy", on=WELL)
    others = [run(name, on=SICK, phase=before) for name in "abc"]
    harness = await Harness(SICK, WELL, busy, *others, run("r", on=SICK, phase="Scheduled"), config=Config()).start()
    for name in "abc":
        await harness.rescue_for(25)
        await harness.set_status("Run", name, **after)
    assert (paused(harness), former_pods(harness.item("r"))) == (want, want)
    if not want:
        await harness.rescue_for(70)
        assert former_pods(harness.item("r")) == ["sick"]
