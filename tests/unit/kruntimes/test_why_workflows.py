"""The questions about a Workflow of the played kruntimes are answered in its own words: jobs and steps."""

import json

import pytest

from berth_server.api.explanation import ExplainPendingRequest
from berth_server.api.paging import ListQuery
from berth_server.auth import rights
from berth_server.auth.authorizing_inspection import AuthorizingInspection
from berth_server.inspection.explain import causes
from berth_server.inspection.remedies import backlog, runs
from testkit.builders import runtime_pod, step_of_job, workflow_awaiting
from testkit.cli import Terminal
from testkit.explaining.asking import explain
from testkit.fakes.rights import Granting
from testkit.harness import Harness
from testkit.kruntimes.manifests import call, function, job, session, task, workflow, workflow_run
from testkit.kruntimes.virtual import virtual_cluster
from testkit.kruntimes.workflows import run_name
from testkit.rpc.served_harness import connected

pytestmark = pytest.mark.costly
BUSY = task("busy", "sleep 99")


async def berth(cluster, command):
    async with connected(cluster.berth) as client:
        return (await Terminal(client.target)(*command.split())).output


async def why(cluster):
    return await cluster.berth.inspector.explain_pending(ExplainPendingRequest("ns", workload="workflowrun/ci"))


async def create(cluster, *manifests):
    for manifest in manifests:
        await cluster.kruntimes.create(manifest)
        await cluster.run_for(1)


@pytest.mark.parametrize(
    ("manifests", "want_summary", "want_facts"),
    [
        pytest.param(
            [workflow_run("ci", a=job(99), b=job(99), c=job(9, needs=["a", "b"]))],
            "1 job in progress, 1 job waiting for a slot, 1 job waiting for other jobs",
            ["Waiting for other jobs: c (needs a, b)."],
            id="each state",
        ),
        pytest.param(
            [workflow_run("ci", a=job(1), b=job(99, needs=["a"]), c=job(9, needs=["a", "b"]))],
            "1 job in progress, 1 job waiting for other jobs",
            ["In progress: b.", "Waiting for other jobs: c (needs b)."],
            id="a finished job is not awaited",
        ),
        pytest.param(
            [
                BUSY,
                workflow("inner", apply=job(9), check=job(9, needs=["apply"])),
                workflow("outer", eu=call("inner")),
                workflow_run("ci", deploy=call("outer"), tell=job(9, needs=["deploy"])),
            ],
            "1 job waiting for a slot, 2 jobs waiting for other jobs",
            [
                "Waiting for a slot: deploy/eu/apply.",
                "Waiting for other jobs: deploy/eu/check (needs deploy/eu/apply), tell (needs deploy).",
            ],
            id="called Workflows",
        ),
        pytest.param(
            [workflow_run("ci", a=job(99)), workflow_run("ci-other", b=job(9))],
            "1 job in progress",
            ["In progress: a."],
            id="a similar name is no call",
        ),
        pytest.param([workflow_run("ci", a=job(1))], "Succeeded", [], id="finished"),
    ],
)
async def test_why_says_what_each_job_does(manifests, want_summary, want_facts):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await create(cluster, *manifests)
        await cluster.run_for(5)
        answer = await why(cluster)
        assert (answer.workflow.summary, answer.notes) == (want_summary, [])
        assert set(want_facts) <= set(answer.workflow.facts)
        assert answer.pending == want_summary.count("a slot")


async def test_a_run_shows_the_end_of_its_job_before_the_workflow_does():
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await create(cluster, workflow_run("ci", a=job(99), b=job(9, needs=["a"])))
        await cluster.berth.set_status("Run", run_name("ci", "a", "s0"), phase="Succeeded")
        cluster.berth.pump()
        assert (await why(cluster)).workflow.facts == ["Waiting for kruntimes to create a Run: b."]


