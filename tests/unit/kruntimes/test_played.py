"""The played kruntimes behaves as the real one does, defects included. Berth places its Runs."""

from itertools import pairwise

import pytest

from berth_server.api.ports import RefusedError
from testkit.builders import runtime_pod
from testkit.kruntimes.controller import WORKSPACE, condition_of, timestamp
from testkit.kruntimes.manifests import (
    action,
    call,
    function,
    job,
    labelled,
    runtime,
    session,
    task,
    workflow,
    workflow_run,
    workspace,
)
from testkit.kruntimes.scheduler import Scheduler
from testkit.kruntimes.statuses import FINALIZER
from testkit.kruntimes.virtual import virtual_cluster
from testkit.kruntimes.workflows import called_name, run_name

BUILD = [run_name("ci", "build", step) for step in ("s0", "s1")]
RETRY = {"maxAttempts": 3, "backoff": "2s"}


@pytest.fixture
async def cluster():
    async with virtual_cluster(pods=2) as started:
        yield started


async def assign(cluster, manifest, pod, phase="Scheduled"):
    """Create a Run on a Pod, as a scheduler that ignores all rules would."""
    name = manifest["metadata"]["name"]
    await cluster.kruntimes.create(manifest)
    await move(cluster, name, pod, phase)


async def move(cluster, name, pod, phase="Scheduled"):
    await cluster.berth.set_status("Run", name, phase=phase, assignedPod=pod, assignedPodUID=f"ns/{pod}")
    await cluster.settle()


async def test_a_claim_is_one_write(cluster):
    await cluster.kruntimes.create(task("a", "sleep 5"))
    await cluster.settle()
    status = cluster.kruntimes.status("a")
    assert (status["phase"], status["startTime"]) == ("Running", timestamp(cluster.api.now()))
    assert condition_of(status, "Running")["reason"] == "Claimed"
    assert condition_of(status, "Scheduled")["reason"] == "Assigned"


@pytest.mark.parametrize(
    ("manifest", "seconds", "want_before", "want_after"),
    [
        pytest.param(task("a", "sleep 5"), 5, "Running", "Succeeded", id="a task"),
        pytest.param(task("a", "sleep 5; exit 3"), 5, "Running", "Failed", id="a faulty task"),
        pytest.param(task("a", "sleep 9", timeout="5s"), 5, "Running", "Timeout", id="a slow task"),
        pytest.param(task("a", "sleep 1; exit 1", retryPolicy=RETRY), 9, "Running", "Failed", id="three attempts"),
        pytest.param(session("a", lease_seconds=7), 7, "Ready", "Timeout", id="an abandoned session"),
        pytest.param(session("a", timeout="1m0s"), 60, "Ready", "Timeout", id="a session's timeout"),
        pytest.param(function("a", idle_seconds=7), 7, "Ready", "Timeout", id="an idle function"),
        pytest.param(function("a", retryPolicy=RETRY), 40, "Ready", "Ready", id="a function stays"),
        pytest.param(session("a", timeout="5m"), 9, "Scheduled", "Scheduled", id="a timeout that Go spells otherwise"),
        pytest.param(function("a", retryPolicy={"maxAttempts": 3}), 9, "Scheduled", "Scheduled", id="no backoff"),
        pytest.param(session("a", env=[{"name": "A", "value": ""}]), 9, "Scheduled", "Scheduled", id="an empty value"),
    ],
)
async def test_how_a_run_ends(cluster, manifest, seconds, want_before, want_after):
    await cluster.kruntimes.create(manifest)
    await cluster.run_for(seconds - 1)
    assert cluster.kruntimes.phases() == {"a": want_before}
    await cluster.run_for(1)
    assert cluster.kruntimes.phases() == {"a": want_after}


async def test_a_retry_keeps_its_pod_and_its_slot(cluster):
    await cluster.kruntimes.create(task("a", "exit 1", retryPolicy=RETRY))
    await cluster.run_for(3)
    assert (cluster.kruntimes.status("a")["attempt"], cluster.kruntimes.executing()) == (3, {"a": "p1"})
    await cluster.run_for(3)
    assert [start[:3] for start in cluster.kruntimes.journal.starts] == [("a", attempt, "p1") for attempt in (1, 2, 3)]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param([task("a", "sleep 3"), task("b", "sleep 3")], task("c", "sleep 9"), id="no slot"),
        pytest.param([task("a", "sleep 3")], session("c"), id="a session behind a task"),
        pytest.param([session("a", lease_seconds=3)], task("c", "sleep 9"), id="a task behind a session"),
    ],
)
async def test_a_claim_is_tried_each_second(cluster, first, second):
    for manifest in (*first, second):
        await assign(cluster, manifest, "p1")
    await cluster.run_for(2)
    assert cluster.kruntimes.phases()["c"] == "Scheduled"
    await cluster.run_for(2)
    assert cluster.kruntimes.executing() == {"c": "p1"}


