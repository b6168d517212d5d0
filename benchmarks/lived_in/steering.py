"""What four waiting gangs add to the CPU that each other Pod costs, on a lived-in cluster.

Each gang needs more new Nodes than have been added. Those Nodes are the emptiest, so nearly every other Pod has to be
steered away from them. The time includes the gangs' own attempts and the reviews of their reservations.
"""

from datetime import UTC, datetime
from random import Random
from statistics import mean

from benchmarks.lived_in import loads
from benchmarks.lived_in.track import Load, Track, started
from benchmarks.peers.schedulers import berth
from benchmarks.real_cluster.live import on_api_server
from benchmarks.support.measure import Figure
from testkit.builders import Json
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.processes import Cluster
from testkit.lived_in import loading
from testkit.lived_in.cluster import LivedIn
from testkit.lived_in.nodes import Node

NODES, GANGS, SIZE, NEW_NODES, ROUNDS, BURSTS = 1_000, 4, 8, 6, 3, 2
_NODE_CPU, _MEMBER_CPU, _NODE_MEMORY = 64_000, 62_500, 256 * 1024
"""A new Node is as large as the largest old ones, so a gang's plan also has old Nodes that it waits to be drained."""


def steering() -> list[Figure]:
    """Return all figures of this module; none without an API server."""
    return on_api_server(_measure, *scheduling_flags())


async def _measure(cluster: Cluster) -> list[Figure]:
    world = LivedIn(NODES, scheduler="default-scheduler")
    loading.load(cluster, world.objects)
    bursts = [loads.burst(world) for _ in range(BURSTS)]
    alone: list[float] = []
    beside: list[float] = []
    async with started(cluster, world.objects, berth, {}) as track:
        await track.add([_new_node(NODES + number) for number in range(NEW_NODES)])
        await track.time(bursts[0])  # builds the indexes
        # The two cases take turns, so that a drift of the machine's speed affects both.
        for _ in range(ROUNDS):
            alone += await _cpu(track, bursts)
            gangs = _gangs(world)
            await track.add(gangs)
            beside += await _cpu(track, bursts)
            await track.remove(gangs)
    ratio = mean(beside) / mean(alone)
    text = f"{mean(beside) * 1e3:.2f} ms with them, {mean(alone) * 1e3:.2f} ms without"
    return [Figure("four waiting gangs, CPU of each other Pod against none", ratio, text)]


async def _cpu(track: Track, bursts: list[Load]) -> list[float]:
    return [(await track.time(burst)).cpu for burst in bursts]


def _new_node(number: int) -> Json:
    node = Node(number, _NODE_CPU, _NODE_MEMORY).objects(Random(number))[0]
    node["metadata"]["creationTimestamp"] = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    return node


def _gangs(world: LivedIn) -> list[Json]:
    """Their priority is that of the other Pods."""
    given = {"kind": "Job", "replicas": SIZE, "is_gang": True, "priority": "standard"}
    workloads = [world.workload(cpu=_MEMBER_CPU - number, **given) for number in range(GANGS)]
    return [thing for workload in workloads for thing in workload.pending()]
