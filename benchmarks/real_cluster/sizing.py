"""Memory and CPU of one replica on clusters of several sizes. `main` also prints the figures of `programs`.

`berth-server` runs as a process against a real API server. Every figure is memory or CPU time of that process, so none
depends much on other load on the machine. Sizes may be given as arguments.
"""

import asyncio
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from benchmarks.real_cluster import programs
from benchmarks.support import node_worlds, worlds
from benchmarks.support.worlds import Json
from testkit.cluster.api import admin
from testkit.cluster.binaries import MISSING, find
from testkit.cluster.kruntimes import beating, in_parallel, run_manifest
from testkit.cluster.observer import observing, until_phase
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.e2e.process import ANY_PORT, process
from testkit.e2e.usage import usage_of

SIZES: Final = (1_000, 10_000, 100_000)
RUNS_PER_RUNTIME_POD, PODS_PER_NODE = 100, 30
MODES: Final = ("off", "schedule")
BURST: Final = 1_000
_BEATING: Final = 10
"""Runtime Pods that keep sending heartbeats, and so take the burst."""
_HEAD: Final = """\
| size | `kinds.pod.mode` | peak memory | CPU to start | CPU per Run placed |
|---|---|---|---|---|"""


class Use(NamedTuple):
    """What a replica has needed."""

    mebibytes: float
    start_seconds: float
    run_ms: float


def _objects(size: int) -> Iterator[tuple[str, Json]]:
    """Yield the etcd key and the object for everything in a cluster with `size` running Runs and as many Pods."""
    runtime_pods, nodes = size // RUNS_PER_RUNTIME_POD, size // PODS_PER_NODE

    def running_runs() -> Iterator[Json]:
        for number, run in enumerate(worlds.runs(size)):
            on = number % runtime_pods
            run["status"].update(phase="Running", assignedPod=f"python-{on:05d}", assignedPodUID=f"pod-{on}")
            yield run

    for prefix, objects in (
        ("minions", node_worlds.nodes(nodes)),
        ("pods", node_worlds.pods(size, nodes)),
        ("pods", worlds.pods(runtime_pods, runs=BURST)),
        ("kruntimes.io/runs", running_runs()),
    ):
        for each in objects:
            metadata = each["metadata"]
            # The API server would need gigabytes for the managed fields, which Berth skips.
            metadata.pop("managedFields", None)
            yield "/".join(filter(None, (prefix, metadata.get("namespace"), metadata["name"]))), each


async def _use(cluster: Cluster, mode: str) -> Use:
    config = cluster.folder / "berth.yaml"
    config.write_text(f"kinds: {{pod: {{mode: {mode}}}}}")
    flags = ("--config", str(config), "--kubeconfig", str(cluster.kubeconfig()), "--lease-name", mode)
    with process(*flags, "--listen", ANY_PORT, "--metrics-listen", ANY_PORT) as server:
        await asyncio.to_thread(server.until, "leading", deadline=1200)
        started = usage_of(server.popen.pid)
        async with admin(cluster) as api, beating(api, worlds.pods(_BEATING)), observing(cluster) as observer:
            runs = (run_manifest("bench", f"{mode}-{number}", runtime="python") for number in range(BURST))
            await in_parallel(api.create(run) for run in runs)
            await until_phase(observer, "Scheduled", BURST, patience=600)
            placed = usage_of(server.popen.pid)
    return Use(placed.peak_mib, started.cpu_seconds, (placed.cpu_seconds - started.cpu_seconds) / BURST * 1e3)


def measure(size: int) -> dict[str, Use]:
    """Return a replica's use for each mode of Pods."""
    binaries = find() or sys.exit(MISSING)
    with TemporaryDirectory() as folder, running(binaries, Path(folder), CRDS) as cluster:
        cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": "bench"}})
        cluster.preload(_objects(size))
        return {mode: asyncio.run(_use(cluster, mode)) for mode in MODES}


def main() -> None:
    """Print the memory of each program, and then one row for each size, with and without Pods."""
    for finished in programs.CASES.values():
        print(f"finished Runs: {finished.title}: {programs.measure(finished)}", flush=True)
    print(_HEAD, flush=True)
    for size in map(int, sys.argv[1:] or SIZES):
        for mode, use in measure(size).items():
            cells = f"{use.mebibytes:,.0f} MiB | {use.start_seconds:.1f} s | {use.run_ms:.1f} ms"
            print(f"| {size:,} | `{mode}` | {cells} |", flush=True)


if __name__ == "__main__":
    main()
