"""A standby learns of failing Pods and of sessions from its own watches, so it goes on where the leader has stopped."""

from contextlib import asynccontextmanager

import pytest

from testkit.kruntimes.manifests import session, task
from testkit.kruntimes.virtual import VirtualCluster, start_berth, virtual_cluster


class TwoReplicas(VirtualCluster):
    standby = None

    async def settle(self):
        await super().settle()
        self.standby.pump()

    async def fail_over(self, seconds_without_leader):
        await self.stop_berth()
        await self.run_for(seconds_without_leader)
        self.berth = self.standby
        service = self.berth.service
        service.reader.replica.leader = True
        service.scheduler.binding.pre_binder.take_over()
        service.scheduler.callers.take_over()
        await service.derive_standing_reservations()
        self.is_berth_down = False


@asynccontextmanager
async def two_replicas(pods, slots):
    async with virtual_cluster(pods, slots) as single:
        cluster = TwoReplicas(single.berth)
        cluster.api, cluster.kruntimes = single.api, single.kruntimes
        cluster.standby = await start_berth(single.berth.clock, single.berth.store, leader=False)
        try:
            yield cluster
        finally:
            cluster.standby.kill()


async def backlog_for_p2(cluster, script="sleep 1"):
    """Fill p1, and return the runtimed of p2."""
    await cluster.kruntimes.create(task("long", "sleep 999"))
    await cluster.settle()
    for number in range(16):
        await cluster.kruntimes.create(task(f"t{number}", script))
    return cluster.kruntimes.runtimeds["p2"]


@pytest.mark.parametrize(
    ("at", "seconds_without_leader", "want_probes"),
    [
        pytest.param(5, 0, [11, 13, 17, 25], id="before the tenth failure"),
        pytest.param(13, 0, [11, 13, 17, 25], id="while a probe runs"),
        pytest.param(15, 0, [11, 13, 17, 25], id="between two probes"),
        pytest.param(15, 5, [11, 13, 20, 25], id="a probe is due without a leader"),
        pytest.param(12, 8, [11, 20, 25], id="two are due, and one is sent"),
    ],
)
async def test_a_pause_and_its_probes_go_on(at, seconds_without_leader, want_probes):
    async with two_replicas(pods=2, slots=1) as cluster:
        broken = await backlog_for_p2(cluster)
        broken.fails_runs = True
        began = cluster.api.now()
        await cluster.run_for(at)
        await cluster.fail_over(seconds_without_leader)
        await cluster.run_for(30 - at - seconds_without_leader)
        starts = [start.at - began for start in cluster.kruntimes.journal.starts if start.pod == "p2"]
        assert starts == [*range(10), *want_probes]

        broken.fails_runs = False
        await cluster.run_for(15)
        assert cluster.kruntimes.unfinished() == {"long"}


async def test_the_new_leader_knows_which_runs_have_failed():
    async with two_replicas(pods=2, slots=1) as cluster:
        await backlog_for_p2(cluster, "sleep 1\nexit 1")
        await cluster.run_for(14)
        await cluster.kruntimes.create(task("good", "sleep 1"))
        await cluster.kruntimes.create(task("youngest", "sleep 1\nexit 1"))
        await cluster.fail_over(0)
        await cluster.run_for(4)
        assert cluster.kruntimes.phases()["good"] == "Succeeded"


@pytest.mark.costly
async def test_a_pod_that_claims_nothing_is_paused_anew_and_strands_no_run():
    async with two_replicas(pods=2, slots=1) as cluster:
        broken = await backlog_for_p2(cluster)
        broken.is_healthy = False
        await cluster.run_for(70)
        await cluster.fail_over(5)
        await cluster.run_for(65)
        assert cluster.berth.metric("berth_paused_runtime_pods") == 1
        broken.is_healthy = True
        await cluster.run_for(30)
        assert cluster.kruntimes.unfinished() == {"long"}


@pytest.mark.parametrize(("had_session", "want"), [(True, "Ready"), (False, "Pending")], ids=["deleted", "none"])
async def test_the_new_leader_remembers_a_session(had_session, want):
    async with two_replicas(pods=4, slots=2) as cluster:
        kruntimes = cluster.kruntimes
        if had_session:
            await kruntimes.create(session("first"))
            await cluster.run_for(1)
            await kruntimes.delete("Run", "first")
        await cluster.fail_over(5)
        for number in range(5):
            await kruntimes.create(task(f"t{number}", "sleep 99"))
        await cluster.run_for(1)
        await kruntimes.create(session("next"))
        await cluster.run_for(1)
        assert kruntimes.phases()["next"] == want
