"""`berth_pool_wait_seconds` has the wait of each piece of work for its first slot, in a bounded number of series."""

import pytest
from prometheus_client import CollectorRegistry

from berth_server.config.file import TEAM_LABEL, Config
from berth_server.framework.kinds import Kinds
from berth_server.inspection.pools import gauges
from berth_server.kinds.run.kind import run_kind
from berth_server.observability.metrics import EMPTY_SERIES_SECONDS, IDLE_TEAM_SECONDS, MAX_TEAMS, OTHER_TEAMS, Metrics
from testkit.builders import run, runtime_pod
from testkit.harness import Harness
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
        await cluster.run_for(10 + 5 + int(EMPTY_SERIES_SECONDS))
        await gauges.refresh(cluster.berth.service, pool_metrics)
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
    waits.catch_up(now=EMPTY_SERIES_SECONDS)
    assert len(counts(registry)) == MAX_TEAMS + 2
    assert counts(registry)["py", OTHER_TEAMS] == 101 - MAX_TEAMS

    waits.observe(("ns", "py"), "pay", 1, now=EMPTY_SERIES_SECONDS)
    waits.catch_up(now=IDLE_TEAM_SECONDS + 1)
    waits.observe(("ns", "py"), "new", 1, now=IDLE_TEAM_SECONDS + 1)
    waits.observe(("ns", "go"), "new", 1, now=IDLE_TEAM_SECONDS + 1)
    assert counts(registry) == {("py", "pay"): 2, ("py", "new"): 0, ("go", "new"): 0}


@pytest.mark.parametrize("began", [0, IDLE_TEAM_SECONDS + 100], ids=["after a start", "the next morning"])
def test_a_scraper_sees_a_new_series_empty_and_then_every_value(began):
    registry = CollectorRegistry()
    waits = Metrics(registry).pool_waits
    waits.max_pools = 1
    if began:
        waits.observe(("ns", "py"), "pay", 1, now=0)
    scraped = []
    for now in (began, began + EMPTY_SERIES_SECONDS - 1, began + EMPTY_SERIES_SECONDS):
        waits.catch_up(now)
        waits.observe(("ns", "py"), "pay", 0.01, now)
        scraped.append(counts(registry)["py", "pay"])
    assert scraped == [0, 0, 3]


async def pool_of(capacity, held, waiting, gpus_of=""):
    """`held` has the number of placed Runs of each team. Each team in `waiting` has one Run that is 60 s old."""
    pod = runtime_pod(capacity=capacity)

    def run_of(team, name, **more):
        gpu = {"resources": {"requests": {"gpu": "1"}}} if team == gpus_of else {}
        return run(f"{team}-{name}", labels={TEAM_LABEL: team}, **gpu, **more)

    placed = [run_of(team, number, on=pod) for team, count in held.items() for number in range(count)]
    harness = await Harness(pod, *placed, *(run_of(team, "waits") for team in waiting), **WITH_TEAMS).start()
    await gauges.refresh(harness.service, 1)
    return harness


@pytest.mark.parametrize(
    ("capacity", "held", "waiting", "want_below"),
    [
        pytest.param({"runs": 4}, {"ml": 4}, ["ml"], [], id="a matrix behind itself"),
        pytest.param({"runs": 4}, {"ml": 4}, ["ml", "pay"], ["pay"], id="a build behind the matrix"),
        pytest.param({"runs": 4}, {"ml": 3, "pay": 1}, ["ml", "pay"], ["pay"], id="half a share"),
        pytest.param({"runs": 4}, {"ml": 2, "pay": 2}, ["ml", "pay"], [], id="equal shares"),
        pytest.param({"runs": 7}, {"ml": 3, "pay": 2, "web": 2}, ["ml", "pay"], [], id="an indivisible rest"),
        pytest.param({"runs": 1}, {"ml": 1}, ["pay", "web"], ["pay", "web"], id="more teams than slots"),
        pytest.param({"runs": 8, "gpu": 1}, {"ml": 1, "web": 5}, ["ml"], [], id="a matrix with all GPUs"),
        pytest.param({"runs": 4}, {}, ["ml", "pay"], [], id="nobody holds anything"),
    ],
)
async def test_the_gauges_of_each_team(capacity, held, waiting, want_below):
    harness = await pool_of(capacity, held, waiting, gpus_of="ml" if "gpu" in capacity else "")
    for team in {*held, *waiting}:
        names = ("used_slots", "oldest_wait_seconds", "wait_below_share_seconds")
        got = [harness.metric(f"berth_pool_team_{name}", **PAY | {"team": team}) for name in names]
        assert got == [held.get(team, 0), 60 * (team in waiting), 60 * (team in want_below)], team


async def test_the_gauges_count_further_teams_together():
    held = {f"t{number}": 1 for number in range(120)}
    harness = await pool_of({"runs": 120}, held, ["late"])
    others = PAY | {"team": OTHER_TEAMS}
    assert harness.metric("berth_pool_team_used_slots", **others) == 120 - MAX_TEAMS
    assert harness.metric("berth_pool_team_wait_below_share_seconds", **others) == 60
