"""Berth and kube-scheduler on lived-in clusters. Looks for cliffs, and prints the table for sizing."""

import argparse
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

import uvloop

from benchmarks.lived_in import loads
from benchmarks.lived_in.track import Lap, Load, Track, started
from benchmarks.peers.schedulers import berth, cpu_seconds, kube_scheduler, peak_bytes
from testkit.cluster.binaries import MISSING, find, require
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.lived_in import loading
from testkit.lived_in.cluster import LivedIn

SIZES: Final = (200, 1_000)


@dataclass(slots=True)
class Figures:
    """One scheduler on one cluster. The mappings have the CPU seconds for each Pod of a load."""

    start_cpu: float
    burst: Lap
    mebibytes: float
    """The peak, after the bursts."""
    shapes: dict[str, float] = field(default_factory=dict)
    beside_unrelated: dict[str, float] = field(default_factory=dict)
    preemptors: dict[str, float] = field(default_factory=dict)


def main() -> None:
    """Measure each size, and Berth alone on a tenth of it."""
    parser = argparse.ArgumentParser(prog="make bench NAME=lived-in")
    parser.add_argument("sizes", type=int, nargs="*", default=SIZES, metavar="NODES", help="at least 200")
    sizes = parser.parse_args().sizes
    if min(sizes) < SIZES[0]:
        parser.error(f"the loads need at least {SIZES[0]} Nodes")
    if find() is None:
        sys.exit(MISSING)
    of_berth = {}
    for size in sizes:
        of_berth[size], theirs = _on_new_cluster(size, compared=True)
        (of_berth[size // 10],) = _on_new_cluster(size // 10, compared=False)
        print(f"\n| {size:,} Nodes | Berth | against | ratio |\n|---|---|---|---|")
        for title, ours, other in _rows(of_berth[size], theirs, of_berth[size // 10]):
            print(f"| {title} | {ours:,.1f} | {other:,.1f} | {ours / other:.2f} |", flush=True)
    print("\n| Nodes | peak memory | CPU to start | CPU per Pod placed |\n|---|---|---|---|")
    for size, own in sorted(of_berth.items()):
        print(f"| {size:,} | {own.mebibytes:.0f} MiB | {own.start_cpu:.1f} s | {own.burst.cpu * 1e3:.1f} ms |")


def _rows(ours: Figures, theirs: Figures, tenth: Figures) -> Iterator[tuple[str, float, float]]:
    yield "Pods/s in a burst, against kube-scheduler", ours.burst.rate, theirs.burst.rate
    yield "peak MiB, against kube-scheduler", ours.mebibytes, theirs.mebibytes
    for against, own, other in (
        ("against kube-scheduler", {"a burst": ours.burst.cpu}, {"a burst": theirs.burst.cpu}),
        ("against kube-scheduler", ours.preemptors, theirs.preemptors),
        (f"with {loads.UNRELATED:,} unrelated workloads against without", ours.beside_unrelated, ours.shapes),
        ("against a tenth of the cluster", ours.shapes | ours.preemptors, tenth.shapes | tenth.preemptors),
    ):
        for name, cpu in own.items():
            yield f"CPU ms/Pod, {name}, {against}", cpu * 1e3, other[name] * 1e3


def _on_new_cluster(size: int, *, compared: bool) -> list[Figures]:
    world = LivedIn(size, scheduler="default-scheduler")
    with TemporaryDirectory() as folder, running(require(), Path(folder), CRDS, flags=scheduling_flags()) as cluster:
        loading.load(cluster, world.objects)
        return uvloop.run(_measure(cluster, world, compared=compared))


async def _measure(cluster: Cluster, world: LivedIn, *, compared: bool) -> list[Figures]:
    """Return Berth's figures and, if `compared`, kube-scheduler's for the same Pods."""
    bursts, preemptors = [loads.burst(world) for _ in range(loads.BURSTS)], loads.preemptors(world)
    results = []
    for scheduler in (berth, kube_scheduler) if compared else (berth,):
        print(f"{scheduler.__name__} on {len(world.nodes):,} Nodes", file=sys.stderr)
        async with started(cluster, world.objects, scheduler, loads.CONFIG) as track:
            start_cpu = cpu_seconds(track.pids)
            rates, cpus = zip(*[await track.time(burst) for burst in bursts], strict=True)
            figures = Figures(start_cpu, Lap(median(rates), median(cpus)), peak_bytes(track.pids) / 2**20)
            print(f"  bursts: {figures.burst}, {figures.mebibytes:.0f} MiB", file=sys.stderr)
            if scheduler is berth:
                figures.shapes = await _cpu(track, loads.shapes(world))
            if scheduler is berth and compared:
                await track.add(unrelated := loads.unrelated(world))
                figures.beside_unrelated = await _cpu(track, loads.shapes(world))
                await track.remove(unrelated)
            for name, load in preemptors.items():
                await track.add(loads.full(world, cluster.stored_keys("pods")))
                figures.preemptors |= await _cpu(track, {name: load})
        results.append(figures)
    return results


async def _cpu(track: Track, by_name: Mapping[str, Load]) -> dict[str, float]:
    seconds = {}
    for name, load in by_name.items():
        seconds[name] = (await track.time(load)).cpu
        print(f"  {name}: {seconds[name] * 1e3:.1f} ms", file=sys.stderr)
    return seconds


if __name__ == "__main__":
    main()
