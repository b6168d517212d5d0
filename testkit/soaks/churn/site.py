"""The Nodes, devices and storage of the churn test, and the provisioners that look after the volumes.

The cluster is small, so that everything in it is scarce.
"""

import asyncio
from itertools import count
from typing import Final

from testkit.cluster.api import JSON
from testkit.cluster.kubelet import Kubelet
from testkit.cluster.realistic import devices, storage
from testkit.cluster.realistic.plan import manifest
from testkit.oracle.pods.random_terms import ZONE
from testkit.oracle.pods.world import HOST, name
from testkit.soaks.churn.checker.liveness import SELECTED_NODE
from testkit.soaks.churn.checker.state import State, is_bound, is_deleted
from testkit.soaks.churn.client import Client

RACK: Final = "example.com/rack"
NAMESPACES: Final = ("red", "blue")
PRIORITIES: Final = {"low": 0, "medium": 100, "high": 1000}
TAINT: Final = {"key": "example.com/dedicated", "effect": "NoSchedule"}
NODES: Final = tuple(f"node-{number}" for number in range(8))
"""Each has 4 cpu. Two form a rack, and four a zone. The first four have two devices each, and the last is tainted."""
_ATTACH_LIMIT: Final = 2
_LOCAL_DRIVER: Final = "local.example.com"


async def build(client: Client, kubelet: Kubelet) -> None:
    """Create everything except workloads and volumes."""
    namespaces = [manifest("Namespace", namespace) for namespace in NAMESPACES]
    priorities = [manifest("PriorityClass", priority, value=value) for priority, value in PRIORITIES.items()]
    for shared in (*namespaces, *priorities, *storage.SHARED, *devices.SHARED):
        await client.create(shared)
    for number, node in enumerate(NODES):
        labels = {RACK: f"rack-{number // 2}", ZONE: str(1 + number // 4)}
        await kubelet.add_node(node, {"cpu": "4", "memory": "8Gi"}, labels=labels)
        driver = {"name": storage.PLAIN, "nodeID": node, "allocatable": {"count": _ATTACH_LIMIT}}
        await client.create(manifest("CSINode", node, spec={"drivers": [driver]}))
    for node in NODES[:4]:
        pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
        published = {"driver": devices.DRIVER, "nodeName": node, "devices": [{"name": "gpu-0"}, {"name": "gpu-1"}]}
        await client.create(manifest("ResourceSlice", node, spec=published | {"pool": pool}))
    await client.patch(manifest("Node", NODES[-1]), {"spec": {"taints": [TAINT]}})


async def add_dedicated_node(client: Client, kubelet: Kubelet, node: str, key: str) -> None:
    """Add a Node with the label and the taint `key`. No tenant's workload tolerates that taint."""
    await kubelet.add_node(node, {"cpu": "4"}, labels={key: "", RACK: node, ZONE: node})
    await client.patch(manifest("Node", node), {"spec": {"taints": [{"key": key, "effect": "NoSchedule"}]}})


async def provision(client: Client, state: State) -> None:
    """Until cancelled: provision claims, delete released volumes, and keep a local volume on every other Node."""
    local: dict[str, str] = {}
    released: set[str] = set()
    provisioned: set[str] = set()
    serials = count()
    # `state` lags behind these writes, so the loop remembers them.
    while True:
        for volume in state.all("PersistentVolume"):
            if volume["status"].get("phase") == "Released" and name(volume) not in released:
                released.add(name(volume))
                await client.delete(volume)
        for node in NODES[::2]:
            if node not in local or local[node] in released:
                local[node] = f"local-{node}-{next(serials)}"
                await client.create(_local_volume(local[node], node))
        for claim in state.all("PersistentVolumeClaim"):
            uid, node = claim["metadata"]["uid"], claim["metadata"].get("annotations", {}).get(SELECTED_NODE)
            if node and uid not in provisioned and not is_bound(claim) and not is_deleted(claim):
                provisioned.add(uid)
                await client.create(storage.provisioned(claim, state.get("Node", "", node)))
        await asyncio.sleep(0.3)


def _local_volume(volume: str, node: str) -> JSON:
    spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local"}
    source = storage.csi(_LOCAL_DRIVER, volume) | storage.pinned(HOST, node)
    return manifest("PersistentVolume", volume, spec=spec | source)
