"""The cost of a WorkflowRun grows only with its size, however often it changes and whatever its jobs call."""

import json
from collections import Counter

import pytest

from berth_server.api.explanation import ExplainPendingRequest
from berth_server.placement.context.job_steps import JobSteps
from berth_server.state import journal
from testkit.builders import metadata, run, runtime_pod
from testkit.calls.replays import check_replay, dump_of
from testkit.harness import Harness
from testkit.kruntimes.manifests import job, workflow_run
from testkit.kruntimes.virtual import virtual_cluster
from testkit.kruntimes.workflows import UID_LABEL

pytestmark = pytest.mark.costly


def calling(name, *called, owner=""):
    jobs = {f"j{number}": {"phase": "Running", "workflowRunName": each} for number, each in enumerate(called)}
    owners = {"ownerReferences": [{"kind": "WorkflowRun", "name": owner, "uid": owner}]} if owner else {}
    status = {"phase": "Running", "jobs": jobs | {"own": {"phase": "Pending"}}}
    return {"kind": "WorkflowRun", "metadata": metadata(name, "ns", name, 1) | owners, "status": status}


def chain(length, width):
    """Each WorkflowRun comes after the one that it calls, which is the costly order."""
    return [calling(f"f{n:04}", *[f"f{n - 1:04}"] * width, owner=f"f{n + 1:04}") for n in range(length)]


SHAPES = {
    "it calls itself": [calling("a", "a", "a", "a")],
    "it also owns itself": [calling("a", "a", "a", "a", owner="a")],
    "a cycle": [calling("a", "b", "b", owner="b"), calling("b", "a", "a", owner="a")],
    "a long chain": chain(1200, 1),
    "several jobs make each call": chain(40, 4),
    "many call the same tree": [
        *(calling(f"a{number}", owner="b") for number in range(64)),
        calling("b", *(f"a{number}" for number in range(64))),
        *(calling(f"c{number}", "b") for number in range(200)),
    ],
}


@pytest.mark.parametrize("flows", SHAPES.values(), ids=SHAPES)
async def test_a_start_visits_each_job_a_bounded_number_of_times(monkeypatch, flows):
    visits = iter(range(17 * sum(len(flow["status"]["jobs"]) for flow in flows)))
    monkeypatch.setattr(JobSteps, "_catch_up", lambda *_: next(visits))
    berth = await Harness(*flows, runtime_pod(), run("task")).start()
    await berth.drive()
    assert berth.status("task")["phase"] == "Scheduled"


@pytest.mark.parametrize(
    ("flows", "want_jobs"), [*zip(SHAPES.values(), [1, 1, 2, 1200, 40, 66], strict=True)], ids=SHAPES
)
async def test_why_counts_each_called_job_once(flows, want_jobs):
    berth = await Harness(*flows).start()
    request = ExplainPendingRequest("ns", workload=f"workflowrun/{flows[-1]['metadata']['name']}")
    answer = (await berth.inspector.explain_pending(request)).workflow
    assert answer.summary.startswith(f"{want_jobs} job")
    assert len(*answer.facts) < 6000


@pytest.mark.parametrize("steps", [4, 40])
async def test_a_step_is_followed_as_often_in_a_long_job_as_in_a_short_one(monkeypatch, steps):
    followed = Counter()
    follow = JobSteps._follow
    monkeypatch.setattr(JobSteps, "_follow", lambda self, uid: (followed.update([uid]), follow(self, uid)))
    async with virtual_cluster(pods=1) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", a=job(*[1] * steps)))
        await cluster.run_for(2 * steps)
    assert len(followed) == steps
    assert max(followed.values()) <= 5


async def test_finished_steps_share_their_texts():
    async with virtual_cluster(pods=1) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", build=job(1, 1)))
        await cluster.run_for(5)
        steps = cluster.berth.service.state.items.values()
    texts = [(run.job, run.workflow, run.phase, run.assigned_uid, run.labels[UID_LABEL]) for run in steps]
    assert [first is second for first, second in zip(*texts, strict=True)] == [True] * 5


async def test_the_journal_and_a_dump_have_each_version_of_a_job_once(tmp_path):
    steps = [{"name": f"s{number}", "phase": "Pending"} for number in range(20)]
    jobs = {f"j{number}": {"phase": "Running", "steps": steps} for number in range(30)}
    berth = await Harness(calling("ci") | {"status": {"jobs": jobs}}).start()
    for name in list(jobs):
        jobs[name] = {"phase": "Running", "steps": [steps[0] | {"runName": name}, *steps[1:]]}
        await berth.set_status("WorkflowRun", "ci", jobs=jobs)
        berth.pump()

    versions = [entry[-1].value for entry in berth.service.state.journal if entry[-1]]
    assert (len(versions), len({id(each) for version in versions for each in version.jobs.values()})) == (30, 59)
    assert len({id(name) for version in versions for each in version.jobs.values() for name in each.steps}) <= 30 * 20
    dump = (await dump_of(berth, tmp_path)).read_text()
    assert dump.count('"WorkflowJob"') == len(json.loads(dump)["shared"]) == 60


@pytest.mark.parametrize("redact", [True, False])
@pytest.mark.parametrize(("max_bytes", "want_skipped"), [(2**20, False), (30_000, True)], ids=["whole", "cut short"])
async def test_the_decisions_on_steps_replay(monkeypatch, tmp_path, redact, max_bytes, want_skipped):
    monkeypatch.setattr(journal, "MAX_LARGE_BYTES", max_bytes)
    async with virtual_cluster(pods=2, slots=2) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", **{f"j{n}": job(2, 3 + n, 2) for n in range(24)}))
        await cluster.run_for(20)
        results = await check_replay(cluster.berth, tmp_path, redact=redact)
    assert (bool(results["identical"]), bool(results["skipped"])) == (True, want_skipped)
