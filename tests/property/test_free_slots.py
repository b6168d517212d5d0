"""On random pools, each view shows as many free slots as plain tasks then start.

A paused Pod shows none, so the few Runs that it still gets, such as its probes, do not count.
"""

from random import Random

import pytest

from berth.cli import describe
from berth.cli.get import columns
from berth.cli.top import dashboard
from berth.ui.cluster_map import Inventory, map_of
from berth.v1.inspection_service_pb2 import ListCandidatesResponse, ListRuntimesResponse
from berth_server.api.paging import ListQuery
from berth_server.config.file import Config, QueueConfig
from berth_server.inspection.pools import gauges
from berth_server.rpc.codec.responses import encoded
from berth_server.state.pauses import Pauses
from testkit.builders import RUN_POOL, ago, run, runtime_pod
from testkit.groups.group_objects import stage
from testkit.machine.process import span
from testkit.sampling import sampled
from testkit.seeds import base_seed

QUERY = ListQuery(kind="Run", page_size=100)
TROUBLES = ({},) * 9 + ({"ready": "False"}, {"stamp": ago(600)}, {"terminating": True})
SHAPES = ({},) * 4 + ({"mode": {"session": {}}}, {"mode": {"function": {}}}, {"requests": {"runs": 2}})
PHASES = ("Scheduled", "Running", "Running", "Ready", "Finalizing", "Succeeded")
MOST_SLOTS = 5 * 4


async def draw_pool(random):
    """Some Pods are closed, paused or overcommitted. Some slots are reserved, or kept for a Run that waits."""
    things = []
    for number in range(random.randint(1, 5)):
        capacity = {"runs": random.choice((0, 1, 2, 4, 4, 4)), "gpu": 1}
        pod = runtime_pod(f"p{number}", capacity=capacity, **random.choice(TROUBLES))
        if random.random() < 0.15:
            pod["metadata"]["annotations"]["berth.dev/leaving"] = "2099-01-01T00:00:00Z"
        things.append(pod)
        shapes = random.choices(SHAPES, k=random.choice((0, 0, 1, 1, 2, 3)))
        things += [run(f"r{number}-{i}", on=pod, phase=random.choice(PHASES), **spec) for i, spec in enumerate(shapes)]
    waiting = [run(f"w{number}", **random.choice(SHAPES[3:])) for number in range(random.randint(0, 3))]

    harness = await stage(*things, *waiting, config=Config())
    if random.random() < 0.4:
        await fail_ten_runs(harness, [each for each in things if each["kind"] == "Pod"], random)
    if waiting and random.random() < 0.3:
        await harness.plan("w0")  # a caller's reservation
    await harness.drive()
    await harness.service.scheduler.standing.check(QueueConfig(reserve_after=30.0))
    await harness.drive()
    return harness


async def fail_ten_runs(harness, pods, random):
    """That pauses the Pod, if another one works. After a while, the pause allows a probe."""
    sick = random.choice(pods)
    ends = [(pod, "Succeeded") for pod in pods] + [(sick, "Failed")] * 10
    for number, (pod, phase) in enumerate(ends):
        harness.put(run(f"ended{number}", on=pod, phase="Scheduled"))
        await harness.set_status("Run", f"ended{number}", phase=phase)
    harness.pump()
    await harness.advance(random.choice((0, 5)))


def paused_pods(harness):
    return harness.service.state.indexes.get(Pauses).of(RUN_POOL).keys()


def free_in(use):
    """Read the free slots from a cell such as `gpu 0/1, runs 1/4`."""
    used, _, capacity = use.rpartition("runs ")[2].partition("/")
    return int(capacity or 0) - int(used or 0)


async def free_slots_by_view(harness):
    pods = encoded(ListCandidatesResponse, await harness.inspector.list_candidates(QUERY)).candidates
    (pool,) = encoded(ListRuntimesResponse, await harness.inspector.list_runtimes(QUERY)).runtimes
    open_pods = [pod for pod in pods if columns.status(pod) in ("Available", "HeldBySession", "Overcommitted")]
    described = [row for pod in pods for row in describe._table_of_resources(pod).rows if row[0] == "runs"]
    top = [row for row in dashboard._table_of_pools(pods).rows if row[2] == "runs"]
    await gauges.refresh(harness.service, 1)
    return {
        "get candidates": sum(max(free_in(columns.use(pod)), 0) for pod in open_pods),
        "get runtimes": free_in(columns.use(pool)),
        "describe": sum(int(free) for *_, free in described),
        "top": sum(int(row[4]) - int(row[3]) for row in top),
        "gauges": gauge(harness, "slots") - gauge(harness, "used_slots"),
        "page": map_of(Inventory("Run", pods), "runs").whole.free,
    }


def gauge(harness, name):
    return harness.metric(f"berth_pool_{name}", runtime_namespace="ns", runtime="py")


async def count_starts(harness, **spec):
    names = [f"new-{number}" for number in range(MOST_SLOTS)]
    for name in names:
        harness.put(run(name, **spec))
    await harness.drive()
    pods = [pod for name, pod in harness.placements().items() if name.startswith("ns/new-")]
    return sum(pod not in paused_pods(harness) for pod in pods)


@pytest.mark.costly
@pytest.mark.parametrize("pools", sampled([range(25), *(range(at, at + 100) for at in range(25, 1025, 100))]), ids=span)
async def test_the_free_slots_are_those_that_tasks_get(pools):
    for number in pools:
        seed = f"{base_seed()} {number}"
        harness = await draw_pool(Random(seed))
        shown = await free_slots_by_view(harness)
        empty_pods = gauge(harness, "empty_pods")
        assert shown == dict.fromkeys(shown, await count_starts(harness)), seed
        assert empty_pods == await count_starts(await draw_pool(Random(seed)), mode={"session": {}}), seed
