"""Creates 1,000 Nodes and 2,000 Pods on a real API server, and checks the bindings."""

from collections import Counter

from testkit.cluster.api import JSON, Api
from testkit.cluster.creating import create_pod
from testkit.cluster.kruntimes import in_parallel
from testkit.objects.manifests import node_manifest

NODES, PODS = 1000, 2000
ROOM = {"cpu": "4", "memory": "8Gi", "pods": "10"}
MOST_PODS = 4
"""The number of Pods that fit on a Node."""


async def create_nodes(api: Api) -> None:
    """Create the Nodes, ready for Pods."""

    async def create(number: int) -> None:
        name = f"rate-{number}"
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": f"zone-{number % 10}"}
        made = await api.create(node_manifest(name, labels=labels, **ROOM))
        if made["spec"].get("taints"):
            # The API server gives new Nodes the not-ready taint.
            await api.update({**made, "spec": {}})

    await in_parallel(create(number) for number in range(NODES))


async def create_pods(api: Api, namespace: str, count: int, scheduler: str) -> list[JSON]:
    """Create Pods of 1 cpu each; return them as stored."""
    return await in_parallel(create_pod(api, namespace, f"p{number}", "1", scheduler) for number in range(count))


async def check_bound(api: Api, namespace: str) -> None:
    """Assert that every Pod has a Node, and that no Node has more than it can take."""
    there = await api.send("GET", f"/api/v1/namespaces/{namespace}/pods")
    on = Counter(pod["spec"]["nodeName"] for pod in there["items"])
    assert on.total() == PODS
    assert max(on.values()) <= MOST_PODS
