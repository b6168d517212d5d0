"""End-to-end driver throughput on a real API server, compared with a bare loop of the same status writes.

As in the tests, 2,000 Runs are placed while heartbeats are sent and an observer watches. The API server, etcd and Berth
share the cores, so Berth's CPU use slows the writes. Machine speed drifts, so the median round is reported.
"""

from collections.abc import Iterator
from statistics import median
from typing import Final

from benchmarks.real_cluster.live import on_api_server
from benchmarks.support.measure import Figure
from testkit.cluster.api import admin
from testkit.cluster.berth import serving
from testkit.cluster.kruntimes import beating
from testkit.cluster.observer import observing
from testkit.cluster.processes import Cluster
from testkit.cluster.rate import RUNS, TENANTS, bare_rate, create_pods, create_runs, placing_rate

ROUNDS: Final = 5
SLICE: Final = RUNS // 2


def cluster() -> Iterator[Figure]:
    """Yield all figures of this module; none without an API server."""
    yield from on_api_server(_figures)


async def _figures(apiserver: Cluster) -> list[Figure]:
    rounds = await _measure(apiserver)
    bare, placed = median(bare for bare, _ in rounds), median(placed for _, placed in rounds)
    return [
        Figure("status writes alone, real API server", bare, f"{bare:,.0f}/s"),
        Figure("driver on a real API server, placements", placed, f"{placed:,.0f}/s"),
    ]


async def _measure(apiserver: Cluster) -> list[tuple[float, float]]:
    """Return two rates for each round: the bare loop's (averaged over runs before and after) and Berth's."""
    rounds = []
    async with admin(apiserver) as api, observing(apiserver):
        for _ in range(ROUNDS):
            bare, *namespaces = [await api.new_namespace() for _ in range(1 + TENANTS)]
            async with beating(api, await create_pods(api, namespaces)):
                before = await bare_rate(apiserver, await create_runs(api, [bare], SLICE))
                await create_runs(api, namespaces, RUNS)
                async with serving(apiserver.kubeconfig(), driven=False) as berth:
                    placed = await placing_rate(berth)
                after = await bare_rate(apiserver, await create_runs(api, [bare], SLICE))
            rounds.append((2 / (1 / before + 1 / after), placed))
            for namespace in (bare, *namespaces):
                await api.clear(namespace)
    return rounds
