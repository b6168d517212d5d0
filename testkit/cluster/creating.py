"""Creates plain Pods and Nodes on a real API server.

`create_pod` and `create_node` use the async client. `add_pod` and `add_node` are for tests without an event loop.
Admission gives each new Node the not-ready taint, and no kubelet runs, so both functions for Nodes remove that taint.
"""

import asyncio

from berth_server.api.ports import RefusedError
from testkit.cluster.api import JSON, Api
from testkit.cluster.configs import SCHEDULER
from testkit.objects.manifests import node_manifest, pod_manifest

DEFAULT_PODS = "/api/v1/namespaces/default/pods"


async def create_pod(api: Api, namespace: str, name: str, cpu: str, scheduler: str = SCHEDULER) -> JSON:
    """Create a Pod; return it as stored."""
    return await api.create(pod_manifest(name, cpu, namespace=namespace, schedulerName=scheduler))


async def create_node(api: Api, name: str, cpu: str, *, pods: str = "10") -> None:
    """Create a Node that is ready for Pods. The capacity comes last, so the taint alone never rejects a Pod."""
    node = node_manifest(name, cpu, memory="8Gi", pods=pods)
    status = node.pop("status")
    await api.create(node)
    await api.patch("Node", "", name, {"spec": {"taints": None}}, status=False)
    await api.patch("Node", "", name, {"status": status})


async def create_priority_class(api: Api, manifest: JSON) -> None:
    """Create a PriorityClass, and wait until admission, which reads from a cache, accepts a Pod that names it."""
    await api.send("POST", "/apis/scheduling.k8s.io/v1/priorityclasses", manifest)
    probe = pod_manifest("probe", "1", namespace="default", priorityClassName=manifest["metadata"]["name"])
    async with asyncio.timeout(60):
        while True:
            try:
                await api.send("POST", f"{DEFAULT_PODS}?dryRun=All", probe)
            except RefusedError as error:
                if "no PriorityClass" not in str(error):
                    raise
                await asyncio.sleep(0.05)
            else:
                return


def add_pod(cluster, name, scheduler, cpu):
    """Create a Pod in the namespace `default`."""
    cluster.call("POST", DEFAULT_PODS, pod_manifest(name, cpu, schedulerName=scheduler))


def add_node(cluster, name, cpu, labels=None, taints=()):
    """Create a Ready Node that has only the given taints."""
    node = node_manifest(name, cpu, labels, memory="")
    node["status"]["conditions"] = [{"type": "Ready", "status": "True"}]
    stored = cluster.call("POST", "/api/v1/nodes", node)
    cluster.call("PUT", f"/api/v1/nodes/{name}", stored | {"spec": {"taints": taints}})