@pytest.mark.parametrize(
    ("manifest", "is_other_ready", "want_phase", "want_pods"),
    [
        pytest.param(task("a", "sleep 9"), False, "Running", ["p1"], id="claims a Run that is Scheduled elsewhere"),
        pytest.param(task("a", "sleep 9"), True, "Failed", ["p2"], id="fails a task that runs elsewhere"),
        pytest.param(function("a"), True, "Ready", ["p2", "p1"], id="registers a function again"),
    ],
)
async def test_a_runtimed_that_looks_again_does_not_check_the_pod(
    cluster, manifest, is_other_ready, want_phase, want_pods
):
    runtimeds = cluster.kruntimes.runtimeds
    runtimeds["p1"].is_healthy = False
    runtimeds["p2"].is_frozen = not is_other_ready
    await assign(cluster, manifest, "p1")
    runtimeds["p1"].is_healthy = True
    await move(cluster, "a", "p2")
    await cluster.run_for(1)
    assert cluster.kruntimes.phases() == {"a": want_phase}
    assert [start.pod for start in cluster.kruntimes.journal.starts] == want_pods


async def remove(cluster):
    await cluster.berth.delete("Pod", "p1")


async def replace(cluster):
    await remove(cluster)
    cluster.berth.put(runtime_pod("p1", uid="another", ready="False"))


async def terminate(cluster):
    await cluster.berth.change("Pod", "p1", {"metadata": {"deletionTimestamp": timestamp(cluster.api.now())}})


async def freeze(cluster):
    cluster.kruntimes.runtimeds["p1"].is_frozen = True


@pytest.mark.parametrize(
    ("upset", "seconds", "want_reason"),
    [
        (remove, 30, "PodGone"),
        (replace, 30, "PodGone"),
        (terminate, 30, "PodTerminating"),
        (freeze, 60, "PodUnhealthy"),
    ],
)
async def test_the_reaper_fails_a_run_at_its_next_look(cluster, upset, seconds, want_reason):
    await assign(cluster, session("a"), "p1")
    await upset(cluster)
    await cluster.run_for(seconds - 1)
    assert cluster.kruntimes.phases() == {"a": "Ready"}
    await cluster.run_for(1)
    assert condition_of(cluster.kruntimes.status("a"), "Completed")["reason"] == want_reason
    assert not cluster.kruntimes.cache.get("Run", "a")["metadata"]["finalizers"]


@pytest.mark.parametrize(
    "manifest",
    [task("a", "sleep 99", retryPolicy=RETRY), session("a", retryPolicy=RETRY), function("a", retryPolicy=RETRY)],
    ids=["task", "session", "function"],
)
async def test_a_run_with_attempts_left_starts_again_on_another_pod(cluster, manifest):
    await assign(cluster, manifest, "p1")
    await remove(cluster)
    await cluster.run_for(35)
    assert [start[1:3] for start in cluster.kruntimes.journal.starts] == [(1, "p1"), (2, "p2")]
    assert cluster.kruntimes.journal.interrupted == ["a"]


async def test_the_reaper_ignores_a_scheduled_run(cluster):
    cluster.berth.kill()
    await assign(cluster, task("a", ""), "gone")
    for _ in range(9):
        cluster.berth.clock.advance(10)
        await cluster.kruntimes.step()
    assert cluster.kruntimes.phases() == {"a": "Scheduled"}


async def test_a_drained_session_is_finalizing_before_it_ends(cluster):
    await assign(cluster, session("a"), "p1")
    await cluster.kruntimes.terminate("a", "Drain")
    phases = []
    while await cluster.kruntimes.step():
        phases.append((cluster.kruntimes.phases()["a"], cluster.kruntimes.executing()))
    assert phases[:2] == [("Finalizing", {"a": "p1"}), ("Succeeded", {})]


