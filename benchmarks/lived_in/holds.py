"""What thousands of holds cost a leader on a lived-in cluster, and how soon a holder learns of a loss."""

import asyncio
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack
from itertools import cycle, islice
from statistics import median
from typing import Final

import yaml

import berth
from benchmarks.lived_in.callers import PATIENCE_SECONDS
from benchmarks.lived_in.leader import update_statuses
from benchmarks.peers.schedulers import cpu_seconds
from benchmarks.real_cluster.live import on_api_server
from benchmarks.support.measure import Figure
from berth.client.holding import Held
from berth.client.item_grant import ItemGrant
from berth_server.kube.client.connection import MERGE_PATCH
from berth_server.objects.item import PLACED_BY
from testkit.builders import Json
from testkit.cluster.api import Api, admin
from testkit.cluster.processes import Cluster
from testkit.e2e.process import ANY_PORT, process
from testkit.lived_in import loading
from testkit.lived_in.cluster import LivedIn

NODES, HOLDS, CLIENTS, SCORED, LOSSES = 1_000, 5_000, 50, 200, 10
SAMPLE_SECONDS: Final = 20


def holds() -> list[Figure]:
    """Return all figures of this module; none without an API server."""
    return on_api_server(_measure)


async def _measure(cluster: Cluster) -> list[Figure]:
    world = LivedIn(NODES)
    objects, pods = left_to_callers(world, HOLDS + SCORED)
    loading.load(cluster, [*world.objects, *objects])
    config = cluster.folder / "berth.yaml"
    config.write_text(yaml.safe_dump({"kinds": {"pod": {"mode": "schedule"}}}))
    flags = [f"--config={config}", f"--kubeconfig={cluster.kubeconfig()}", "--leader-elect=off"]

    with process(*flags, f"--listen={ANY_PORT}", f"--metrics-listen={ANY_PORT}") as server:
        address, pid = server.until("serving", PATIENCE_SECONDS)["listen"][0], server.popen.pid
        async with AsyncExitStack() as stack:
            api = await stack.enter_async_context(admin(cluster))
            clients = [await stack.enter_async_context(berth.Client(address, deadline=60)) for _ in range(CLIENTS)]
            await _score(clients[0], pods[HOLDS:])  # builds the indexes
            idle_cores, idle_score = await _cores(pid, api, world), await _score(clients[0], pods[HOLDS:])
            held = [
                Held(client, ItemGrant(client, None, "", "", ref_of(pod), None), None)
                for pod, client in zip(pods[:HOLDS], cycle(clients))
            ]
            for hold in held:
                await hold.acquire()
                stack.push_async_callback(hold.release)
            await _until_stored(api, pods[HOLDS - 1])
            cores, score = await _cores(pid, api, world), await _score(clients[0], pods[HOLDS:])
            kept = sum(hold.lost is None for hold in held)
            news = max([await _seconds_to_learn(api, hold) for hold in held[:: HOLDS // LOSSES]])

    return [
        Figure("holds, share kept", kept / HOLDS, f"{kept:,} of {HOLDS:,}"),
        Figure("holds, share of a core", cores - idle_cores, f"{cores:.3f} with them, {idle_cores:.3f} without"),
        Figure(
            "holds, Score against idle", score / idle_score, f"{score * 1e3:.1f} ms, {idle_score * 1e3:.1f} ms idle"
        ),
        Figure("holds, seconds until a loss is known", news, f"the longest of {LOSSES} cordons"),
    ]


def left_to_callers(world: LivedIn, count: int) -> tuple[list[Json], list[Json]]:
    """Return the objects of small workloads that are as varied as the running ones, and `count` of their Pods."""
    objects: list[Json] = []
    pods: list[Json] = []
    while len(pods) < count:
        new = world.workload(cpu=50, memory=64, spreading="").pending()
        objects += new
        pods += [thing for thing in new if thing["kind"] == "Pod"]
    for pod in pods:
        pod["metadata"]["labels"][PLACED_BY] = "benchmark"
    return objects, pods[:count]


def ref_of(pod: Json) -> berth.items.ItemLike:
    """Refer to a Pod by its name and UID."""
    metadata = pod["metadata"]
    return berth.pod(metadata["name"], namespace=metadata["namespace"], uid=metadata["uid"])


async def _until_stored(api: Api, pod: Json) -> None:
    path = f"{loading.collection(pod)}/{pod['metadata']['name']}"
    async with asyncio.timeout(PATIENCE_SECONDS):
        while "nominatedNodeName" not in (await api.send("GET", path))["status"]:  # noqa: ASYNC110 -- it is not timed
            await asyncio.sleep(1)


async def _cores(pid: int, api: Api, world: LivedIn) -> float:
    """Return the leader's share of a core while kubelets and controllers write. A quiet cluster would hide checks."""
    updating = asyncio.create_task(update_statuses(api, world))
    before = cpu_seconds([pid])
    await asyncio.sleep(SAMPLE_SECONDS)
    updating.cancel()
    return (cpu_seconds([pid]) - before) / SAMPLE_SECONDS


async def _score(client: berth.Client, pods: Sequence[Json]) -> float:
    """Return the median seconds of a Score call."""
    seconds = []
    for item in map(ref_of, islice(cycle(pods), 5 * SCORED)):
        began = time.perf_counter()
        await client.score(item)
        seconds.append(time.perf_counter() - began)
    return median(seconds)


async def _seconds_to_learn(api: Api, hold: Held[object]) -> float:
    began, cordon = time.monotonic(), {"spec": {"unschedulable": True}}
    await api.send("PATCH", f"/api/v1/nodes/{hold.candidate.name}", cordon, content_type=MERGE_PATCH)
    async with asyncio.timeout(PATIENCE_SECONDS):
        while hold.lost is None:  # noqa: ASYNC110 -- as `check` of the blocking client does
            await asyncio.sleep(0.01)
    return time.monotonic() - began
