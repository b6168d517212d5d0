"""A leaving Pod takes the steps of its jobs. For all else it is the same as a Pod without slots."""

from dataclasses import replace
from random import Random

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.paging import ListQuery
from berth_server.placement.cycle.caller_limits import _total_capacity
from berth_server.state.pauses import Pauses
from testkit import builders as b
from testkit.harness import Harness, new_metrics
from testkit.kruntimes import manifests
from testkit.kruntimes.virtual import start_berth, virtual_cluster
from testkit.kruntimes.virtual_guard import VirtualGuard, as_replica
from testkit.kruntimes.workflows import run_name

METRICS = new_metrics()
MARK = {"berth.dev/leaving": b.ago(-9999)}
NO_SLOTS = {"kruntimes.io/capacity.runs": "0"}
OLD, NEW = "runtime-old", "runtime-new"


async def close(berth, pod, annotations=MARK):
    await berth.change("Pod", pod, {"metadata": {"annotations": annotations}})


@pytest.mark.parametrize("workspace", ["", "mine"], ids=["a task", "a person's workspace"])
async def test_a_step_waits_for_a_slot_of_its_leaving_pod_and_other_runs_for_its_reopening(workspace):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        kruntimes = cluster.kruntimes
        await kruntimes.create(manifests.workspace("mine"))
        await kruntimes.create(manifests.workflow_run("ci", build=manifests.job(1, 1)))
        await cluster.settle()
        await kruntimes.create(manifests.task("between", "sleep 5"))
        await cluster.run_for(1)
        await close(cluster.berth, "p1")
        await kruntimes.create(manifests.task("other", "sleep 1", workspace=workspace))
        await cluster.run_for(2)
        assert "1 RuntimePodLeaving" in kruntimes.status("other")["message"]
        assert "1 InsufficientCapacity" in kruntimes.status(run_name("ci", "build", "s1"))["message"]
        await cluster.run_for(9)
        assert kruntimes.unfinished() == {"other"}
        await close(cluster.berth, "p1", dict.fromkeys(MARK))
        await cluster.run_for(3)
        assert not kruntimes.unfinished()


@pytest.mark.costly
async def test_a_job_finishes_on_its_released_pod_and_nothing_else_starts_there():
    async with virtual_cluster() as cluster:
        kruntimes = cluster.kruntimes
        guard = VirtualGuard(cluster)
        cluster.berth.put(as_replica(b.runtime_pod(OLD, capacity={"runs": 4})))
        jobs = {"build": manifests.job(5, 5, 5), "test": manifests.job(5, 5, needs=["build"])}
        await kruntimes.create(manifests.workflow_run("ci", **jobs))
        await cluster.run_for(2)
        await guard.release(OLD)
        await kruntimes.create(manifests.workspace("mine"))
        await cluster.run_for(1)
        await kruntimes.create(manifests.task("own", "sleep 1", workspace="mine"))
        await cluster.run_for(1)
        cluster.berth.put(as_replica(b.runtime_pod(NEW)))
        for _ in range(120):
            await cluster.run_for(1)
            await guard.step()

        assert kruntimes.phases("WorkflowRun") == {"ci": "Succeeded"}
        build = [run_name("ci", "build", f"s{number}") for number in range(3)]
        assert [start.pod for start in kruntimes.journal.starts if start.run in build] == [OLD] * 3
        assert [start.pod for start in kruntimes.journal.starts if start.run not in build] == [NEW] * 3
        assert (list(kruntimes.runtimeds), kruntimes.journal.interrupted) == ([NEW], [])


@pytest.mark.costly
async def test_a_first_step_does_not_keep_the_only_pod_from_being_replaced():
    """In a drain, and under a full quota, the replacement comes only when the leaving Pod has gone."""
    async with virtual_cluster() as cluster:
        kruntimes = cluster.kruntimes
        guard = VirtualGuard(cluster)
        cluster.berth.put(as_replica(b.runtime_pod(OLD, capacity={"runs": 4})))
        jobs = {"build": manifests.job(5, 5), "test": manifests.job(5, 5, needs=["build"])}
        await kruntimes.create(manifests.workflow_run("ci", **jobs))
        await cluster.run_for(2)
        await guard.release(OLD)
        for _ in range(100):
            await cluster.run_for(1)
            await guard.step()
            if not kruntimes.runtimeds:
                cluster.berth.put(as_replica(b.runtime_pod(NEW)))

        assert kruntimes.phases("WorkflowRun") == {"ci": "Succeeded"}
        assert [start.pod for start in kruntimes.journal.starts] == [OLD, OLD, NEW, NEW]