@pytest.mark.parametrize(
    ("seconds", "step", "is_stuck"),
    [
        pytest.param((99, 2), "s0", True, id="the first step"),
        pytest.param((2, 99, 2), "s1", True, id="a later step"),
        pytest.param((2, 99, 2), "s0", False, id="a finished step"),
    ],
)
async def test_a_job_whose_unfinished_step_was_deleted_is_stuck(seconds, step, is_stuck):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await create(cluster, workflow_run("ci", a=job(*seconds), b=job(9, needs=["a"])))
        await cluster.run_for(5)
        name = run_name("ci", "a", step)
        await cluster.kruntimes.delete("Run", name)
        await cluster.run_for(5)
        facts = (await why(cluster)).workflow.facts
    want = f"Stuck: a (Run {name} is gone, and kruntimes does not replace it)." if is_stuck else "In progress: a."
    assert set(facts) == {want, "Waiting for other jobs: b (needs a)."}


async def test_a_job_is_not_stuck_if_its_next_run_is_ahead_of_the_status():
    harness = await Harness(runtime_pod(), workflow_awaiting("s0"), step_of_job("s1", "s1", on=runtime_pod())).start()
    answer = await harness.inspector.explain_pending(ExplainPendingRequest("ns", workload="workflowrun/ci"))
    assert answer.workflow.summary == "1 job in progress"


@pytest.mark.parametrize(
    ("exists", "catches_up", "want"),
    [
        pytest.param(True, True, "1 job in progress", id="the watch of Runs lags"),
        pytest.param(False, True, "1 job stuck", id="the Run is gone"),
        pytest.param(True, False, "1 job in progress", id="the API server is away"),
    ],
)
async def test_a_job_is_stuck_only_if_the_api_server_confirms_it(exists, catches_up, want):
    harness = await Harness(runtime_pod(), workflow_awaiting("s1")).start()
    if exists:
        harness.put(step_of_job("s1", "s1", on=runtime_pod()))

    async def catch_up(_kind, since, _namespace):
        harness.pump()
        return since

    harness.store.seconds_old = 1
    await harness.clock.run_for(1)
    if catches_up:
        harness.store.version_to_reach = catch_up
    answer = await harness.inspector.explain_pending(ExplainPendingRequest("ns", workload="workflowrun/ci"))
    assert answer.workflow.summary == want


async def test_first_and_later_steps_have_two_causes_which_are_each_given_once():
    async with virtual_cluster(pods=2, slots=1) as cluster:
        await create(cluster, workflow_run("ci", **{name: job(3, 3) for name in "abcde"}))
        await create(cluster, BUSY, task("busy-too", "sleep 99"))  # they take the slots between two steps
        await cluster.run_for(5)
        said = await berth(cluster, "why workflowrun/ci")
        first, later = (await why(cluster)).causes

    assert [name[1:] for name in (*first.jobs, *later.jobs)] == [" (step s0)"] * 3 + [" (step s1)"] * 2
    assert said.startswith("workflowrun/ci: 5 jobs waiting for a slot\n")
    assert f"insufficient slots\n  {', '.join(first.jobs)}\n" in said
    assert f"on the Runtime Pod of its workspace\n  {', '.join(later.jobs)}\n" in said
    assert said.count("of 5 waiting for runtime py") == 2


@pytest.mark.parametrize(
    ("command", "want"),
    [
        pytest.param("why run/{}", "It is step s0 of job build of WorkflowRun/ci.", id="why"),
        pytest.param("describe run/{}", "WorkflowRun: ci Job: build Step: s0", id="describe"),
        pytest.param("get runs", "job build of WorkflowRun/ci;", id="the list of Runs"),
        pytest.param("get pending", "job build of WorkflowRun/ci;", id="the queue"),
        pytest.param("why wfr/ci", "Waiting for a slot: build.", id="short name"),
        pytest.param("why wfr ci", "Waiting for a slot: build.", id="short name and a space"),
        pytest.param("why wfr/other", "there is no WorkflowRun other in namespace ns.", id="a wrong name"),
        pytest.param("why -A", "ns: workflowrun/ci (1 Run)", id="overview"),
    ],
)
async def test_a_run_is_shown_with_its_workflow(command, want):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await create(cluster, BUSY, workflow_run("ci", build=job(9)))
        assert want in " ".join((await berth(cluster, command.format(run_name("ci", "build", "s0")))).split())
        assert "orkflow" not in await berth(cluster, "describe run/busy")


