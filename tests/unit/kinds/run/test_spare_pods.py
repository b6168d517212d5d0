"""Where sessions are expected, other Runs use the emptiest Pods last."""

import pytest

from berth.plugins import Filter, Reads, Score
from berth_server.config.file import Config
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from berth_server.framework.score_overrides import last_resorts
from testkit.builders import ago, joins, node_for_runs, run, runtime_pod, step_of_job, term, workflow_of_job
from testkit.explaining.asking import explain
from testkit.harness import Harness
from testkit.plugins.staging import add_metadata, stage

PODS = [runtime_pod(f"p{number}", capacity={"runs": 2}) for number in range(8)]
SESSION = {"mode": {"session": {}}}
FUNCTION = {"mode": {"function": {}}}
DAY = 24 * 3600


def ended_session(seconds_ago=0, **spec):
    built = run("ended", on=PODS[0], phase="Succeeded", **SESSION, **spec)
    built["metadata"]["creationTimestamp"] = ago(seconds_ago)
    return built


async def empty_after(harness, count, **spec):
    """Place that many Runs, and return the numbers of the Pods that stay empty."""
    for number in range(count):
        harness.put(run(f"r{number}", **spec))
    harness.pump()
    await harness.drive()
    assert all(f"ns/r{number}" in harness.placements() for number in range(count))
    names = sorted(pod.name for pod in harness.service.state.candidates.values())
    return "".join(name[1] for name in names if f"ns/{name}" not in harness.placements().values())


@pytest.mark.parametrize("driver", [Driver, FourCallDriver])
@pytest.mark.parametrize(
    ("present", "count", "spec", "want"),
    [
        pytest.param([], 8, {}, "", id="only tasks"),
        pytest.param([ended_session()], 14, {}, "7", id="a session has ended"),
        pytest.param([ended_session()], 16, {}, "", id="no Run waits for a spare Pod"),
        pytest.param([ended_session(DAY + 60)], 8, {}, "", id="a session of long ago"),
        pytest.param([ended_session(runtime="other")], 8, {}, "", id="a session of another runtime"),
        pytest.param([run("s", on=PODS[7], **SESSION)], 10, {}, "56", id="one more than there are sessions"),
        pytest.param([run(f"s{n}", on=PODS[n], **SESSION) for n in range(3)], 6, {}, "67", id="at most a quarter"),
        pytest.param([run("s", on=PODS[0], **SESSION)], 12, {}, "7", id="the spare Pods fill one by one"),
        pytest.param([], 12, FUNCTION, "67", id="functions"),
        pytest.param([ended_session()], 8, {"affinity": joins(preferred=[(1, term(x="y"))])}, "", id="preferences"),
    ],
)
async def test_which_pods_stay_empty(driver, present, count, spec, want):
    harness = await Harness(*PODS, *present, driver=driver).start()
    assert await empty_after(harness, count, **spec) == want


@pytest.mark.parametrize(("seconds", "want"), [(DAY - 1, "7"), (DAY + 1, "")], ids=["within a day", "later"])
async def test_a_deleted_session_is_remembered(seconds, want):
    harness = await Harness(*PODS, ended_session()).start()
    await harness.delete("Run", "ended")
    harness.pump()
    await harness.advance(seconds)
    assert await empty_after(harness, 8) == want


@pytest.mark.parametrize("failures", [3, 10], ids=["used last", "paused"])
async def test_a_failing_pod_is_not_spare(failures):
    harness = await Harness(*PODS, ended_session(), config=Config()).start()
    for number in range(failures):
        harness.put(run(f"f{number}", on=PODS[7]))
        await harness.set_status("Run", f"f{number}", phase="Failed")
    harness.pump()
    await harness.advance(0 if failures == 3 else 200)
    assert await empty_after(harness, 12) == "67"
    harness.put(run("next"))
    harness.pump()
    await harness.drive()
    assert harness.placements()["ns/next"] == "ns/p6"


