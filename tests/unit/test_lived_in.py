"""The lived-in cluster of the test kit is what other tests take it for."""

from collections import Counter
from itertools import islice

import pytest
from msgspec.json import encode

from testkit.lived_in.cluster import LivedIn
from testkit.lived_in.nodes import ATTACH_LIMIT
from testkit.pods import node_of, stage


def test_the_seed_decides_everything() -> None:
    def drawn(seed):
        world = LivedIn(4, seed=seed)
        return world.objects, world.workload().pending(), list(islice(world.status_updates(), 20))

    assert drawn(1) == drawn(1) != drawn(2)


@pytest.mark.costly
def test_it_is_large_and_varied() -> None:
    world = LivedIn(60, namespaces=300)
    sizes = [len(encode(pod)) for pod in world.of_kind("Pod")]
    kinds = Counter(thing["kind"] for thing in world.objects)
    assert 6_000 <= min(sizes) < 7_000
    assert 10_000 < max(sizes) <= 11_000
    assert len(world.workloads) > 200
    assert len({workload.namespace for workload in world.workloads}) > 100
    assert min(kinds["PodDisruptionBudget"], kinds["VolumeAttachment"], kinds["StatefulSet"], kinds["Job"]) > 10
    assert len({(node.cpu, node.memory) for node in world.nodes}) == 60


@pytest.mark.costly
@pytest.mark.parametrize(
    ("nodes", "pods_per_node"),
    [pytest.param(1, 20, id="one Node"), pytest.param(5, 0, id="empty"), pytest.param(9, 50, id="crowded")],
)
async def test_no_node_is_over_a_limit(nodes, pods_per_node) -> None:
    world = LivedIn(nodes, pods_per_node=pods_per_node)
    state = (await stage(*world.objects)).service.state
    attached = Counter(thing["spec"]["nodeName"] for thing in world.of_kind("VolumeAttachment"))
    assert (len(state.candidates), len(state.items), len(state.overcommits)) == (nodes, nodes * pods_per_node, 0)
    assert max(attached.values(), default=0) <= ATTACH_LIMIT


@pytest.mark.costly
async def test_new_workloads_are_bound() -> None:
    world = LivedIn(15)
    workloads = [world.workload(gpus=2, kind="Job"), *(world.workload() for _ in range(10))]
    new = [thing for workload in workloads for thing in workload.pending()]
    harness = await stage(*world.objects, *new)
    await harness.drive()
    await harness.advance(1)  # a Pod with devices is bound after its claim is written
    await harness.drive()
    pods = [thing["metadata"] for thing in new if thing["kind"] == "Pod"]
    assert len(pods) > len(workloads)
    assert [pod["name"] for pod in pods if not node_of(harness, pod["name"], pod["namespace"])] == []


def test_each_update_changes_a_status_and_nothing_else() -> None:
    world = LivedIn(3)
    latest = {thing["metadata"]["uid"]: thing for thing in world.objects}
    kinds = set()
    for update in islice(world.status_updates(), 200):
        before = latest[update["metadata"]["uid"]]
        assert [key for key in update if update[key] != before[key]] == ["status"]
        latest[update["metadata"]["uid"]] = update
        kinds.add(update["kind"])
    assert kinds == {"Pod", "ReplicaSet", "Node"}
