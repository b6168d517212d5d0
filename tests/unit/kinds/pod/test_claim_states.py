"""Claims that keep a Pod from every Node."""

import pytest

from berth_server.kube.memory.edits import merge_patch
from testkit.builders import ago, metadata
from testkit.pods import claim_json, node_json, node_of, pod_json, stage

USES = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
VOLUME = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata("v", "", "volume/v", 1), "spec": {}}
ONCE = {"spec": {"accessModes": ["ReadWriteOncePod"]}}


async def driven(change):
    claim = merge_patch(claim_json("data", "v"), change)
    harness = await stage(node_json(), VOLUME, claim, pod_json("a", volumes=USES), pod_json("b", volumes=USES))
    await harness.drive()
    return harness


@pytest.mark.parametrize(
    ("change", "bound"),
    [
        pytest.param({"spec": {"accessModes": ["ReadWriteOnce"]}}, 2, id="ReadWriteOnce"),
        pytest.param(ONCE, 1, id="ReadWriteOncePod"),
        pytest.param({"status": {"phase": "Lost"}}, 0, id="lost"),
        pytest.param({"metadata": {"deletionTimestamp": ago(1)}}, 0, id="being deleted"),
    ],
)
async def test_how_many_of_two_pods_may_use_a_claim(change, bound):
    harness = await driven(change)
    assert sum(bool(node_of(harness, name)) for name in "ab") == bound


async def test_a_read_write_once_pod_claim_passes_to_the_next_pod():
    harness = await driven(ONCE)
    await harness.delete("Pod", "a")
    await harness.drive()
    await harness.advance(10)
    await harness.drive()
    assert node_of(harness, "b") == "n1"