async def keep_a_slot(cluster):
    await cluster.kruntimes.create(workflow_run("ci", build=job(2, 2)))
    await cluster.run_for(2)
    await cluster.kruntimes.create(function("other"))
    await cluster.settle()


@pytest.mark.parametrize(
    ("command", "want"),
    [
        ("describe runtime/py", "Kept slots: on p1 for job build of WorkflowRun/ci"),
        ("describe candidate/p1", "Kept slot: for job build of WorkflowRun/ci"),
        ("why -A", "a job keeps the free slot between two steps"),
        ("get pending", "InsufficientCapacity"),
        ("why workflowrun/ci", "In progress: build."),
    ],
)
async def test_the_views_show_a_kept_slot(command, want):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await keep_a_slot(cluster)
        assert want in " ".join((await berth(cluster, command)).split())


@pytest.mark.parametrize(("granted", "want_names"), [([], 0), ([rights.ITEMS], 1)], ids=["without", "with"])
async def test_the_job_of_a_kept_slot_needs_the_right_to_list_items(granted, want_names):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await keep_a_slot(cluster)
        inspection = AuthorizingInspection(cluster.berth.inspector, Granting(rights.CANDIDATES, *granted))
        (pod,) = (await inspection.list_candidates(ListQuery(kind="Run"))).rows
        assert (pod.kept, len(pod.kept_for_jobs)) == ({"runs": 1}, want_names)


async def test_first_steps_share_one_evaluation(monkeypatch):
    evaluated = []
    evaluate = causes.cause_of_rejection
    monkeypatch.setattr(causes, "cause_of_rejection", lambda *a, **k: evaluated.append(a) or evaluate(*a, **k))
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await create(cluster, BUSY, workflow_run("ci", **{name: job(9) for name in "abcde"}))
        assert (await why(cluster)).pending == 5
    assert len(evaluated) == 2  # their class, and the example


@pytest.mark.parametrize(
    ("ahead", "behind", "want_phrases"),
    [
        pytest.param(0, 2, ["1 more Runtime Pod like", "would start all 3 waiting Runs"], id="few"),
        pytest.param(0, 9, ["1 more Runtime Pod like", runs.SEE_ESTIMATE], id="many behind"),
        pytest.param(9, 0, ["reached its limit", runs.SEE_ESTIMATE], id="many ahead"),
    ],
)
async def test_a_long_backlog_of_jobs_is_not_simulated(monkeypatch, ahead, behind, want_phrases):
    monkeypatch.setattr(backlog, "_MAX_JOBS", 5)
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await create(cluster, BUSY, *(workflow_run(f"ahead-{number}", j=job(9)) for number in range(ahead)))
        await create(cluster, workflow_run("ci", build=job(9)))
        await create(cluster, *(workflow_run(f"behind-{number}", j=job(9)) for number in range(behind)))
        said = await berth(cluster, "why workflowrun/ci")
    assert [phrase for phrase in want_phrases if phrase not in said] == [], said


async def test_that_limit_spares_other_runs(monkeypatch):
    monkeypatch.setattr(backlog, "_MAX_JOBS", 1)
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await create(cluster, BUSY, task("a", "sleep 9"), function("b"), workflow_run("ci", build=job(9)))
        assert "3 more Runtime Pods like" in await berth(cluster, "why workflowrun/ci")


HISTORY = "`berth history workflowrun/ci -n ns` shows where the time went."
FAILS = job(1) | {"steps": [{"name": "s0", "run": "exit 1"}]}


