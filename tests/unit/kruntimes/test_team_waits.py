"""`berth_pool_wait_seconds` has the wait of each piece of work for its first slot, in a bounded number of series."""

import pytest
from prometheus_client import CollectorRegistry

from berth_server.config.file import TEAM_LABEL, Config
from berth_server.framework.kinds import Kinds
from berth_server.inspection.pools import gauges
from berth_server.kinds.run.kind import run_kind
from berth_server.observability.metrics import IDLE_TEAM_SECONDS, MAX_TEAMS, OTHER_TEAMS, Metrics
from testkit.kruntimes.manifests import function, job, labelled, session, task, workflow_run
from testkit.kruntimes.virtual import virtual_cluster

WITH_TEAMS = {"config": Config(share_by=TEAM_LABEL), "kinds": Kinds([run_kind(share_by=TEAM_LABEL)])}
PAY = {"runtime_namespace": "ns", "runtime": "py", "team": "pay"}
RETRIES = {"maxAttempts": 3, "backoff": "1s"}


@pytest.mark.parametrize(
    ("work", "pool_metrics", "want_count"),
    [
        pytest.param(task("w", "sleep 1"), 1, 1, id="a task"),
        pytest.param(task("w", "exit 1", retryPolicy=RETRIES), 1, 1, id="not its retries"),
        pytest.param(session("w"), 1, 1, id="a session"),
        pytest.param(workflow_run("w", a=job(1, 1, 1)), 1, 1, id="only the first step"),
        pytest.param(function("w"), 1, 0, id="no function"),
        pytest.param(task("w", "sleep 1"), 0, 0, id="nothing without poolMetrics"),
    ],
)
async def test_what_is_measured(work, pool_metrics, want_count):
    async with virtual_cluster(pods=1, slots=1, **WITH_TEAMS) as cluster:
        await gauges.refresh(cluster.berth.service, pool_metrics)
        await cluster.kruntimes.create(task("busy", "sleep 10"))
        await cluster.settle()
        await cluster.kruntimes.create(labelled(work, {TEAM_LABEL: "pay"}))
        await cluster.run_for(25)
        assert cluster.berth.metric("berth_pool_wait_seconds_count", **PAY) == want_count
        assert cluster.berth.metric("berth_pool_wait_seconds_sum", **PAY) == pytest.approx(10 * want_count, abs=1)


def counts(registry):
    samples = (sample for family in registry.collect() for sample in family.samples)
    waits = (sample for sample in samples if sample.name == "berth_pool_wait_seconds_count")
    return {(sample.labels["runtime"], sample.labels["team"]): sample.value for sample in waits}


def test_a_flood_of_names_displaces_nobody_and_is_forgotten():
    registry = CollectorRegistry()
    waits = Metrics(registry).pool_waits
    waits.max_pools = 2
    waits.observe(("ns", "py"), "pay", 1, now=0)
    for number in range(100):
        waits.observe(("ns", "py"), f"t{number}", 1, now=0)
        waits.observe(("ns", f"r{number}"), "", 1, now=0)
    assert len(counts(registry)) == MAX_TEAMS + 2
    assert counts(registry)["py", OTHER_TEAMS] == 101 - MAX_TEAMS

    waits.observe(("ns", "py"), "pay", 1, now=2)
    waits.remove_idle(now=IDLE_TEAM_SECONDS + 1)
    waits.observe(("ns", "py"), "new", 1, now=IDLE_TEAM_SECONDS + 1)
    waits.observe(("ns", "go"), "new", 1, now=IDLE_TEAM_SECONDS + 1)
    assert counts(registry) == {("py", "pay"): 2, ("py", "new"): 1, ("go", "new"): 1}
