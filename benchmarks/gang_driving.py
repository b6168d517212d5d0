"""A gang of Runs on a real API server, relative to a bare loop of the same writes. `peers` has the gangs of Pods."""

from collections.abc import Iterator

from benchmarks.live import on_api_server
from benchmarks.measure import Figure
from testkit.cluster import rate
from testkit.cluster.api import admin
from testkit.cluster.berth import serving
from testkit.cluster.gangs import GROUPS, RACKS, SIZE, create_gang, create_rack
from testkit.cluster.gates import workload_flags
from testkit.cluster.kruntimes import beating, in_parallel
from testkit.cluster.processes import Cluster


def gang_driving() -> Iterator[Figure]:
    """Yield all figures of this module; none without an API server."""
    yield from on_api_server(_measure, *workload_flags())


async def _measure(cluster: Cluster) -> list[Figure]:
    async with admin(cluster) as api:
        other, namespace = await api.new_namespace(), await api.new_namespace()
        racks = await in_parallel(create_rack(api, namespace, number, SIZE) for number in range(RACKS))
        async with beating(api, [pod for rack in racks for pod in rack]):
            before = await rate.bare_rate(cluster, await rate.create_runs(api, [other], SIZE // 2))
            await create_gang(api, namespace, "g", SIZE)
            async with serving(cluster.kubeconfig(), config=GROUPS, driven=False) as berth:
                placed = await rate.placing_rate(berth, SIZE)
                assert berth.scheduled == SIZE
            after = await rate.bare_rate(cluster, await rate.create_runs(api, [other], SIZE // 2))
    name, share = "rack gang of 1,000 Runs", placed * (1 / before + 1 / after) / 2
    return [Figure(name, placed, f"{placed:,.0f}/s"), Figure(f"{name}, of a bare loop", share, f"{share:.0%}")]