@pytest.mark.parametrize("has_pod", [True, False])
async def test_a_finished_session_can_be_deleted_only_while_its_pod_is_there(cluster, has_pod):
    await assign(cluster, session("a"), "p1")
    await cluster.kruntimes.terminate("a")
    await cluster.settle()
    assert cluster.kruntimes.cache.get("Run", "a")["metadata"]["finalizers"] == [FINALIZER]
    if not has_pod:
        await remove(cluster)
    await cluster.kruntimes.delete("Run", "a")
    await cluster.run_for(35)
    assert cluster.kruntimes.phases() == ({} if has_pod else {"a": "Cancelled"})


async def test_the_sdk_deletes_a_sandbox_that_is_not_ready_in_time(cluster):
    for name in "abc":
        await cluster.kruntimes.open_sandbox(name, patience=5)
        await cluster.settle()
    await cluster.run_for(5)
    assert cluster.kruntimes.phases() == {"a": "Ready", "b": "Ready"}


@pytest.mark.parametrize("existing", [workspace("other"), workspace("w", runtime="go")], ids=["missing", "of go"])
async def test_a_run_needs_its_workspace_to_be_admitted(cluster, existing):
    await cluster.kruntimes.create(existing)
    with pytest.raises(RefusedError):
        await cluster.kruntimes.create(task("a", "", workspace="w"))


async def test_a_workflow_has_all_workspaces_at_once_and_one_run_for_each_job_at_a_time(cluster):
    kruntimes = cluster.kruntimes
    await kruntimes.create(workflow_run("ci", build=job(2, 2), test=job(1, needs=["build"])))
    await cluster.run_for(1)
    assert kruntimes.phases(WORKSPACE) == {"ci-build": "Bound", "ci-test": "Bound"}
    assert kruntimes.phases() == {BUILD[0]: "Running"}
    in_use = [condition_of(kruntimes.status(name, WORKSPACE), "InUse")["status"] for name in ("ci-build", "ci-test")]
    assert in_use == ["True", "False"]

    await cluster.run_for(7)
    assert kruntimes.phases("WorkflowRun") == {"ci": "Succeeded"}
    assert kruntimes.status("ci-test", WORKSPACE)["lastUsedTime"] == timestamp(cluster.api.now() - 1)
    assert set(kruntimes.phases(WORKSPACE).values()) == {"Bound"}


async def test_a_step_on_another_pod_misses_its_file_and_fails_the_workflow(cluster):
    kruntimes = cluster.kruntimes
    await kruntimes.create(workflow_run("ci", build=job(2, 2), test=job(1, needs=["build"])))
    await cluster.run_for(1)
    (other,) = {"p1", "p2"} - set(kruntimes.executing().values())
    cluster.berth.kill()
    kruntimes.workflows.gap = 0
    cluster.berth.clock.advance(1)
    while await kruntimes.step():
        pass
    await move(cluster, BUILD[1], other)
    assert kruntimes.journal.missed_files == [BUILD[1]]
    jobs = kruntimes.status("ci", "WorkflowRun")["jobs"]
    assert (jobs["build"]["phase"], jobs["test"]["phase"]) == ("Failed", "Skipped")


def job_status(cluster, name, flow="ci"):
    return cluster.kruntimes.status(flow, "WorkflowRun")["jobs"][name]


def start_times(cluster):
    starts = cluster.kruntimes.journal.starts
    return [start.at - starts[0].at for start in starts]


async def test_the_status_lists_all_steps_before_the_first_run_exists(cluster):
    kruntimes = cluster.kruntimes
    await kruntimes.create(workflow_run("ci", build=job(2, 2), test=job(1, needs=["build"])))
    await kruntimes.step()
    steps = [{"name": name, "phase": "Pending"} for name in ("s0", "s1")]
    assert kruntimes.phases() == {}
    assert job_status(cluster, "build") == {"phase": "Pending", "steps": steps}
    assert job_status(cluster, "test") == {"phase": "Waiting", "pre": ["build"], "steps": steps[:1]}

    await kruntimes.step()
    assert (kruntimes.phases(), job_status(cluster, "build")["phase"]) == ({BUILD[0]: "Pending"}, "Running")


