"""Berth and kube-scheduler on one real API server: 2,000 Pods on 1,000 Nodes, each against a bare loop of bindings.

API server, etcd and the scheduler share this machine's cores, so a scheduler's CPU use slows the writes.
Machine speed drifts, so a bare loop runs before and after each round, and the median round is reported.
"""

import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from statistics import median
from typing import Final

import uvloop

from benchmarks.measure import Figure
from berth_server.config.file import Config
from berth_server.config.kinds import PodsConfig
from testkit.cluster.api import Api, admin
from testkit.cluster.berth import serving
from testkit.cluster.binaries import find, missing
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.pod_rate import PODS, bare_rate, bound_rate, check_bound, create_nodes, create_pods
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.cluster.rate import placing_rate

ROUNDS: Final = 3
SLICE: Final = PODS // 4
BERTH: Final = "berth"
NOBODY: Final = "nobody"
"""The name of a scheduler that does not exist, so that all schedulers ignore these Pods."""
CONFIG: Final = Config(pods=PodsConfig("schedule", (BERTH,)))
Scheduler = Callable[[Api, str], Awaitable[float]]
"""Creates the Pods in a namespace, places them, and returns Pods per second."""
Round = tuple[float, float]
"""Pods per second of the bare loop (averaged over runs before and after) and of the scheduler."""


def pod_driving() -> Iterator[Figure]:
    """Yield all figures of this module; none without an API server and kube-scheduler."""
    binaries = find("1.37")  # the release that the recorded figures name
    if binaries is None or binaries.scheduler is None:
        print(missing("1.37"), file=sys.stderr)
        return
    scheduler = binaries.scheduler
    with tempfile.TemporaryDirectory() as name, running(binaries, Path(name), CRDS) as cluster:

        async def berth(api: Api, namespace: str) -> float:
            await create_pods(api, namespace, PODS, BERTH)
            async with serving(cluster.kubeconfig(), config=CONFIG, driven=False) as running_berth:
                return await placing_rate(running_berth)

        async def kube_scheduler(api: Api, namespace: str) -> float:
            await create_pods(api, namespace, PODS, "default-scheduler")
            with scheduling(scheduler, cluster, Path(name)):
                return await bound_rate(api, namespace)

        rounds = uvloop.run(_measure(cluster, berth, kube_scheduler))
    bare = median(before for each in rounds for before, _ in each)
    yield Figure("bindings alone, real API server", bare, f"{bare:,.0f}/s")
    for title, every in zip(("Berth", "kube-scheduler 1.37.2"), zip(*rounds, strict=True), strict=True):
        placed, share = median(rate for _, rate in every), median(rate / before for before, rate in every)
        yield Figure(f"{title}, 2,000 Pods on 1,000 Nodes", placed, f"{placed:,.0f}/s")
        yield Figure(f"{title}, share of the bindings alone", share, f"{share:.0%}")


async def _measure(cluster: Cluster, *schedulers: Scheduler) -> list[tuple[Round, ...]]:
    async with admin(cluster) as api:
        await create_nodes(api)
        return [tuple([await _round(cluster, api, each) for each in schedulers]) for _ in range(ROUNDS)]


async def _round(cluster: Cluster, api: Api, schedule: Scheduler) -> Round:
    async def bare() -> float:
        namespace = await api.new_namespace()
        rate = await bare_rate(cluster, await create_pods(api, namespace, SLICE, NOBODY))
        await _delete_pods(api, namespace)
        return rate

    before = await bare()
    namespace = await api.new_namespace()
    placed = await schedule(api, namespace)
    await check_bound(api, namespace)
    await _delete_pods(api, namespace)
    return 2 / (1 / before + 1 / await bare()), placed


async def _delete_pods(api: Api, namespace: str) -> None:
    await api.send("DELETE", f"/api/v1/namespaces/{namespace}/pods", {"gracePeriodSeconds": 0})
