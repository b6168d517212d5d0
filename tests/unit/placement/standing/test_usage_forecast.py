"""When the running Pods are expected to end, and how long an owner must wait for the capacity that is kept for it."""

from math import inf

import pytest

from berth_server.groups.algorithm.context import never
from berth_server.placement.standing.planner import estimate_start
from berth_server.placement.standing.usage_forecast import OutdatedError, UsageForecast
from testkit.builders import NOW, ago
from testkit.groups.group_objects import stage
from testkit.pods import node_json, pod_json


def running(name, *, on="n1", age=60, limit=None, ran=None, **fields):
    """Build a Pod that may run for `limit` seconds, of which `ran` have passed."""
    status = {} if ran is None else {"startTime": ago(ran)}
    pod = pod_json(name, on=on, activeDeadlineSeconds=limit, status=status, **fields)
    pod["metadata"]["creationTimestamp"] = ago(age)
    return pod


async def cluster(*pods):
    harness = await stage(node_json("n1", cpu="4"), node_json("n2", cpu="8"), pod_json("owner"), *pods)
    state = harness.service.state
    forecast = UsageForecast(state)
    await forecast.add([state.items["ns/owner"].pool], NOW, never)
    return harness, state, forecast


async def used_cpu(state, forecast, seconds, blockers=None):
    view = (await forecast.at(seconds, blockers or {}, never)).view(state.items["ns/owner"])
    return (view.used[view.columns.resources["cpu"]] // 1000).tolist()


@pytest.mark.parametrize(
    ("pods", "want"),
    [
        pytest.param([], [], id="no Pods"),
        pytest.param([running("a", limit=100)], [100], id="it has not started"),
        pytest.param([running("a", limit=100, ran=30)], [70], id="the rest of its limit"),
        pytest.param([running("a", limit=100, ran=130)], [0], id="beyond its limit"),
        pytest.param([running("a", limit=100, ran=-30)], [100], id="the clock of its Node is ahead"),
        pytest.param([running("a", terminating=True), running("b", limit=9, terminating=True)], [0], id="terminating"),
        pytest.param([running("a", age=40)], [40], id="as long again"),
        pytest.param([running("a", age=-40)], [0], id="created in the future"),
        pytest.param([running("a", age=40), running("b", age=10)], [5, 60], id="of two, the younger ends early"),
        pytest.param([running("a", age=40), running("b", age=10, on="n2")], [10, 40], id="each Node by itself"),
    ],
)
async def test_when_each_pod_ends(pods, want):
    _, _, forecast = await cluster(*pods)
    assert forecast.times() == want


async def test_the_usage_falls_as_pods_end_and_a_blocker_is_freed_once():
    pods = running("a", limit=10), running("b", limit=20, cpu="2"), running("c", limit=20, cpu="3", on="n2")
    _, state, forecast = await cluster(*pods)
    blockers = await forecast.blockers(lambda item: item.name == "a", never)
    for removed in ({}, blockers):
        usage = [await used_cpu(state, forecast, seconds, removed) for seconds in (9, 10, 20)]
        assert usage == [[3, 3], [2, 3], [0, 0]]
    assert not await forecast.blockers(lambda _: False, never)


async def test_by_use_each_node_frees_its_capacity_at_one_pace():
    pods = running("a", age=20), running("b", age=30, cpu="2"), running("c", age=10**6, cpu="1", on="n2")
    _, state, forecast = await cluster(*pods)
    assert forecast.by_use().times() == [0.125, 0.25, 0.75]
    assert await used_cpu(state, forecast.by_use(), 0.125) == [3, 0]


async def test_a_forecast_notices_that_the_nodes_have_changed():
    harness, state, forecast = await cluster(running("a"))
    await harness.delete("Node", "n2", "")
    harness.pump()
    with pytest.raises(OutdatedError):
        await used_cpu(state, forecast, 0)
    with pytest.raises(OutdatedError):
        await estimate_start(state, {"node/n2": ()}, NOW, None, never)


THREE = [running("a", limit=10), running("b", limit=20), running("c")]


@pytest.mark.parametrize(
    ("pods", "kept", "want"),
    [
        pytest.param([], {}, (0, 0), id="nothing is kept"),
        pytest.param(THREE, {"n1": 1}, (0, 0), id="it is free"),
        pytest.param(THREE, {"n1": 2}, (10, 1 / 2), id="one Pod must end"),
        pytest.param(THREE, {"n1": 3}, (20, 2 / 3), id="two must"),
        pytest.param(THREE, {"n1": 4}, (inf, 3 / 4), id="one declares no end"),
        pytest.param(THREE[:2], {"n1": 5}, (inf, 3 / 5), id="the Node has shrunk"),
        pytest.param([running("a", cpu="6", limit=10)], {"n1": 2}, (10, 1), id="the Node is overcommitted"),
        pytest.param(THREE, {"n1": 3, "n2": 1}, (20, 2 / 4), id="the spare capacity of another Node does not help"),
        pytest.param(
            [*THREE, running("d", on="n2", cpu="8", limit=5)], {"n1": 3, "n2": 1}, (20, 3 / 4), id="the later Node"
        ),
    ],
)
async def test_the_wait_for_kept_capacity_and_the_share_of_it_that_is_in_use(pods, kept, want):
    _, state, _ = await cluster(*pods)
    requests = {f"node/{name}": (("cpu", cpu * 1000), ("memory", 1)) for name, cpu in kept.items()}
    assert await estimate_start(state, requests, NOW, None, never) == want


async def test_each_pod_in_the_way_counts_more_than_all_capacity():
    _, state, _ = await cluster(*THREE, running("d", on="n2"))
    kept = {"node/n1": (("cpu", 3000),), "node/n2": (("cpu", 1000),)}
    assert await estimate_start(state, kept, NOW, lambda item: item.name != "a", never) == (inf, 0.5 + 1 + 3)


@pytest.mark.parametrize(("node", "want_wait"), [("gpus", 20), ("n1", inf)], ids=["a Node with GPUs", "one without"])
async def test_a_pod_frees_only_the_resources_that_it_has(node, want_wait):
    gpus = node_json("gpus")
    gpus["status"]["allocatable"]["gpu.example.com/gpu"] = "1"
    trainer = running("trainer", on="gpus", limit=20)
    trainer["spec"]["containers"][0]["resources"]["requests"]["gpu.example.com/gpu"] = "1"
    _, state, forecast = await cluster(gpus, trainer, running("web", on=node, limit=10))
    assert forecast.by_use().times()[-1] >= 1, "the only GPU is all of that Node"
    assert await estimate_start(state, {f"node/{node}": (("gpu.example.com/gpu", 1),)}, NOW, None, never) == (
        want_wait,
        1,
    )
