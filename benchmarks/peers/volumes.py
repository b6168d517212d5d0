"""The case with static volumes: each Pod has a claim that waits for it, and each Node has local volumes.

There are few Nodes, because kube-scheduler compares every volume with every Node. On 500 it binds one Pod a second.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Final

import msgspec

from benchmarks.peers.case import HOST, NAMESPACE, Case, World, nodes, pod, scaled
from benchmarks.peers.timing import PATIENCE
from berth_server.kube.client.connection import JSON_TYPE, MERGE_PATCH
from testkit.cluster.api import JSON, Api
from testkit.objects.volumes import COMPLETED, STATIC, mounts

PER_NODE: Final = 20
_VOLUMES: Final = "/api/v1/persistentvolumes"
_STORAGE: Final = {"storageClassName": "local", "accessModes": ["ReadWriteOnce"]}


def _volume(node: str, number: int) -> JSON:
    term = {"matchExpressions": [{"key": HOST, "operator": "In", "values": [node]}]}
    spec = {"capacity": {"storage": "10Gi"}, "local": {"path": f"/disks/{number}"}}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": f"{node}-{number}"},
        "spec": {**_STORAGE, **spec, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}},
        "status": {"phase": "Available"},
    }


def _claim(name: str) -> JSON:
    spec = {**_STORAGE, "resources": {"requests": {"storage": "5Gi"}}}
    metadata = {"namespace": NAMESPACE, "name": name}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}


def _world(scale: float) -> World:
    every = nodes(scaled(50, scale))
    volumes = [_volume(node["metadata"]["name"], number) for node in every for number in range(PER_NODE)]
    local = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "local"}}
    local |= {"provisioner": STATIC, "volumeBindingMode": "WaitForFirstConsumer"}
    claims = [f"data-{number}" for number in range(len(volumes))]
    pods = [pod("db", number, volumes=mounts(name)) for number, name in enumerate(claims)]
    return World([*every, local, *volumes, *map(_claim, claims)], pods)


@asynccontextmanager
async def _completing(api: Api) -> AsyncIterator[None]:
    """Complete each binding with one write. The real volume controller's rate limit would set the pace of both."""
    version = (await api.send("GET", f"{_VOLUMES}?limit=1"))["metadata"]["resourceVersion"]
    params, slots = {"watch": "1", "resourceVersion": version}, asyncio.Semaphore(4)

    async def complete(volume: JSON) -> None:
        path = f"/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims/{volume['spec']['claimRef']['name']}"
        patch = {"metadata": {"annotations": {COMPLETED: "yes"}}, "spec": {"volumeName": volume["metadata"]["name"]}}
        async with slots:
            await api.send("PATCH", path, patch, content_type=MERGE_PATCH)

    async def follow(tasks: asyncio.TaskGroup) -> None:
        async with api.connection.stream(_VOLUMES, params=params, accept=JSON_TYPE, silence=PATIENCE) as response:
            async for line in response.content:
                if "claimRef" in (volume := msgspec.json.decode(line)["object"])["spec"]:
                    tasks.create_task(complete(volume))

    async with asyncio.TaskGroup() as tasks:
        following = tasks.create_task(follow(tasks))
        yield
        following.cancel()


def _check(placed: Mapping[str, str]) -> None:
    assert set(Counter(placed.values()).values()) == {PER_NODE}, "a Node has more Pods than volumes"


CASES: Final = (
    Case("volumes", "1,000 Pods with static volumes on 50 Nodes", _world, beside=_completing, check=_check),
)
