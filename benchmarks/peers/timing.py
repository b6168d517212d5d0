"""Times a scheduler on a world.

The world is created once and restored from a copy of etcd's data for each run, so every run starts from the same
objects. All Pods exist before the scheduler starts. One more Pod has a higher priority, so it is bound first, and its
binding starts the clock. That excludes the scheduler's start-up and includes its first decision. The
rate is measured until the last binding, and the CPU until the last Event `Scheduled`.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from itertools import groupby
from typing import Final

import msgspec

from benchmarks.commands.starting import COMMAND
from benchmarks.peers.case import NAMESPACE, Case, World, nodes, pod, priority_class
from benchmarks.peers.schedulers import Scheduler, cpu_seconds, fail_on_exit, peak_bytes
from benchmarks.support.usage import usage_of
from berth_server.api.ports import ThrottledError
from berth_server.kube.client.connection import JSON_TYPE, MERGE_PATCH
from testkit.cluster.api import JSON, Api, admin
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.processes import Cluster
from testkit.cluster.rate import AT_ONCE

PODS: Final = f"/api/v1/namespaces/{NAMESPACE}/pods"
MARKER: Final = "marker-0"
PATIENCE: Final = 900
EVENTS: Final = f"/api/v1/namespaces/{NAMESPACE}/events"
EVENT_PATIENCE: Final = 10
"""After this many seconds without an Event, the missing ones count as lost."""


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
    """The share of the timed Pods that got the Event `Scheduled`."""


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
    cluster.preload(map(_as_stored, world.running))
    async with admin(cluster) as api:
        for _, same_kind in groupby(objects, key=lambda each: each["kind"]):
            await in_parallel(create_object(api, each) for each in same_kind)


async def run(cluster: Cluster, case: Case, world: World, scheduler: Scheduler) -> Result:
    """Run the scheduler until it has bound all Pods of the world, and check its result."""
    wanted = {each["metadata"]["name"] for each in world.pods}
    placed: dict[str, str] = {}
    async with admin(cluster) as api, watching_bindings(api) as bindings, case.beside(api):
        began, cpu_before = time.monotonic(), 0.0
        with scheduler(cluster, case.config) as pids:
            async with asyncio.timeout(PATIENCE), asyncio.TaskGroup() as tasks:
                watchdog = tasks.create_task(fail_on_exit(pids))
                if not case.times_start_up:
                    await until_bound(bindings, {MARKER}, placed)
                    began, cpu_before = time.monotonic(), cpu_seconds(pids)
                timed = len(wanted - placed.keys())
                await until_bound(bindings, wanted, placed)
                seconds = time.monotonic() - began
                lost, cpu_after = await _until_last_event(api, wanted, pids)
                watchdog.cancel()
            memory = peak_bytes(pids)
    case.check({name: placed[name] for name in wanted})
    return Result(timed / seconds, (cpu_after - cpu_before) / timed, memory, 1 - lost / len(wanted))


def ask_why(cluster: Cluster) -> Result:
    """Time `berth why`, from a kubeconfig, on a new Pod that fits nowhere. No scheduler may be running."""
    cluster.call("POST", PODS, pod("asked", 0, {"cpu": "1000"}))
    words = ("why", "pod/asked-0", f"--namespace={NAMESPACE}", f"--kubeconfig={cluster.kubeconfig()}")
    began = time.monotonic()
    usage = usage_of((COMMAND, *words))
    return Result(1 / (time.monotonic() - began), usage.seconds, usage.mebibytes * 2**20, events=0)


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
    path = collection_of(raw)
    await api.send("POST", path, raw)
    if "status" in raw and raw["kind"] != "Node":
        status = {"status": raw["status"]}
        await api.send("PATCH", f"{path}/{raw['metadata']['name']}/status", status, content_type=MERGE_PATCH)


def collection_of(raw: JSON) -> str:
    """Return the path at which an object is created."""
    version, kind, metadata = raw["apiVersion"], raw["kind"].lower(), raw["metadata"]
    root = f"/apis/{version}" if "/" in version else f"/api/{version}"
    scope = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
    plural = f"{kind[:-1]}ies" if kind.endswith("y") else f"{kind}es" if kind.endswith("s") else f"{kind}s"
    return f"{root}{scope}/{plural}"


@asynccontextmanager
async def watching_bindings(api: Api) -> AsyncIterator[AsyncIterator[BoundPod]]:
    """Watch the Pods that have a Node, from now on."""
    await _until_cached(api)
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


async def _until_last_event(api: Api, names: Iterable[str], pids: Sequence[int]) -> tuple[int, float]:
    """Return how many of the Pods got no Event `Scheduled`, and the CPU seconds of the processes at the last one."""
    missing, cpu = set(names), cpu_seconds(pids)
    params = {"watch": "1", "fieldSelector": "reason=Scheduled"}
    async with api.connection.stream(EVENTS, params=params, accept=JSON_TYPE, silence=PATIENCE) as response:
        with suppress(TimeoutError):
            while missing:
                line = await asyncio.wait_for(response.content.readline(), EVENT_PATIENCE)
                missing.discard(msgspec.json.decode(line)["object"]["involvedObject"]["name"])
                cpu = cpu_seconds(pids)
    return len(missing), cpu


async def _until_cached(api: Api) -> None:
    """Wait until a restarted API server has read its Pods from etcd. Until then it throttles lists with a selector."""
    while True:
        try:
            await api.send("GET", f"{PODS}?resourceVersion=0&labelSelector=none")
        except ThrottledError as error:
            await asyncio.sleep(error.retry_after)
        else:
            return


def _as_stored(raw: JSON) -> tuple[str, JSON]:
    """Return the etcd key of a Pod, and the Pod."""
    return f"pods/{raw['metadata']['namespace']}/{raw['metadata']['name']}", raw
