"""Races kube-scheduler at the size that Kubernetes supports.

Each scheduler starts, binds single Pods, a burst and a few preemptors, and then outlives a restart of the API server.
"""

import argparse
import asyncio
import gc
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from itertools import islice
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any, Final

import uvloop
from typing_extensions import override

from benchmarks.lived_in import loads
from benchmarks.lived_in.headline import MEMORY, RATE, START_UP
from benchmarks.lived_in.track import PATIENCE_SECONDS, Load, Track, started
from benchmarks.peers.schedulers import Scheduler, berth, kube_scheduler, peak_bytes
from testkit.builders import Json
from testkit.cluster.binaries import MISSING, find, require
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.lived_in import loading
from testkit.lived_in.cluster import LivedIn
from testkit.lived_in.workloads import Workload

NODES: Final = 5_000
PODS_PER_NODE: Final = 30
SINGLES: Final = 100
UPDATES_FOR_EACH_SINGLE: Final = 10
PREEMPTORS: Final = 9
"""The first preemptor builds an index. With only three, the median would be the slower of the other two."""
WAIT: Final = "median wait of a single Pod, ms"
PREEMPTION: Final = "median wait of a Pod that preempts, seconds"


class SmallPods(LivedIn):
    """A lived-in cluster whose Pods have only the fields that a scheduler reads, and at most one volume.

    With Pods of real size, the API server and kube-scheduler would need four times the memory.
    """

    def __init__(self, nodes: int) -> None:
        super().__init__(nodes, pods_per_node=PODS_PER_NODE, namespaces=nodes // 5 + 1, scheduler="default-scheduler")
        self.objects = [_small(thing) for thing in self.objects if not _is_history(thing)]

    @override
    def workload(self, **given: Any) -> Workload:
        drawn = super().workload(**given)
        return replace(drawn, has_sidecar=False, variables=0, disks=min(drawn.disks, 1))


def main() -> None:
    """Print the race as a table."""
    parser = argparse.ArgumentParser(prog="make bench NAME=full-size")
    parser.add_argument("--nodes", type=int, default=NODES)
    nodes = parser.parse_args().nodes
    if find() is None:
        sys.exit(MISSING)
    ours, theirs = race(nodes)
    print(f"\n| {nodes:,} Nodes and {nodes * PODS_PER_NODE:,} Pods | Berth | kube-scheduler 1.38 | ratio |")
    print("|---|---|---|---|", *_rows(ours, theirs), sep="\n")


def race(nodes: int) -> tuple[dict[str, float], dict[str, float]]:
    """Load the cluster once, and give both schedulers the same work. Berth's figures come first."""
    world = SmallPods(nodes)
    work = _singles(world), loads.burst(world), _preemptors(world)
    gc.freeze()  # a collection of this program's objects would count as a Pod's wait
    with TemporaryDirectory() as folder, running(require(), Path(folder), CRDS, flags=scheduling_flags()) as cluster:
        loading.load(cluster, world.objects)
        ours = uvloop.run(_run(cluster, world, _berth, *work))
        theirs = uvloop.run(_run(cluster, world, _kube_scheduler, *work))
    return ours, theirs


# Leader election is off, because no Lease can be renewed while the API server restarts.


def _berth(cluster: Cluster, config: Mapping[str, Any]) -> AbstractContextManager[Sequence[int]]:
    return berth(cluster, config, "--leader-elect=off")


def _kube_scheduler(cluster: Cluster, config: Mapping[str, Any]) -> AbstractContextManager[Sequence[int]]:
    return kube_scheduler(cluster, config, leaderElection={"leaderElect": False})


async def _run(
    cluster: Cluster, world: LivedIn, scheduler: Scheduler, singles: Load, burst: Load, preemptors: Load
) -> dict[str, float]:
    async with started(cluster, world.objects, scheduler, loads.CONFIG) as track:
        waits = await track.waits(singles)
        rate = (await track.time(burst)).rate
        preemptions = await track.waits(preemptors)
        recovery = await _restart_api_server(cluster, track, singles.churn)
        figures = {
            RATE: rate,
            WAIT: median(waits) * 1e3,
            "the longest such wait, ms": max(waits) * 1e3,
            PREEMPTION: median(preemptions),
            START_UP: track.start_seconds,
            "binding again after a restart of the API server, seconds": recovery,
            MEMORY: peak_bytes(track.pids) / 2**20,
        }
    print(scheduler.__name__, figures, f"Pod {waits.index(max(waits)) + 1} waited longest", file=sys.stderr)
    return figures


async def _restart_api_server(cluster: Cluster, track: Track, changes: Sequence[Json]) -> float:
    """Return the seconds from the new API server's readiness to the next binding.

    Objects change while it is down. So every watch is too old to resume, as after an upgrade of the control plane.
    """
    cluster.apiserver.kill()
    await track.put(changes)
    cluster.apiserver.start()
    await asyncio.to_thread(cluster.wait_ready, PATIENCE_SECONDS)
    await track.until_pods_are_cached()
    began = time.monotonic()
    await track.catch_up()
    seconds = time.monotonic() - began
    await track.until_idle()
    return seconds


def _rows(ours: Mapping[str, float], theirs: Mapping[str, float]) -> Iterator[str]:
    for title, own in ours.items():
        yield f"| {title} | {own:,.1f} | {theirs[title]:,.1f} | {own / theirs[title]:.2f} |"


def _singles(world: LivedIn) -> Load:
    """Return workloads of one Pod. The first has a volume, so that it would pay for any index that is built late."""
    objects = world.workload(kind="StatefulSet", replicas=1, priority="standard").pending()
    for _ in range(SINGLES - 1):
        objects += world.workload(replicas=1, priority="standard").pending()
    return Load(objects, churn=list(islice(world.status_updates(), SINGLES * UPDATES_FOR_EACH_SINGLE)))


def _preemptors(world: LivedIn) -> Load:
    """Return Pods that each need nearly all of one of the largest Nodes."""
    return Load(world.workload(kind="Job", replicas=PREEMPTORS, cpu=62_000, priority="urgent").pending())


def _is_history(thing: Json) -> bool:
    return thing["kind"] == "ReplicaSet" and not thing["spec"]["replicas"]


def _small(thing: Json) -> Json:
    small = thing | {"metadata": _without(thing["metadata"], "managedFields")}
    if thing["kind"] == "Pod":
        small["metadata"] = _without(small["metadata"], "annotations")
        small["spec"] = _small_spec(thing["spec"])
        status = _without(thing["status"], "containerStatuses", "initContainerStatuses")
        small["status"] = status | {"conditions": status["conditions"][-1:]}
    elif template := thing.get("spec", {}).get("template"):
        small["spec"] = thing["spec"] | {"template": template | {"spec": _small_spec(template["spec"])}}
    return small


def _small_spec(spec: Json) -> Json:
    containers = [{key: container[key] for key in ("name", "image", "resources")} for container in spec["containers"]]
    volumes = [volume for volume in spec["volumes"] if "projected" not in volume]
    return spec | {"containers": containers, "volumes": volumes}


def _without(mapping: Json, *keys: str) -> Json:
    return {key: value for key, value in mapping.items() if key not in keys}


if __name__ == "__main__":
    main()