async def test_a_cordoned_pod_is_not_spare():
    node = node_for_runs("n1") | {"spec": {"unschedulable": True}}
    harness = await Harness(*PODS[:7], runtime_pod("p7", node="n1"), node, ended_session()).start()
    assert await empty_after(harness, 12) == "67"


async def test_a_pod_that_keeps_the_slot_of_a_job_is_not_empty():
    step = step_of_job("s0", on=PODS[7])
    harness = await Harness(*PODS, ended_session(), workflow_of_job(), step).start()
    await harness.set_status("Run", "s0", phase="Succeeded")
    assert await empty_after(harness, 13) == "6"


@pytest.mark.parametrize("mode", [FUNCTION, SESSION], ids=["function", "session"])
async def test_a_pod_with_a_lasting_run_is_not_spare(mode):
    tasks = [run(f"t{number}", on=PODS[number]) for number in range(3)]
    harness = await Harness(*PODS[:4], ended_session(), *tasks, run("f", on=PODS[3], **mode), run("r")).start()
    assert "p2 is left for sessions, so it is used last." in str(await explain(harness))


@pytest.mark.parametrize(("name", "want"), [("f", "p3"), ("g", "p2")], ids=["the function itself", "another"])
async def test_a_placed_function_does_not_count_against_itself(name, want):
    tasks = [run(f"t{number}", on=PODS[number]) for number in range(4)]
    harness = await Harness(*PODS[:4], *tasks, run("f", on=PODS[3], **FUNCTION), run("g", **FUNCTION)).start()
    reader = harness.service.reader
    (item,) = (item for item in reader.state.items.values() if item.name == name)
    cycle = reader.new_cycle(item)
    (spare,) = last_resorts(cycle)
    assert [cycle.view.columns.names[row] for row in spare.counts.nonzero()[0]] == [want]


class Cheap(Score):
    reads = Reads(candidate_labels=["cheap"])

    def score(self, item, candidate):
        return 100 if candidate.labels.get("cheap") else 0


class AnyPod(Filter):
    reasons = ("Never",)

    def filter(self, item, candidate):
        return None


@pytest.mark.parametrize(("present", "spec"), [([ended_session()], {}), ([], FUNCTION)], ids=["tasks", "functions"])
@pytest.mark.parametrize(
    ("custom", "settings", "want"),
    [
        pytest.param([Cheap], {"Cheap": {"weight": 9}}, "123456", id="a custom score decides"),
        pytest.param([AnyPod], {}, "34567", id="a custom filter changes nothing"),
        pytest.param([], {"LeastLoaded": {"enabled": False}}, "234567", id="packing"),
    ],
)
async def test_spare_pods_and_the_profile(present, spec, custom, settings, want):
    cheap = add_metadata(runtime_pod("p7", capacity={"runs": 2}), labels={"cheap": "yes"})
    harness = await stage(custom, *PODS[:7], cheap, *present, **settings)
    assert await empty_after(harness, 3, **spec) == want


@pytest.mark.parametrize(("custom", "want"), [([Cheap], ""), ([AnyPod], "7")], ids=["score", "filter"])
async def test_only_a_custom_score_ends_the_sparing(custom, want):
    assert await empty_after(await stage(custom, *PODS, ended_session()), 8) == want


async def test_a_session_is_remembered_if_it_is_listed_before_its_pool():
    harness = await Harness(ended_session()).start()
    for pod in PODS:
        harness.put(pod)
    assert await empty_after(harness, 8) == "7"


async def test_the_score_chooses_among_the_pods_that_are_not_spare():
    pods = [runtime_pod(f"p{number}", capacity={"runs": 4}) for number in range(4)]
    tasks = [run(f"t{number}", on=pods[row]) for number, row in enumerate([0, 0, 1, 2, 2])]
    harness = await Harness(*pods, ended_session(), *tasks, run("r")).start()
    await harness.drive()
    assert harness.placements()["ns/r"] == "ns/p1"
