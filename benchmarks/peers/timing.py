"""Times a scheduler on a world.

The world is created once and restored from a copy of etcd's data for each run, so every run starts from the same
objects. All Pods exist before the scheduler starts. One more Pod has a higher priority, so it is bound first, and its
binding starts the clock. That excludes the scheduler's start-up and includes its first decision.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import groupby
from typing import Final

import msgspec

from benchmarks.peers.case import NAMESPACE, Case, World, nodes, pod, priority_class
from benchmarks.peers.schedulers import Scheduler, cpu_seconds, peak_bytes
from berth_server.kube.client.connection import JSON_TYPE, MERGE_PATCH
from testkit.cluster.api import JSON, Api, admin
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.processes import Cluster
from testkit.cluster.rate import AT_ONCE

PODS: Final = f"/api/v1/namespaces/{NAMESPACE}/pods"
MARKER: Final = "marker-0"
PATIENCE: Final = 900
IDLE_SHARE: Final = 0.05
"""A scheduler that uses less than this share of a core has finished its writes."""


@dataclass(frozen=True, slots=True)
class Result:
    """One run of one scheduler."""

    rate: float
    """Pods bound per second."""
    cpu: float
    """CPU seconds per Pod, including the Events that are written after the last binding."""
    memory: float
    """Peak resident bytes."""
    events: float
    """Events written per Pod."""


class _Metadata(msgspec.Struct):
    name: str


class _Spec(msgspec.Struct, rename="camel"):
    node_name: str


class BoundPod(msgspec.Struct):
    """The fields that the watch decodes."""

    metadata: _Metadata
    spec: _Spec


class _Event(msgspec.Struct):
    object: BoundPod


async def create(cluster: Cluster, world: World) -> None:
    """Create the world and the marker Pod, with a Node that only the marker tolerates."""
    (node,) = nodes(1)
    node |= {"metadata": {"name": "marker"}, "spec": {"taints": [{"key": "marker", "effect": "NoSchedule"}]}}
    node["metadata"]["labels"] = {"marker": "true"}
    own = {"nodeSelector": {"marker": "true"}, "tolerations": [{"key": "marker", "operator": "Exists"}]}
    marker = pod("marker", 0, priorityClassName="marker", **own)
    objects = [priority_class("marker", 1_000_000), node, *world.cluster, *world.pods, marker]
    async with admin(cluster) as api:
        for _, same_kind in groupby(objects, key=lambda each: each["kind"]):
            await in_parallel(create_object(api, each) for each in same_kind)


async def run(cluster: Cluster, case: Case, world: World, scheduler: Scheduler) -> Result:
    """Run the scheduler until it has bound all Pods of the world, and check its result."""
    wanted = {each["metadata"]["name"] for each in world.pods}
    placed: dict[str, str] = {}
    async with admin(cluster) as api, case.beside(api), watching_bindings(api) as bindings:
        with scheduler(cluster, case.config) as pids:
            async with asyncio.timeout(PATIENCE):
                await until_bound(bindings, {MARKER}, placed)
                began, cpu_before, early = time.monotonic(), cpu_seconds(pids), len(wanted & placed.keys())
                await until_bound(bindings, wanted, placed)
                rate = (len(wanted) - early) / (time.monotonic() - began)
                cpu = (await _cpu_when_idle(pids) - cpu_before) / (len(wanted) - early)
            memory = peak_bytes(pids)
        case.check({name: placed[name] for name in wanted})
        events = await api.send("GET", f"/api/v1/namespaces/{NAMESPACE}/events?limit=1")
    written = len(events["items"]) + events["metadata"].get("remainingItemCount", 0)
    return Result(rate, cpu, memory, written / len(wanted))


async def bare_rate(cluster: Cluster, world: World) -> float:
    """Return the Pods per second of a loop that only sends bindings. It decides nothing and writes no Event."""
    names = {each["metadata"]["name"] for each in world.pods}
    binding = {"apiVersion": "v1", "kind": "Binding", "target": {"kind": "Node", "name": "marker"}}
    async with admin(cluster) as api, watching_bindings(api) as bindings:
        began = time.monotonic()
        writes = (api.send("POST", f"{PODS}/{name}/binding", {**binding, "metadata": {"name": name}}) for name in names)
        await asyncio.gather(in_parallel(writes, AT_ONCE), until_bound(bindings, names, {}))
        return len(names) / (time.monotonic() - began)


async def create_object(api: Api, raw: JSON) -> None:
    """Create an object of any kind, and then write its status."""
    version, kind, metadata = raw["apiVersion"], raw["kind"].lower(), raw["metadata"]
    root = f"/apis/{version}" if "/" in version else f"/api/{version}"
    scope = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
    plural = f"{kind[:-1]}ies" if kind.endswith("y") else f"{kind}es" if kind.endswith("s") else f"{kind}s"
    path = f"{root}{scope}/{plural}"
    await api.send("POST", path, raw)
    if "status" in raw and kind != "node":
        status = {"status": raw["status"]}
        await api.send("PATCH", f"{path}/{metadata['name']}/status", status, content_type=MERGE_PATCH)


@asynccontextmanager
async def watching_bindings(api: Api) -> AsyncIterator[AsyncIterator[BoundPod]]:
    """Watch the Pods that have a Node, from now on."""
    version = (await api.send("GET", f"{PODS}?limit=1"))["metadata"]["resourceVersion"]
    params = {"watch": "1", "fieldSelector": "spec.nodeName!=", "resourceVersion": version}
    decode = msgspec.json.Decoder(_Event).decode
    async with api.connection.stream(PODS, params=params, accept=JSON_TYPE, silence=PATIENCE) as response:
        yield (decode(line).object async for line in response.content)


async def until_bound(bindings: AsyncIterator[BoundPod], names: Iterable[str], placed: dict[str, str]) -> None:
    """Wait until the named Pods are bound. Record the Node of every Pod that is seen in `placed`."""
    waiting = set(names) - placed.keys()
    while waiting:
        bound = await anext(bindings)
        placed[bound.metadata.name] = bound.spec.node_name
        waiting.discard(bound.metadata.name)


async def _cpu_when_idle(pids: Sequence[int]) -> float:
    before, seconds = cpu_seconds(pids), 0.5
    while True:
        await asyncio.sleep(seconds)
        now = cpu_seconds(pids)
        if now - before < IDLE_SHARE * seconds:
            return now
        before = now