@pytest.mark.costly
@pytest.mark.parametrize("restarts_at", [None, 1, 20, 78], ids=["never", "at once", "while it waits", "late"])
@pytest.mark.parametrize("seconds_to_bind", [0, 3, 15])
async def test_a_first_step_survives_its_leaving_pod_and_a_restart_of_berth(seconds_to_bind, restarts_at):
    async with virtual_cluster() as cluster:
        kruntimes = cluster.kruntimes
        guard = VirtualGuard(cluster)
        jobs = {"build": manifests.job(5, 5), "test": manifests.job(5, 5, needs=["build"])}
        await kruntimes.create(manifests.workflow_run("ci", **jobs))
        await cluster.run_for(seconds_to_bind)
        cluster.berth.put(as_replica(b.runtime_pod(OLD, capacity={"runs": 4})))
        await cluster.run_for(2)
        await guard.release(OLD)

        for second in range(100):
            if second == 85:
                cluster.berth.put(as_replica(b.runtime_pod(NEW)))
            if second == restarts_at:
                cluster.berth.kill()
                cluster.berth = await start_berth(cluster.berth.clock, cluster.berth.store)
            await cluster.run_for(1)
            await guard.step()

        assert kruntimes.phases("WorkflowRun") == {"ci": "Succeeded"}
        assert not kruntimes.journal.missed_files
        assert [start.pod for start in kruntimes.journal.starts] == [OLD, OLD, NEW, NEW]


async def history(seed, annotations):
    """Return what the scheduler has decided, and what it shows, after each round of random events."""
    rng = Random(seed)
    sizes = [rng.choice([2, 4, 4, 6]) for _ in range(rng.choice([2, 4, 8]))]
    pods = [b.runtime_pod(f"p{number}", capacity={"runs": slots, "cpu": 8}) for number, slots in enumerate(sizes)]
    names = [pod["metadata"]["name"] for pod in pods]
    broken = {pod["metadata"]["uid"] for pod in rng.sample(pods, rng.randint(0, len(pods) // 2))}
    berth = await Harness(*pods, metrics=METRICS).start()
    seen = []
    for turn in range(12):
        if turn in (1, 3, 5):
            await close(berth, rng.choice(names), annotations)
        for number in range(rng.randrange(2 * len(pods))):
            mode = "session" if rng.random() < 0.1 else "task"
            requests = rng.choice([{"cpu": 1}, {"cpu": 1}, {"cpu": 1}, {"cpu": 3}, {"cpu": 8}, {"runs": 2}])
            berth.put(b.run(f"r{turn}-{number}", mode={mode: {}}, requests=requests))
        for name in names:
            await berth.set_ready(name, stamp=b.ago(-10 * turn))
        for seconds in (0, 10):
            await berth.advance(seconds)
            berth.pump()
            await berth.drive()
        seen.append(await observe(berth, explained_runs=1 if turn % 4 == 1 else 0))
        await end_some_runs(berth, rng, broken)
    berth.kill()
    return seen


async def end_some_runs(berth, rng, broken):
    for title, pod in sorted(berth.placements().items()):
        name = title.removeprefix("ns/")
        if berth.status(name)["phase"] == "Scheduled" and (pod in broken or rng.random() < 0.3):
            await berth.set_status("Run", name, phase="Running")
            berth.pump()
            await berth.set_status("Run", name, phase="Failed" if pod in broken else "Succeeded")


async def observe(berth, explained_runs):
    state = berth.service.state
    (pool,) = state.pools
    (summary,) = (await berth.inspector.list_runtimes(ListQuery(kind="Run"))).rows
    candidates = (await berth.inspector.list_candidates(ListQuery(kind="Run"))).rows
    seen = {
        "placements": berth.placements(),
        "the pool and its backlog": replace(summary, pod_states={}),
        "the Pods": [(each.candidate.name, each.resources) for each in candidates],
        "fair shares": state.capacities_of(pool),
        "pauses": sorted(state.indexes.get(Pauses).of(pool)),
        "standing reservations": {each.uid: each.kept for each in state.kept_places.standings_in(pool)},
    }
    for run in [item for item in state.items.values() if not item.assigned][:explained_runs]:
        explained = await berth.inspector.explain(ExplainRequest(berth.run(run.name)))
        seen[f"the remedies of {run.name}"] = [remedy.message for remedy in explained.remedies]
        seen["the limit of a caller"] = _total_capacity(state.view(run), "runs")
    return seen


@pytest.mark.costly
@pytest.mark.parametrize("number", [0, *(pytest.param(number, marks=pytest.mark.slow) for number in range(1, 12))])
async def test_for_runs_without_a_workspace_a_mark_equals_zero_slots(seed, number):
    marked = await history(f"{seed} {number}", MARK)
    drained = await history(f"{seed} {number}", NO_SLOTS)
    for with_mark, without_slots in zip(marked, drained, strict=True):
        assert with_mark == without_slots
