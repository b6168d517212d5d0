"""Binds 2,000 Pods to 1,000 Nodes on a real API server. `make bench NAME=peers` measures the speed."""

import pytest

from testkit.cluster.api import admin
from testkit.cluster.berth import serving
from testkit.cluster.configs import SCHEDULER, SCHEDULING
from testkit.cluster.many_pods import PODS, check_bound, create_nodes, create_pods
from testkit.cluster.rate import placing_rate

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(600)]


async def test_two_thousand_pods(new_cluster) -> None:
    """All Pods are bound, no Node is overcommitted, and no reservation remains."""
    # On a shared cluster, deleting all of this could take longer than the API server allows for one request.
    cluster = new_cluster()
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        await create_nodes(api)
        await create_pods(api, namespace, PODS, SCHEDULER)
        async with serving(cluster.kubeconfig(), config=SCHEDULING, driven=False) as berth:
            await placing_rate(berth)
            await berth.quiet()
            assert berth.metric("berth_assumed") == 0
            assert berth.metric("berth_overcommitted_candidates") == 0
            assert berth.scheduled == PODS
        await check_bound(api, namespace)
