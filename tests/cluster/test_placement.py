"""Places 2,000 Runs on a real API server, each once and with no overcommit."""

import pytest

from testkit.cluster.api import admin
from testkit.cluster.berth import serving
from testkit.cluster.kruntimes import beating
from testkit.cluster.observer import observing, until_phase
from testkit.cluster.processes import Cluster
from testkit.cluster.rate import RUNS, TENANTS, create_pods, create_runs, placing_rate

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(600)]


async def test_two_thousand_runs(shared_cluster: Cluster) -> None:
    """An observer checks CAP and ONE at every resource version. The metrics agree, and no reservation remains."""
    async with admin(shared_cluster) as api, observing(shared_cluster) as observer:
        namespaces = [await api.new_namespace() for _ in range(TENANTS)]
        pods = await create_pods(api, namespaces)
        observer.knows(*pods)
        async with beating(api, pods):
            await create_runs(api, namespaces, RUNS)
            async with serving(shared_cluster.kubeconfig(), driven=False) as berth:
                await placing_rate(berth)
                await until_phase(observer, "Scheduled", RUNS)
                await berth.quiet()
                assigned = observer.judge()
                assert len(assigned) == RUNS
                assert max(assigned.values()) == 1
                assert berth.scheduled == len(assigned)
                assert berth.metric("berth_assumed") == 0
                assert berth.metric("berth_inflight_events") == 0
                assert berth.metric("berth_overcommitted_candidates") == 0
        for namespace in namespaces:
            await api.clear(namespace)