@pytest.mark.parametrize(
    ("manifests", "want_summary", "want_facts"),
    [
        pytest.param(
            [workflow_run("ci", a=job(1, 1), b=job(1, needs=["a"]))],
            "Succeeded",
            ["The longest wait for slots was 1m38s, of job a.", HISTORY],
            id="a long wait",
        ),
        pytest.param(
            [workflow("inner", apply=job(1)), workflow_run("ci", deploy=call("inner"))],
            "Succeeded",
            ["The longest wait for slots was 1m37s, of job apply.", HISTORY],
            id="in a called Workflow",
        ),
        pytest.param(
            [workflow_run("ci", a=FAILS)],
            "Failed",
            ["Failed: a (step s0).", "The longest wait for slots was 1m38s, of job a.", HISTORY],
            id="a failure",
        ),
    ],
)
async def test_why_says_how_a_workflow_has_ended(manifests, want_summary, want_facts):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await create(cluster, BUSY, *manifests)
        await cluster.run_for(120)
        answer = await why(cluster)
    assert (answer.workflow.summary, answer.workflow.facts) == (want_summary, want_facts)


@pytest.mark.parametrize(
    ("status", "want"),
    [
        pytest.param(
            {"phase": "Failed", "message": "job a needs itself"},
            "workflowrun/ci: rejected by kruntimes\n  Its status says: job a needs itself\n",
            id="rejected",
        ),
        pytest.param({"phase": "Cancelled"}, "workflowrun/ci: Cancelled\n", id="cancelled"),
        pytest.param({}, "workflowrun/ci: waiting for kruntimes to update its status\n", id="not seen yet"),
    ],
)
async def test_a_workflow_without_runs(status, want):
    harness = await Harness(workflow_awaiting("s0") | {"status": status}).start()
    async with connected(harness) as client:
        assert (await Terminal(client.target)("why", "wfr/ci")).output == want


END_OF_JOB = "the end of job a of WorkflowRun/first on p1"
END_OF_RUN = "the end of 1 Run on p1"


@pytest.mark.parametrize(
    ("steps", "waiting", "want_remedy"),
    [
        pytest.param((5, 30), workflow_run("second", b=job(99)), END_OF_JOB, id="a job"),
        pytest.param((5, 30), session("second"), END_OF_JOB, id="a session"),
        pytest.param((5, 30), function("second"), END_OF_JOB, id="a function"),
        pytest.param((5, 30), task("second", "sleep 99"), END_OF_RUN, id="a task may go between two steps"),
        pytest.param((5,), workflow_run("second", b=job(99)), END_OF_RUN, id="the last step"),
    ],
)
async def test_the_run_starts_when_the_remedy_says(steps, waiting, want_remedy):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await create(cluster, workflow_run("first", a=job(*steps)), waiting)
        (name,) = (name for name, phase in cluster.kruntimes.phases().items() if phase == "Pending")
        assert want_remedy in (await explain(cluster.berth, name)).would_fit_if
        await cluster.run_for(10)
        assert (cluster.kruntimes.phases()[name] == "Pending") is (want_remedy == END_OF_JOB)
        await cluster.run_for(40)
        assert cluster.kruntimes.phases()[name] != "Pending"


@pytest.mark.parametrize(("pods", "slots"), [(1, 2), (2, 1)], ids=["on the same Pod", "on another Pod"])
async def test_the_end_of_a_task_is_proposed_before_the_end_of_a_job(pods, slots):
    async with virtual_cluster(pods=pods, slots=slots) as cluster:
        await create(cluster, workflow_run("first", a=job(20, 99)), task("beside", "sleep 50"), function("second"))
        remedies = (await explain(cluster.berth, "second")).would_fit_if
        assert [remedy for remedy in remedies if remedy.startswith("the end")] == [f"the end of 1 Run on p{pods}"]


async def test_the_remedy_for_an_idle_kept_slot_is_the_end_of_its_job():
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await keep_a_slot(cluster)
        assert "the end of job build of WorkflowRun/ci on p1" in (await explain(cluster.berth, "other")).would_fit_if


async def test_a_manifest_is_promised_no_kept_slot_either(tmp_path):
    (tmp_path / "new.json").write_text(json.dumps(function("new")))
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await create(cluster, workflow_run("first", a=job(5, 30)))
        assert END_OF_JOB in await berth(cluster, f"why -f {tmp_path}/new.json")
