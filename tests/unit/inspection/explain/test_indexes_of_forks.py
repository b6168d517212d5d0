"""A proof on a fork builds the indexes of volumes and devices in steps, because each reads the whole cluster."""

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import ExistingItem
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.kinds.pod.volumes.volume_counts import VolumeCounts
from berth_server.placement.cycle.warm_ups import build_shared_indexes
from berth_server.state.indexes import Indexes
from testkit.lived_in.cluster import LivedIn
from testkit.pods import stage

SHAPES = {
    "plain": {"kind": "Job"},
    "volumes": {"kind": "StatefulSet"},
    "devices": {"kind": "Job", "gpus": 1},
    "a gang with volumes": {"kind": "StatefulSet", "is_gang": True},
}


def record_builds_at_once(monkeypatch):
    """Return a list that gets each index that a cycle had to build."""
    built, get = [], Indexes.get

    def recording(indexes, index_type):
        if index_type in (StorageIndex, VolumeCounts, DeviceIndex) and list(indexes.build(index_type)):
            built.append(index_type.__name__)
        return get(indexes, index_type)

    monkeypatch.setattr(Indexes, "get", recording)
    return built


@pytest.mark.parametrize("rival", SHAPES)
@pytest.mark.parametrize("own", SHAPES)
async def test_no_cycle_of_a_proof_builds_an_index(own, rival, monkeypatch):
    world = LivedIn(6, pods_per_node=6)
    too_large_for_what_is_free = {"replicas": 1, "cpu": 62_000}
    ahead = world.workload(priority="important", **too_large_for_what_is_free, **SHAPES[rival]).pending()
    asked = world.workload(priority="batch", **too_large_for_what_is_free, **SHAPES[own]).pending()
    harness = await stage(*world.objects, *ahead, *asked)
    await build_shared_indexes(harness.service.reader)
    built = record_builds_at_once(monkeypatch)

    pod = asked[-1]["metadata"]
    answer = await harness.inspector.explain(ExplainRequest(ExistingItem("Pod", pod["namespace"], pod["name"])))

    assert answer.remedies
    assert built == []
