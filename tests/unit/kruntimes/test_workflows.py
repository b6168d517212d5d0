"""Berth places the jobs of the played kruntimes' Workflows."""

import pytest

from testkit.kruntimes.manifests import job, workflow_run
from testkit.kruntimes.virtual import virtual_cluster


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="each job is pinned to the Pod that the hash has picked")
async def test_no_job_waits_for_a_busy_pod_beside_an_idle_one():
    async with virtual_cluster(pods=8, slots=1) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", **{f"j{number}": job(10, 10) for number in range(8)}))
        await cluster.run_for(1)
        assert len(cluster.kruntimes.executing()) == 8
