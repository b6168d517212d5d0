"""Measures how fast Pods are bound on a real API server: by a bare loop of bindings, Berth and kube-scheduler."""

import asyncio
import gc
import time
from collections import Counter
from collections.abc import Sequence

from berth_server.observability.collector import reading_much
from testkit.cluster.api import JSON, Api, admin
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.processes import Cluster
from testkit.cluster.rate import AT_ONCE

NODES, PODS = 1000, 2000
ROOM = {"cpu": "4", "memory": "8Gi", "pods": "10"}
MOST_PODS = 4
"""The number of Pods that fit on a Node."""


async def create_nodes(api: Api) -> None:
    """Create the Nodes, ready for Pods."""

    async def create(number: int) -> None:
        name = f"rate-{number}"
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": f"zone-{number % 10}"}
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}}
        made = await api.create({**node, "status": {"allocatable": ROOM, "capacity": ROOM}})
        if made["spec"].get("taints"):
            # The API server gives new Nodes the not-ready taint.
            await api.update({**made, "spec": {}})

    await in_parallel(create(number) for number in range(NODES))


async def create_pods(api: Api, namespace: str, count: int, scheduler: str, *, group: str = "") -> list[JSON]:
    """Create Pods of 1 cpu each; return them as stored."""
    containers = [{"name": "main", "image": "main:1", "resources": {"requests": {"cpu": "1"}}}]
    spec: JSON = {"schedulerName": scheduler, "containers": containers}
    if group:
        spec["schedulingGroup"] = {"podGroupName": group}
    return await in_parallel(
        api.create(
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {"name": f"{group}p{n}", "namespace": namespace},
                "spec": spec,
            }
        )
        for n in range(count)
    )


async def bare_rate(cluster: Cluster, pods: Sequence[JSON]) -> float:
    """Return the bindings per second of a loop that only writes, with no scheduling.

    Like Berth, it uses new connections and freezes existing objects so that the garbage collector skips them.
    """

    def binding(pod: JSON) -> JSON:
        metadata = {key: pod["metadata"][key] for key in ("name", "namespace", "uid", "resourceVersion")}
        target = {"apiVersion": "v1", "kind": "Node", "name": "rate-0"}
        return {"apiVersion": "v1", "kind": "Binding", "metadata": metadata, "target": target}

    async with admin(cluster) as api:
        with reading_much():
            gc.collect()
        started = time.monotonic()
        paths = [f"/api/v1/namespaces/{pod['metadata']['namespace']}/pods/{pod['metadata']['name']}" for pod in pods]
        await in_parallel(
            (api.send("POST", f"{path}/binding", binding(pod)) for path, pod in zip(paths, pods, strict=True)), AT_ONCE
        )
        took = time.monotonic() - started
    gc.unfreeze()
    return len(pods) / took


async def bound_rate(api: Api, namespace: str, *, patience: float = 120) -> float:
    """Return the Pods per second that a running scheduler binds, measured from the first binding to the last."""
    waiting = f"/api/v1/namespaces/{namespace}/pods?limit=1&fieldSelector=spec.nodeName="
    bound = f"/api/v1/namespaces/{namespace}/pods?limit=1&fieldSelector=spec.nodeName!="
    async with asyncio.timeout(patience):
        while not (await api.send("GET", bound))["items"]:
            await asyncio.sleep(0.02)
        started = time.monotonic()
        while (await api.send("GET", waiting))["items"]:
            await asyncio.sleep(0.05)
    return PODS / (time.monotonic() - started)


async def check_bound(api: Api, namespace: str) -> None:
    """Assert that every Pod has a Node, and that no Node has more than it can take."""
    there = await api.send("GET", f"/api/v1/namespaces/{namespace}/pods")
    on = Counter(pod["spec"]["nodeName"] for pod in there["items"])
    assert on.total() == PODS
    assert max(on.values()) <= MOST_PODS