@pytest.mark.parametrize(
    ("lagging", "want_second_start"),
    [
        pytest.param(None, 3, id="the gap"),
        pytest.param("workflows", 8, id="a lag of Workflows"),
        pytest.param("workspaces", 3, id="a lag of workspaces"),
    ],
)
async def test_the_next_step_comes_after_a_gap(cluster, lagging, want_second_start):
    await cluster.kruntimes.create(workflow_run("ci", build=job(2, 2)))
    await cluster.settle()
    if lagging:
        getattr(cluster.kruntimes, lagging).lag = 6
    await cluster.run_for(9)
    assert start_times(cluster) == [0, want_second_start]


async def test_under_load_each_step_has_a_gap_of_its_own(cluster):
    cluster.kruntimes.workflows.longest_gap = 24
    await cluster.kruntimes.create(workflow_run("ci", build=job(1, 1, 1, 1)))
    await cluster.run_for(80)
    gaps = {later - earlier - 1 for earlier, later in pairwise(start_times(cluster))}
    assert len(gaps) == 3
    assert 1 <= min(gaps) < max(gaps) <= 24


@pytest.mark.parametrize(
    ("seconds", "want_started", "want_phase"),
    [
        pytest.param(1, BUILD[:1], "Running", id="while it runs"),
        pytest.param(2, BUILD[:1], "Running", id="before its end was seen"),
        pytest.param(3, BUILD, "Succeeded", id="after its end was seen"),
    ],
)
async def test_a_deleted_step_is_never_repeated(cluster, seconds, want_started, want_phase):
    kruntimes = cluster.kruntimes
    await kruntimes.create(workflow_run("ci", build=job(2, 2)))
    await cluster.run_for(seconds)
    await kruntimes.delete("Run", BUILD[0])
    await cluster.run_for(10)
    assert [start.run for start in kruntimes.journal.starts] == want_started
    assert kruntimes.phases("WorkflowRun") == {"ci": want_phase}


@pytest.mark.parametrize(
    ("change", "want_steps"),
    [
        pytest.param(
            {"steps": [*job(2)["steps"], {"name": "s1", "run": "echo ${{ steps.s0.outputs.missing }}"}]},
            ["Succeeded", "Failed"],
            id="a bad expression",
        ),
        pytest.param({"outputs": {"tag": "${{ steps.s0.outputs.missing }}"}}, ["Succeeded"], id="a bad output"),
    ],
)
async def test_a_job_can_fail_without_a_failed_run(cluster, change, want_steps):
    await cluster.kruntimes.create(workflow_run("ci", build=job(2) | change))
    await cluster.run_for(4)
    status = job_status(cluster, "build")
    assert (status["phase"], [step["phase"] for step in status["steps"]]) == ("Failed", want_steps)
    assert cluster.kruntimes.phases() == {BUILD[0]: "Succeeded"}
    assert not any(item.job_slot for item in cluster.berth.service.state.items.values())


async def test_its_own_scheduler_writes_the_condition(cluster):
    await cluster.stop_berth()
    cluster.kruntimes.others.append(Scheduler(cluster.kruntimes.cache))
    await cluster.kruntimes.create(task("a", "sleep 5"))
    await cluster.settle()
    assert condition_of(cluster.kruntimes.status("a"), "Scheduled")["status"] == "True"


async def test_an_action_has_a_run_for_each_step_with_its_own_labels(cluster):
    kruntimes = cluster.kruntimes
    build = job(1)
    build["steps"].insert(0, {"name": "setup", "uses": "tools"})
    await kruntimes.create(action("tools", 1, 1))
    flow = await kruntimes.create(labelled(workflow_run("ci", build=build), {"team": "pay"}))
    await cluster.run_for(6)

    names = [run_name("ci", "build", "setup", "a0"), run_name("ci", "build", "setup", "a1"), BUILD[0]]
    assert [start.run for start in kruntimes.journal.starts] == names
    assert [step["runName"] for step in job_status(cluster, "build")["steps"][0]["actionSteps"]] == names[:2]
    assert kruntimes.cache.get("Run", names[1])["metadata"]["labels"] == {
        "kruntimes.io/workflowrun-uid": flow["metadata"]["uid"],
        "kruntimes.io/workflow-job": "build",
        "kruntimes.io/workflow-step": "setup",
        "kruntimes.io/workflow-action-step": "a1",
    }
    assert kruntimes.phases("WorkflowRun") == {"ci": "Succeeded"}


