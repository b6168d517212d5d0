"""The examples of the manual's main pages, played with the real scheduler and guard. Each reads its page's table."""

import asyncio

import pytest

from berth_server.config.file import TEAM_LABEL, Config
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from berth_server.objects.priority_classes import PRIORITY_LABEL
from berth_server.objects.virtual_time import VirtualLoop
from berth_server.state.pauses import Pauses, Streaks
from testkit.builders import node_for_runs, runtime_pod
from testkit.files import markdown
from testkit.kruntimes.manifests import job, labelled, task, workflow_run
from testkit.kruntimes.virtual import virtual_cluster
from testkit.kruntimes.virtual_guard import VirtualGuard, as_replica
from testkit.kruntimes.workflows import run_name
from testkit.paths import ROOT
from testkit.queueing.shares import priority_class


def rows_of(page, *head):
    return markdown.table((ROOT / "docs" / f"{page}.md").read_text(encoding="utf-8"), *head)


def seconds_of(time):
    minutes, seconds = time.split(":")
    return 60 * int(minutes) + int(seconds)


async def test_how_a_run_gets_its_pod():
    rows = rows_of("concepts/runs", "Pod", "slots in use", "its Node", "gets the tasks")
    async with virtual_cluster() as cluster:
        for pod, used, state, _ in rows:
            cluster.berth.put(node_for_runs(pod) | {"spec": {"unschedulable": state == "cordoned"}})
            cluster.berth.put(runtime_pod(pod, capacity={"runs": int(used)}, node=pod))
            for number in range(int(used)):
                await cluster.kruntimes.create(task(f"{pod}-{number}", "sleep 600"))
            await cluster.run_for(1)
        for pod, _, _, _ in rows:
            await cluster.berth.change("Pod", pod, {"metadata": {"annotations": {"kruntimes.io/capacity.runs": "4"}}})

        got = {row[0]: [] for row in rows}
        for number in "123456":
            await cluster.kruntimes.create(task(f"task-{number}", "sleep 600"))
            await cluster.run_for(1)
            got[cluster.berth.item(f"task-{number}").assigned_name].append(number)
        assert [", ".join(numbers) or "none" for numbers in got.values()] == [row[3] for row in rows]


async def test_the_life_of_a_job():
    names = {run_name(name, name, f"s{n}"): f"{name}, step {n + 1}" for name in ("build", "docs") for n in range(3)}
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await cluster.kruntimes.create(workflow_run("build", build=job(4, 4, 4)))
        await cluster.run_for(2)
        await cluster.kruntimes.create(workflow_run("docs", docs=job(4)))
        await cluster.run_for(5)
        await cluster.kruntimes.create(task("report", "sleep 4"))
        await cluster.run_for(20)
        started = [names.get(start.run, start.run) for start in cluster.kruntimes.journal.starts]
        assert started == [row[0] for row in rows_of("concepts/jobs", "starts", "because")]


async def test_jobs_beside_many_tasks():
    names = {run_name("ci", name, "s1"): f"{name}, step 2" for name in "ab"}
    async with virtual_cluster(pods=2, slots=1) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", a=job(10, 60), b=job(20, 60)))
        await cluster.run_for(1)
        await cluster.kruntimes.create(workflow_run("c", c=job(4)))
        await cluster.run_for(1)
        for number, seconds in enumerate((20, 4, 4), 1):
            await cluster.kruntimes.create(task(f"task-{number}", f"sleep {seconds}"))
        await cluster.run_for(40)
        started = [names.get(start.run, start.run.replace("-", " ")) for start in cluster.kruntimes.journal.starts[2:]]
        assert started == [row[0] for row in rows_of("concepts/jobs", "next to start", "because")]


async def test_the_order_of_the_queue():
    rows = rows_of("concepts/queue", "task", "team", "priority", "starts as", "because")
    options = {"config": Config(share_by=TEAM_LABEL), "kinds": Kinds([run_kind(share_by=TEAM_LABEL)])}
    async with virtual_cluster(pods=1, slots=4, **options) as cluster:
        for value in (0, 1000):
            cluster.berth.put(priority_class(f"p{value}", value))
        for number, seconds in enumerate((600, 600, 600, 8)):
            await cluster.kruntimes.create(labelled(task(f"old-{number}", f"sleep {seconds}"), {TEAM_LABEL: "red"}))
        for name, team, priority, _, _ in rows:
            await cluster.run_for(1)
            labels = {TEAM_LABEL: team, PRIORITY_LABEL: f"p{priority}"}
            await cluster.kruntimes.create(labelled(task(name, "sleep 2"), labels))
        await cluster.run_for(20)
        started = [start.run for start in cluster.kruntimes.journal.starts[4:]]
        assert started == [row[0] for row in sorted(rows, key=lambda row: row[3])]


@pytest.mark.costly
async def test_a_pod_that_fails_its_runs():
    rows = rows_of("concepts/failing-pods", "time", "tasks that have failed", "python-2 is", "what happens")
    async with virtual_cluster(pods=2, slots=1) as cluster:
        kruntimes = cluster.kruntimes
        indexes = cluster.berth.service.state.indexes
        await kruntimes.create(task("long", "sleep 600"))
        await cluster.run_for(1)
        kruntimes.runtimeds["p2"].fails_runs = True
        for number in range(30):
            await kruntimes.create(task(f"task-{number}", "sleep 1"))

        now = 0
        for time, want_failed, want_state, happens in rows:
            await cluster.run_for(seconds_of(time) - now)
            now = seconds_of(time)
            state = "paused" if indexes.get(Pauses) else "used last" if indexes.get(Streaks) else "healthy"
            assert (list(kruntimes.phases().values()).count("Failed"), state) == (int(want_failed), want_state), time
            if "you repair" in happens:
                kruntimes.runtimeds["p2"].fails_runs = False


@pytest.mark.costly
def test_a_drain_during_a_job():
    want = {seconds_of(row[0]): row[1] for row in rows_of("reference/guard", "time", "the Pod is", "what happens")}

    async def drain():
        async with virtual_cluster() as cluster:
            guard = VirtualGuard(cluster)
            cluster.berth.put(as_replica(runtime_pod("runtime-1")))
            await cluster.kruntimes.create(workflow_run("ci", build=job(40, 40, 40)))
            await cluster.run_for(50)
            states = {}
            has_gone = False
            for now in range(0, max(want) + 1, 5):
                has_gone = has_gone or await guard.evict("runtime-1")
                await cluster.run_for(5)
                await guard.step()
                states[now] = "gone" if has_gone else "closed"
            assert {now: states[now] for now in want} == want
            assert cluster.kruntimes.phases("WorkflowRun") == {"ci": "Succeeded"}

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(drain())
