"""The members of a gang avoid the same Runtime Pods as single Runs, however they are evaluated."""

import pytest

from berth_server.config.file import Config
from testkit.builders import node_for_runs, run, runtime_pod
from testkit.groups.group_objects import member_run, pod_group
from testkit.harness import Harness
from testkit.queueing.shares import BY_TEAM

CAPACITY = {"runs": 4, "memory": 100}
AVOIDED = runtime_pod("avoided", capacity=CAPACITY, node="n1")
OTHER = runtime_pod("other", capacity=CAPACITY)


async def cordon(harness):
    await harness.change("Node", "n1", {"spec": {"unschedulable": True}}, "")


async def fail_runs(harness):
    for name in "xyz":
        harness.put(run(name, on=AVOIDED))
        await harness.set_status("Run", name, phase="Failed")


@pytest.mark.parametrize("trouble", [cordon, fail_runs], ids=["cordoned", "failing"])
@pytest.mark.parametrize("sizes", [1, 2], ids=["equal", "unequal"])
@pytest.mark.parametrize(("count", "want_on_avoided"), [(2, 0), (3, 0), (5, 2)], ids=["2", "3", "5"])
@pytest.mark.parametrize("is_gang", [False, True], ids=["single", "gang"])
async def test_only_the_runs_that_fit_nowhere_else_go_there(is_gang, count, want_on_avoided, sizes, trouble):
    harness = Harness(node_for_runs("n1"), AVOIDED, OTHER, run("busy", on=OTHER), config=Config(), kinds=BY_TEAM)
    await harness.start()
    await trouble(harness)
    harness.put(pod_group(minimum=count))
    for number in range(count):
        harness.put((member_run if is_gang else run)(f"r{number}", requests={"memory": 1 + number % sizes}))
    harness.pump()
    await harness.drive()
    pods = [harness.status(f"r{number}")["assignedPod"] for number in range(count)]
    assert pods.count("avoided") == want_on_avoided