async def test_a_calling_job_has_a_workflow_run_in_place_of_steps_and_a_workspace(cluster):
    kruntimes = cluster.kruntimes
    await kruntimes.create(workflow("shard", unit=job(1)))
    await kruntimes.create(workflow_run("ci", tests=call("shard")))
    await cluster.run_for(2)
    called = called_name("ci", "tests")
    assert job_status(cluster, "tests") == {"phase": "Succeeded", "workflowRunName": called}
    assert kruntimes.phases("WorkflowRun") == {"ci": "Succeeded", called: "Succeeded"}
    assert list(kruntimes.phases(WORKSPACE)) == [f"{called}-unit"]


@pytest.mark.parametrize(
    ("seconds", "want_run"),
    [pytest.param(1, "Cancelled", id="in a step"), pytest.param(2, "Succeeded", id="in a gap")],
)
async def test_a_cancellation_ends_the_runs_and_the_called_workflows(cluster, seconds, want_run):
    kruntimes = cluster.kruntimes
    await kruntimes.create(workflow("shard", unit=job(2, 2)))
    await kruntimes.create(workflow_run("ci", tests=call("shard")))
    await cluster.run_for(seconds)
    await kruntimes.cancel("ci")
    await cluster.run_for(3)
    assert set(kruntimes.phases("WorkflowRun").values()) == {"Cancelled"}
    assert list(kruntimes.phases().values()) == [want_run]
    assert job_status(cluster, "unit", called_name("ci", "tests"))["phase"] == "Running"


async def test_a_pod_that_has_ended_runs_nothing_and_keeps_its_workspace(cluster):
    kruntimes = cluster.kruntimes
    await kruntimes.create(workspace("w"))
    await cluster.settle()
    pod = kruntimes.status("w", WORKSPACE)["boundPod"]
    await cluster.berth.set_status("Pod", pod, phase="Failed")
    await cluster.run_for(5)
    assert pod not in kruntimes.runtimeds
    assert kruntimes.phases(WORKSPACE) == {"w": "Bound"}


async def test_the_workspaces_of_a_deleted_runtime_freeze(cluster):
    kruntimes = cluster.kruntimes
    await kruntimes.create(runtime("py", "python:2"))
    await kruntimes.create(workspace("w"))
    await cluster.settle()
    await kruntimes.delete("Runtime", "py")
    await cluster.berth.delete("Pod", kruntimes.status("w", WORKSPACE)["boundPod"])
    await cluster.run_for(5)
    assert kruntimes.phases(WORKSPACE) == {"w": "Bound"}


async def test_a_refused_binding_is_repeated_with_the_same_pod_and_a_loss_is_final(cluster):
    tried = []

    async def refuse_thrice(_old, new):
        if "boundPod" in new["status"] and len(tried) < 3:
            tried.append(new["status"]["boundPod"])
            raise RefusedError("not now", code=429, reason="TooManyRequests")

    cluster.api.status_webhooks.append(refuse_thrice)
    await cluster.kruntimes.create(workspace("w"))
    await cluster.run_for(4)
    pod = cluster.kruntimes.status("w", WORKSPACE)["boundPod"]
    assert tried == [pod] * 3

    await cluster.berth.delete("Pod", pod)
    await cluster.kruntimes.create(task("a", "", workspace="w"))
    await cluster.run_for(5)
    assert (cluster.kruntimes.phases(WORKSPACE), cluster.kruntimes.phases()) == ({"w": "Lost"}, {"a": "Pending"})


@pytest.mark.parametrize(("replicas", "want"), [(3, 3), (0, 1)])
async def test_a_runtime_becomes_a_deployment(cluster, replicas, want):
    await cluster.kruntimes.create(runtime("py", "python:2", replicas=replicas))
    await cluster.settle()
    spec = cluster.kruntimes.cache.get("Deployment", "runtime-py")["spec"]
    assert (spec["replicas"], spec["template"]["spec"]["containers"][0]["image"]) == (want, "python:2")


@pytest.mark.parametrize(
    "manifest",
    [session("a", workspace={"name": "w"}), task("a", "true", termination={"mode": "Drain"})],
    ids=["a session with a workspace", "a draining task"],
)
async def test_the_virtual_api_server_refuses_what_the_crd_refuses(manifest):
    async with virtual_cluster() as cluster:
        await cluster.kruntimes.create(workspace("w"))
        with pytest.raises(RefusedError, match="session"):
            await cluster.kruntimes.create(manifest)
