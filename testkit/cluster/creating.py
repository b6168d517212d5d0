"""Creates plain Pods and Nodes on a real API server.

`create_pod` and `create_node` use the async client. `add_pod` and `add_node` are for tests without an event loop.
"""

from testkit.cluster.api import JSON, Api
from testkit.cluster.configs import SCHEDULER

DEFAULT_PODS = "/api/v1/namespaces/default/pods"


def add_pod(cluster, name, scheduler, cpu):
    container = {"name": "main", "image": "main", "resources": {"requests": {"cpu": cpu}}}
    cluster.call(
        "POST",
        DEFAULT_PODS,
        {"metadata": {"name": name}, "spec": {"schedulerName": scheduler, "containers": [container]}},
    )


def add_node(cluster, name, cpu, labels=None, taints=()):
    status = {"allocatable": {"cpu": cpu, "pods": "110"}, "conditions": [{"type": "Ready", "status": "True"}]}
    node = cluster.call("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})
    cluster.call("PUT", f"/api/v1/nodes/{name}", node | {"spec": {"taints": taints}})


async def create_node(api: Api, name: str, cpu: str) -> None:
    """Create a Node that is ready for Pods."""
    made = await api.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}})
    # Remove the not-ready taint that the API server puts on a new Node.
    await api.update({**made, "spec": {}})
    room = {"cpu": cpu, "memory": "8Gi", "pods": "10"}
    await api.patch("Node", "", name, {"status": {"allocatable": room, "capacity": room}})


async def create_pod(api: Api, namespace: str, name: str, cpu: str, scheduler: str = SCHEDULER) -> JSON:
    """Create a Pod; return it as stored."""
    main = {"name": "main", "image": "main:1", "resources": {"requests": {"cpu": cpu}}}
    metadata = {"name": name, "namespace": namespace}
    spec = {"schedulerName": scheduler, "containers": [main]}
    return await api.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})


async def create_only_node(api, cpu):
    await api.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}})
    await api.patch("Node", "", "n", {"spec": {"taints": None}}, status=False)
    await api.patch("Node", "", "n", {"status": {"allocatable": {"cpu": str(cpu), "pods": "110"}}})
