"""Prints two tables from one cluster: the RPCs, and the race with kube-scheduler."""

import argparse
import gc
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

import uvloop

from benchmarks.lived_in import calls, loads
from benchmarks.lived_in.track import Load, started
from benchmarks.peers.schedulers import Scheduler, berth, cpu_seconds, kube_scheduler, peak_bytes
from testkit.cluster.binaries import MISSING, find, require
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.lived_in import loading
from testkit.lived_in.cluster import LivedIn

RUNS: Final = 3
RATE: Final = "Pods bound per second, in a burst"
CPU: Final = "CPU ms for each of these Pods"
MEMORY: Final = "peak memory, MiB"
START_UP: Final = "start-up, seconds"

Rounds = list[dict[str, float]]


def main() -> None:
    """Load the cluster once, and print each table."""
    tables = {"calls": calls.table, "race": _table_of_race}
    parser = argparse.ArgumentParser(prog="make bench NAME=headline")
    parser.add_argument("--nodes", type=int, default=1_000)
    parser.add_argument("--only", choices=tables)
    options = parser.parse_args()
    if find() is None:
        sys.exit(MISSING)
    with loaded(options.nodes) as (cluster, world):
        for name, measure in tables.items():
            if options.only in (None, name):
                print("", *uvloop.run(measure(cluster, world)), sep="\n", flush=True)


@contextmanager
def loaded(nodes: int) -> Iterator[tuple[Cluster, LivedIn]]:
    """Run an API server with a lived-in cluster."""
    world = LivedIn(nodes, scheduler="default-scheduler")
    gc.freeze()  # a collection of this program's objects would count as a slow call
    with TemporaryDirectory() as folder, running(require(), Path(folder), CRDS, flags=scheduling_flags()) as cluster:
        loading.load(cluster, world.objects)
        yield cluster, world


async def _table_of_race(cluster: Cluster, world: LivedIn) -> Iterator[str]:
    return _lines(*await race(cluster, world))


async def peak_mebibytes(cluster: Cluster, world: LivedIn) -> float:
    """Return Berth's peak memory in one round of the race."""
    bursts = [loads.burst(world) for _ in range(loads.BURSTS)]
    return (await _run(cluster, world, berth, bursts))[MEMORY]


async def race(
    cluster: Cluster, world: LivedIn, burst: Callable[[LivedIn], Load] = loads.burst
) -> tuple[Rounds, Rounds]:
    """Return the figures of Berth, and those of kube-scheduler. The two take turns."""
    ours, theirs = [], []
    for _ in range(RUNS):
        bursts = [burst(world) for _ in range(loads.BURSTS)]
        ours.append(await _run(cluster, world, berth, bursts))
        theirs.append(await _run(cluster, world, kube_scheduler, bursts))
    return ours, theirs


async def _run(cluster: Cluster, world: LivedIn, scheduler: Scheduler, bursts: Sequence[Load]) -> dict[str, float]:
    async with started(cluster, world.objects, scheduler, loads.CONFIG) as track:
        start_cpu = cpu_seconds(track.pids)
        laps = [await track.time(burst) for burst in bursts]
        figures = {
            RATE: median(lap.rate for lap in laps),
            CPU: median(lap.cpu for lap in laps) * 1e3,
            MEMORY: peak_bytes(track.pids) / 2**20,
            START_UP: track.start_seconds,
            "start-up, CPU seconds": start_cpu,
        }
    print(scheduler.__name__, *(f"{value:.1f}" for value in figures.values()), file=sys.stderr)
    return figures


def _lines(ours: Sequence[dict[str, float]], theirs: Sequence[dict[str, float]]) -> Iterator[str]:
    yield "| | Berth | kube-scheduler | ratio | its range |\n|---|---|---|---|---|"
    for title in ours[0]:
        own, other = [run[title] for run in ours], [run[title] for run in theirs]
        ratios = [mine / peer for mine, peer in zip(own, other, strict=True)]
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        yield f"| {title} | {median(own):,.1f} | {median(other):,.1f} | {median(ratios):.2f} | {spread} |"


if __name__ == "__main__":
    main()
