"""The peak memory of the server, the separate driver and the guard, beside finished Runs of several shapes.

Each program is a process on a real API server. It lists the finished Runs as it starts, and then follows a burst.
"""

import asyncio
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from typing_extensions import override

from benchmarks.peers import schedulers
from benchmarks.real_cluster import separate_driver
from benchmarks.support import worlds
from benchmarks.support.credentials import new_credentials
from benchmarks.support.worlds import Json
from testkit.cluster.api import admin
from testkit.cluster.binaries import MISSING, find
from testkit.cluster.guard import is_ready
from testkit.cluster.kruntimes import beating, in_parallel, run_manifest
from testkit.cluster.observer import observing, until_phase
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.e2e.process import COMMAND
from testkit.e2e.usage import usage_of
from testkit.programs.ports import free_port

BURST: Final = 1_000
_RUNTIME_PODS: Final = 10
_REPLICAS: Final = 2
"""Of the server, and of the guard."""


class Finished(NamedTuple):
    """The finished Runs of a cluster. The sizes are in bytes."""

    title: str
    runs: int
    source: int = 100
    stderr: int = 0


class Peaks(NamedTuple):
    """The peak memory of one process of each program, in MiB."""

    server: float
    driver: float
    guard: float

    @override
    def __str__(self) -> str:
        return ", ".join(f"{program} {peak:.0f} MiB" for program, peak in self._asdict().items())

    @property
    def default_install(self) -> float:
        """The sum over the chart's Pods. By default, the chart has no separate driver."""
        return _REPLICAS * (self.server + self.guard)


CASES: Final = {
    "none": Finished("none", 0),
    "small": Finished("50,000 small ones", 50_000),
    "failed": Finished("50,000 with 4 KiB of stderr", 50_000, stderr=4096),
    "large": Finished("1,000 with 256 KiB of source", 1_000, source=256 * 1024),
}


def measure(finished: Finished) -> Peaks:
    """Return the peaks on a new API server."""
    with cluster_with(finished) as cluster:
        return asyncio.run(_peaks(cluster))


@contextmanager
def cluster_with(finished: Finished) -> Iterator[Cluster]:
    """Run an API server that has the finished Runs, and the Runtime Pods for the burst."""
    binaries = find() or sys.exit(MISSING)
    with TemporaryDirectory() as folder, running(binaries, Path(folder), CRDS) as cluster:
        cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": "bench"}})
        cluster.preload((f"pods/bench/{pod['metadata']['name']}", pod) for pod in worlds.pods(_RUNTIME_PODS, BURST))
        cluster.preload((f"kruntimes.io/runs/bench/{run['metadata']['name']}", run) for run in _runs(finished))
        yield cluster


def _runs(finished: Finished) -> Iterator[Json]:
    """Yield the Runs as kruntimes leaves them, with their stderr in the message and in two conditions."""
    message = "x" * finished.stderr or "execution completed"
    ended = {"status": "False", "reason": "Ended", "message": message, "lastTransitionTime": worlds.STAMP}
    for run in worlds.runs(finished.runs):
        run["spec"] |= {"mode": {"task": {}}, "source": {"inline": "x" * finished.source}}
        run["status"] |= {
            "phase": "Failed" if finished.stderr else "Succeeded",
            "assignedPod": "python-00000",
            "message": message,
            "conditions": [{"type": each, **ended} for each in ("Running", "Completed")],
        }
        yield run


async def _peaks(cluster: Cluster) -> Peaks:
    port = free_port()
    with _guard(cluster, port) as guard, separate_driver.running(cluster, "--four-calls") as (server, driver):
        async with admin(cluster) as api, beating(api, worlds.pods(_RUNTIME_PODS)), observing(cluster) as observer:
            runs = (run_manifest("bench", f"new-{number}", runtime="python") for number in range(BURST))
            await in_parallel(api.create(run) for run in runs)
            await until_phase(observer, "Scheduled", BURST, patience=600)
        assert is_ready(port), "the guard has not finished its lists"
        return Peaks(*(usage_of(pid).peak_mib for pid in (server, driver, guard)))


@contextmanager
def _guard(cluster: Cluster, port: int) -> Iterator[int]:
    files = new_credentials(cluster)
    flags = (f"--kubeconfig={cluster.kubeconfig()}", f"--token-file={files.token_file}", *files.server_flags)
    addresses = (f"--listen=127.0.0.1:{port}", f"--metrics-listen=127.0.0.1:{free_port()}")
    with schedulers.running([COMMAND, "guard", *flags, *addresses], cluster.folder / "guard.log") as pid:
        yield pid
