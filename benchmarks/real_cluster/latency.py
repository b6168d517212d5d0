"""Latency of single Runs on an idle cluster, from the create call until a watch shows the assignment.

Berth and a bare watch-and-patch loop run as separate processes and alternate on one real API server, because
machine speed drifts.
"""

import asyncio
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from statistics import median
from typing import Final

from benchmarks.real_cluster.bare_scheduler import run_events
from benchmarks.real_cluster.live import berth_server, on_api_server
from benchmarks.support.measure import Figure
from testkit.cluster.api import Api, admin
from testkit.cluster.kruntimes import add_pod, beating, run_manifest
from testkit.cluster.processes import Cluster

ROUNDS: Final = 5
WARM_UP, SAMPLES = 10, 60
PODS: Final = 4
IDLE_SECONDS: Final = 0.1
"""The pause between Runs, long enough for the previous Run's Event to be written."""
Scheduler = Callable[[str], AbstractContextManager[object]]
"""Assigns the Runs of a namespace while the context is open."""


def latency() -> Iterator[Figure]:
    """Yield all figures of this module; none without an API server."""
    yield from on_api_server(_measure)


async def _measure(cluster: Cluster) -> list[Figure]:
    bare, ours = list[float](), list[float]()
    async with admin(cluster) as api:
        for _ in range(ROUNDS):
            bare += await _round(api, lambda namespace: _bare_loop(cluster, namespace))
            ours += await _round(api, lambda _: berth_server(cluster))
    return [_figure("bare loop", bare), _figure("Berth", ours)]


async def _round(api: Api, scheduler: Scheduler) -> list[float]:
    """Return the seconds that each Run took."""
    namespace, took = await api.new_namespace(), []
    pods = [await add_pod(api, namespace, f"p{number}", {"runs": WARM_UP + SAMPLES}) for number in range(PODS)]
    with scheduler(namespace):
        async with beating(api, pods), run_events(api, namespace) as events:
            for number in range(WARM_UP + SAMPLES):
                await asyncio.sleep(IDLE_SECONDS)
                started = time.perf_counter()
                await api.create(run_manifest(namespace, f"r{number}"))
                while not (await anext(events))["object"].get("status", {}).get("assignedPod"):
                    pass
                took.append(time.perf_counter() - started)
    await api.clear(namespace)
    return took[WARM_UP:]


@contextmanager
def _bare_loop(cluster: Cluster, namespace: str) -> Iterator[None]:
    command = [sys.executable, "-m", "benchmarks.real_cluster.bare_scheduler", str(cluster.kubeconfig()), namespace]
    with subprocess.Popen(command) as loop:  # noqa: S603 -- our own module
        try:
            yield
        finally:
            loop.kill()


def _figure(scheduler: str, samples: list[float]) -> Figure:
    seconds = median(samples)
    return Figure(f"one Run until assigned, {scheduler}, p50", seconds, f"{seconds * 1e3:.1f} ms")
