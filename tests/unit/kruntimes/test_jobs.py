"""A job of the played kruntimes is one piece of work: it keeps its slot, and its steps inherit from its WorkflowRun."""

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.config.file import TEAM_LABEL, Config, QueueConfig
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from berth_server.objects.priority_classes import PRIORITY_LABEL
from testkit.builders import joins, runtime_pod, term
from testkit.calls.replays import check_replay
from testkit.kruntimes.manifests import action, call, function, job, labelled, session, task, workflow, workflow_run
from testkit.kruntimes.virtual import start_berth, virtual_cluster
from testkit.kruntimes.workflows import called_name, run_name

DRIVERS = pytest.mark.parametrize("driver", [Driver, FourCallDriver])
S0, S1, S2 = (run_name("ci", "build", f"s{number}") for number in range(3))
OTHER_JOB = workflow_run("other", j=job(3))
URGENT = {PRIORITY_LABEL: "urgent"}
URGENT_CLASS = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "urgent"}}
URGENT_CLASS["value"] = 1000
WITH_TEAMS = {"config": Config(share_by=TEAM_LABEL), "kinds": Kinds([run_kind(share_by=TEAM_LABEL)])}


def started(cluster):
    """Return the Runs in the order of their starts. Any Run of the Workflow `other` is called so."""
    return ["other" if start.run.startswith("other") else start.run for start in cluster.kruntimes.journal.starts]


def kept_slots(cluster):
    return {item.name: item.job_slot for item in cluster.berth.service.state.items.values() if item.job_slot}


async def restart(cluster, **options):
    cluster.berth.kill()
    cluster.berth = await start_berth(cluster.berth.clock, cluster.berth.store, **options)


@DRIVERS
@pytest.mark.parametrize(
    ("job_labels", "other", "want_between"),
    [
        pytest.param({}, OTHER_JOB, False, id="another job"),
        pytest.param({}, session("other", lease_seconds=3), False, id="a session"),
        pytest.param({}, function("other", idle_seconds=3), False, id="a function"),
        pytest.param({}, task("other", "sleep 3"), True, id="a task"),
        pytest.param({}, labelled(OTHER_JOB, URGENT), True, id="an urgent job"),
        pytest.param({}, labelled(session("other", lease_seconds=3), URGENT), True, id="an urgent session"),
        pytest.param(URGENT, task("other", "sleep 3"), False, id="a task beside an urgent job"),
        pytest.param(URGENT, labelled(task("other", "sleep 3"), URGENT), True, id="an urgent task beside it"),
    ],
)
async def test_who_may_take_the_slot_between_two_steps(driver, job_labels, other, want_between):
    async with virtual_cluster(pods=1, slots=1, driver=driver) as cluster:
        cluster.berth.put(URGENT_CLASS)
        await cluster.kruntimes.create(labelled(workflow_run("ci", build=job(3, 3)), job_labels))
        await cluster.run_for(1)
        await cluster.kruntimes.create(other)
        await cluster.run_for(7)
        assert started(cluster) == ([S0, "other", S1] if want_between else [S0, S1, "other"])


@DRIVERS
async def test_a_waiting_run_that_cannot_use_the_slot_frees_it_for_nobody(driver):
    async with virtual_cluster(pods=1, slots=1, driver=driver) as cluster:
        cluster.berth.put(URGENT_CLASS)
        await cluster.kruntimes.create(workflow_run("ci", build=job(3, 3)))
        await cluster.run_for(1)
        await cluster.kruntimes.create(labelled(task("huge", "", resources={"requests": {"runs": 9}}), URGENT))
        await cluster.kruntimes.create(OTHER_JOB)
        await cluster.run_for(7)
        assert started(cluster) == [S0, S1, "other"]


@DRIVERS
@pytest.mark.parametrize("other", [task("other", "sleep 9"), labelled(OTHER_JOB, URGENT)], ids=["task", "urgent job"])
async def test_a_run_that_may_take_the_slot_prefers_a_free_one(driver, other):
    async with virtual_cluster(pods=2, slots=1, driver=driver) as cluster:
        cluster.berth.put(URGENT_CLASS)
        await cluster.kruntimes.create(workflow_run("ci", build=job(3, 3)))
        await cluster.run_for(3)
        await cluster.kruntimes.create(other)
        await cluster.run_for(1)
        assert [start.pod for start in cluster.kruntimes.journal.starts] == ["p1", "p2", "p1"]


@DRIVERS
@pytest.mark.parametrize("restarts", [False, True], ids=["watched", "after a restart"])
@pytest.mark.parametrize("seconds", [3, 70], ids="a task of {} s".format)
async def test_a_job_that_has_lost_its_slot_gets_it_back_before_older_jobs(driver, restarts, seconds):
    async with virtual_cluster(pods=1, slots=1, driver=driver) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", build=job(3, 3)))
        await cluster.run_for(1)
        await cluster.kruntimes.create(OTHER_JOB)
        await cluster.kruntimes.create(task("between", f"sleep {seconds}"))
        await cluster.run_for(4)
        if restarts:
            await restart(cluster, driver=driver)
        await cluster.run_for(seconds + 3)
        assert started(cluster) == [S0, "between", S1, "other"]


async def test_the_steps_of_an_action_keep_the_slot_too():
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await cluster.kruntimes.create(action("tools", 1, 1))
        await cluster.kruntimes.create(
            workflow_run("ci", build={"runs-on": "py", "steps": [{"name": "a", "uses": "tools"}]})
        )
        await cluster.settle()
        await cluster.kruntimes.create(OTHER_JOB)
        await cluster.run_for(3)
        assert started(cluster) == [*(run_name("ci", "build", "a", step) for step in ("a0", "a1")), "other"]


async def keep_waiting(_cluster):
    pass


async def cancel(cluster):
    await cluster.kruntimes.cancel("ci")


async def delete_workflow(cluster):
    await cluster.kruntimes.delete("WorkflowRun", "ci")


async def delete_run(cluster):
    await cluster.kruntimes.delete("Run", S0)


@pytest.mark.parametrize(
    ("build", "event", "want_seconds"),
    [
        pytest.param(job(2), keep_waiting, 0, id="the last step"),
        pytest.param(job("2; exit 1", 2), keep_waiting, 0, id="a failure"),
        pytest.param(job(2, 2), cancel, 0, id="a cancellation"),
        pytest.param(job(2, 2), delete_workflow, 0, id="a deleted WorkflowRun"),
        pytest.param(job(2, 2), delete_run, 0, id="a deleted Run"),
        pytest.param(job(2, 2), keep_waiting, 60, id="no next step"),
        pytest.param(job(2, 2), restart, 60, id="no next step, and a restart"),
    ],
)
async def test_how_long_a_slot_is_kept_while_the_controllers_are_down(build, event, want_seconds):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", build=build))
        await cluster.run_for(1)
        cluster.kruntimes.are_controllers_down = True
        await cluster.kruntimes.create(function("other"))
        await cluster.run_for(1)
        await event(cluster)
        await cluster.run_until(lambda: "other" in started(cluster), 70)
        first, second = cluster.kruntimes.journal.starts
        assert (second.at - first.at - 2, kept_slots(cluster)) == (want_seconds, {})


async def test_a_step_that_is_never_bound_keeps_an_idle_slot_for_only_a_minute():
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", build=job(2, 2)))
        await cluster.run_for(2)
        await cluster.kruntimes.create(OTHER_JOB)
        await cluster.berth.advance(1)
        while await cluster.kruntimes.step():
            pass
        await cluster.berth.label("Run", S1, **{"berth.dev/placed-by": "nobody"})
        await cluster.run_for(59)
        assert kept_slots(cluster) == {S1: "p1"}
        await cluster.run_for(2)
        assert started(cluster) == [S0, "other"]


async def be_unready(cluster):
    await cluster.berth.set_ready("p1", "False")
    await cluster.run_for(65)
    await cluster.berth.set_ready("p1", "True")


async def run_an_urgent_job(cluster):
    cluster.kruntimes.workflows.gap = 20  # so the minute ends between two of its steps
    await cluster.kruntimes.create(labelled(workflow_run("hotfix", j=job(1, 1, 1, 1, 1, 1)), URGENT))


async def wait_with_an_urgent_session(cluster):
    await cluster.berth.set_capacity("p1", runs=2)
    await cluster.kruntimes.create(labelled(task("long", "sleep 70"), URGENT))
    await cluster.kruntimes.create(labelled(session("sandbox", lease_seconds=1), URGENT))


@pytest.mark.parametrize("obstacle", [be_unready, run_an_urgent_job, wait_with_an_urgent_session])
async def test_a_step_stays_ahead_of_new_jobs_while_none_could_use_its_slot(obstacle):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        cluster.berth.put(URGENT_CLASS)
        await cluster.kruntimes.create(workflow_run("ci", build=job(3, 3)))
        await cluster.run_for(1)
        await cluster.kruntimes.create(workflow_run("other", a=job(999), b=job(999)))
        await cluster.run_for(1)
        await obstacle(cluster)
        await cluster.run_until(lambda: S1 in started(cluster), 140)
        assert S1 in started(cluster)


@DRIVERS
async def test_more_begun_jobs_than_slots_all_end(driver):
    async with virtual_cluster(pods=1, slots=4, driver=driver) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", **{f"j{number}": job(2, 2) for number in range(4)}))
        await cluster.run_for(1)
        await cluster.berth.set_capacity("p1", runs=1)
        await cluster.run_for(11)
        assert cluster.kruntimes.phases("WorkflowRun") == {"ci": "Succeeded"}


@DRIVERS
async def test_a_job_passes_the_standing_reservation_of_a_session_which_then_gets_the_pod(driver):
    config = Config(queue=QueueConfig(reserve_after=1.0))
    async with virtual_cluster(pods=1, slots=2, config=config, driver=driver) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", build=job(12, 3, 12)))
        await cluster.run_for(1)
        await cluster.kruntimes.create(session("sandbox"))
        await cluster.run_for(10)
        assert cluster.berth.service.state.kept_places.standings
        await cluster.kruntimes.create(task("late", "sleep 100"))
        await cluster.kruntimes.create(OTHER_JOB)
        await cluster.run_for(19)
        assert started(cluster) == [S0, S1, S2, "sandbox"]


async def test_the_slot_outlasts_a_watch_of_runs_that_is_behind_that_of_workflows():
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", build=job(2, 2)))
        await cluster.run_for(2)
        await cluster.berth.advance(1)
        while await cluster.kruntimes.step():
            pass
        cluster.berth.pump("WorkflowRun")
        assert kept_slots(cluster) == {S0: "p1"}
        cluster.berth.pump("Run")
        assert kept_slots(cluster) == {S1: "p1"}


@pytest.mark.parametrize("kinds", [("Run", "WorkflowRun"), ("WorkflowRun", "Run")], ids=" before ".join)
@pytest.mark.parametrize("seconds", range(1, 14))
async def test_a_list_in_any_order_gives_the_slot_that_the_watch_has_given(kinds, seconds):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", build=job(1, 1, 1, 1, 1)))
        await cluster.run_for(2)
        await cluster.kruntimes.create(task("between", "sleep 3"))
        await cluster.run_for(seconds)
        want = kept_slots(cluster)
        cluster.berth.kill()
        cluster.berth = type(cluster.berth)(clock=cluster.berth.clock, store=cluster.berth.store)
        for kind in kinds:
            await cluster.berth.relist(kind)
        assert kept_slots(cluster) == want
        await cluster.berth.start()


@pytest.mark.parametrize("redact", [True, False], ids=["redacted", "whole"])
async def test_a_dump_replays_the_kept_slots(tmp_path, redact):
    async with virtual_cluster(pods=2, slots=1) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", **{f"j{number}": job(1, 1, 1) for number in range(4)}))
        for number in range(3):
            await cluster.run_for(1)
            await cluster.kruntimes.create(function(f"f{number}"))
        assert kept_slots(cluster)
        assert set(await check_replay(cluster.berth, tmp_path, redact=redact)) == {"identical"}


async def test_why_names_the_job_that_keeps_the_slot():
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", build=job(2, 2)))
        await cluster.run_for(2)
        await cluster.kruntimes.create(function("other"))
        await cluster.settle()
        explanation = await cluster.berth.inspector.explain(ExplainRequest(cluster.berth.run("other")))
        assert "It would fit on p1, but the free slot is kept for job build of WorkflowRun/ci." in explanation.notes


@pytest.mark.parametrize("was_unready", [False, True], ids=["at once", "after it was unready for long"])
async def test_a_waiting_step_fails_when_its_pod_has_ended(was_unready):
    async with virtual_cluster(pods=1, slots=1) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", build=job(2, 2)))
        await cluster.run_for(2)
        cluster.berth.put(runtime_pod("p2"))
        if was_unready:
            await cluster.berth.set_ready("p1", "False")
            await cluster.run_for(70)
        await cluster.berth.set_status("Pod", "p1", phase="Failed")
        await cluster.run_until(lambda: not cluster.kruntimes.unfinished("WorkflowRun"), 70)
        assert "was lost with Runtime Pod p1" in cluster.kruntimes.status(S1)["message"]


# --- teams and priorities ------------------------------------------------------------------------------------------

CALLED = called_name("ci", "tests")
STEP = run_name(CALLED, "unit", "s0")
PAY = {TEAM_LABEL: "pay"} | URGENT


@pytest.mark.parametrize("restarts", [False, True], ids=["watched", "after a restart"])
@pytest.mark.parametrize(
    ("changes", "want"),
    [
        pytest.param([], ("pay", 1000), id="from the root"),
        pytest.param([("WorkflowRun", "ci", {TEAM_LABEL: "web"})], ("web", 1000), id="a changed label"),
        pytest.param([("WorkflowRun", "ci", dict.fromkeys(PAY))], ("", 0), id="removed labels"),
        pytest.param([("WorkflowRun", CALLED, {TEAM_LABEL: "qa"})], ("qa", 1000), id="the called one has its own"),
        pytest.param([("Run", STEP, {PRIORITY_LABEL: "unknown"})], ("pay", 0), id="the Run has its own"),
        pytest.param([("Run", STEP, {"kruntimes.io/workflowrun-uid": "x"})], ("", 0), id="of a namesake"),
    ],
)
async def test_what_a_waiting_step_inherits(changes, want, restarts):
    async with virtual_cluster(**WITH_TEAMS) as cluster:
        cluster.berth.put(URGENT_CLASS)
        await cluster.kruntimes.create(workflow("shard", unit=job(1)))
        await cluster.kruntimes.create(labelled(workflow_run("ci", tests=call("shard")), PAY))
        await cluster.settle()
        for kind, name, labels in changes:
            await cluster.berth.label(kind, name, **labels)
        if restarts:
            await restart(cluster, **WITH_TEAMS)
        await cluster.settle()
        step = cluster.berth.item(STEP)
        queue = cluster.berth.service.queue
        (entry,) = (queue.row(listed).entry for listed in queue.listed(lambda: False))
        assert (step.share, step.priority) == (entry.share, entry.priority) == want


async def test_a_pull_request_starts_before_the_rest_of_another_teams_matrix():
    async with virtual_cluster(pods=1, slots=2, **WITH_TEAMS) as cluster:
        matrix = workflow_run("other", **{f"j{number}": job(2, 2) for number in range(8)})
        await cluster.kruntimes.create(labelled(matrix, {TEAM_LABEL: "data"}))
        await cluster.run_for(1)
        await cluster.kruntimes.create(labelled(workflow_run("ci", build=job(1, 1)), {TEAM_LABEL: "web"}))
        await cluster.run_for(8)
        assert cluster.kruntimes.phases("WorkflowRun")["ci"] == "Succeeded"


@pytest.mark.costly
@DRIVERS
@pytest.mark.parametrize(("pods", "slots"), [(2, 2), (4, 1)])
async def test_a_steady_queue_of_younger_tasks_does_not_starve_a_matrix(driver, pods, slots):
    """Each of the 16 gaps lets one task in. More start only on the slot of the one job that waits behind them."""
    async with virtual_cluster(pods=pods, slots=slots, driver=driver) as cluster:
        kruntimes = cluster.kruntimes
        await kruntimes.create(workflow_run("ci", **{f"j{number}": job(1, 1, 1) for number in range(8)}))
        await cluster.run_for(1)
        first_steps = {run_name("ci", f"j{number}", "s0") for number in range(8)}
        created = 0
        while not first_steps <= set(started(cluster)):
            for _ in range(30 - sum(name.startswith("task") for name in kruntimes.unfinished())):
                await kruntimes.create(task(f"task-{created}", "sleep 2"))
                created += 1
            await cluster.run_for(1)
        assert 0 < sum(name.startswith("task") for name in started(cluster)) < 30


@pytest.mark.costly
async def test_a_team_whose_steps_wait_for_its_tasks_becomes_due_beside_another_teams_backlog():
    """It has three of four slots, but the other team has the fourth, so nobody is left without one."""
    options = WITH_TEAMS | {"config": Config(share_by=TEAM_LABEL, queue=QueueConfig(reserve_after=10.0))}
    async with virtual_cluster(pods=2, slots=2, **options) as cluster:
        kruntimes = cluster.kruntimes
        waiting = workflow_run("ci", **{f"j{number}": job(float("inf")) for number in range(3)})
        await kruntimes.create(labelled(waiting, {TEAM_LABEL: "a"}))
        await cluster.run_for(1)
        for number in range(9):
            await kruntimes.create(labelled(task(f"backlog-{number}", "sleep 7"), {TEAM_LABEL: "b"}))
        await cluster.run_for(1)
        await kruntimes.create(labelled(task("awaited", "sleep 1"), {TEAM_LABEL: "a"}))
        await cluster.run_for(30)
        assert kruntimes.phases()["awaited"] == "Succeeded"


async def play_jobs_with_tasks(cluster, count, spec_of_tasks=lambda _job: {}):
    """Each first step submits four tasks, and the second step runs until they have ended. Return the Runs left."""
    jobs = [f"j{number}" for number in range(count)]
    kruntimes = cluster.kruntimes
    await kruntimes.create(workflow_run("ci", **{name: job(2, float("inf")) for name in jobs}))
    for _ in range(50):
        for name in jobs:
            children = {f"{name}-task-{number}" for number in range(4)}
            if run_name("ci", name, "s0") in kruntimes.executing():
                for child in sorted(children - kruntimes.phases().keys()):
                    await kruntimes.create(task(child, "sleep 1", **spec_of_tasks(name)))
            second = run_name("ci", name, "s1")
            if second in kruntimes.executing() and children.isdisjoint(kruntimes.unfinished()):
                kruntimes.finish(second)
        await cluster.run_for(1)
        if not kruntimes.unfinished("WorkflowRun"):
            break
    return kruntimes.unfinished()


@pytest.mark.costly
@DRIVERS
@pytest.mark.parametrize(("pods", "slots"), [(1, 1), (1, 2), (2, 1), (2, 2)])
@pytest.mark.parametrize(
    "spec_of_tasks", [lambda _: {}, lambda name: {"workspace": f"ci-{name}"}], ids=["anywhere", "in its workspace"]
)
async def test_a_matrix_ends_although_each_job_waits_for_tasks_of_its_own(driver, pods, slots, spec_of_tasks):
    async with virtual_cluster(pods=pods, slots=slots, driver=driver) as cluster:
        await play_jobs_with_tasks(cluster, pods * slots + 2, spec_of_tasks)
        assert cluster.kruntimes.phases("WorkflowRun") == {"ci": "Succeeded"}


@pytest.mark.costly
@pytest.mark.parametrize("slots", [1, 2])
async def test_a_step_on_an_unready_pod_lends_no_slot_to_the_tasks_of_other_jobs(slots):
    async with virtual_cluster(pods=2, slots=slots) as cluster:
        await cluster.kruntimes.create(workflow_run("other", j=job(1, 1)))
        await cluster.settle()
        (pod,) = cluster.kruntimes.executing().values()
        await cluster.berth.set_ready(pod, "False")
        assert await play_jobs_with_tasks(cluster, slots + 2) == {run_name("other", "j", "s1")}


@pytest.mark.parametrize(
    ("pods", "slots", "spec", "want"),
    [
        pytest.param(2, 1, {}, 1, id="the task can use the other Pod"),
        pytest.param(2, 1, {"workspace": "ci-j0"}, 0, id="it has a workspace"),
        pytest.param(2, 1, {"affinity": joins(term(a="b"))}, 0, id="it has a required affinity"),
        pytest.param(2, 1, {"affinity": joins(term(a="b")), "runtime": "go"}, 1, id="it is of another pool"),
        pytest.param(1, 2, {"workspace": "ci-j0"}, 1, id="both steps are on one Pod"),
    ],
)
async def test_how_many_of_two_steps_pass_a_task(pods, slots, spec, want):
    async with virtual_cluster(pods=pods, slots=slots) as cluster:
        await cluster.kruntimes.create(workflow_run("ci", **{f"j{number}": job(2, 9) for number in range(3)}))
        await cluster.run_for(1)
        await cluster.kruntimes.create(task("task", "sleep 9", **spec))
        await cluster.stop_berth()  # so that both steps still wait
        await cluster.run_for(2)
        cluster.berth.pump()
        assert sum(bool(item.queued_as_of) for item in cluster.berth.service.state.items.values()) == want


@pytest.mark.parametrize(
    ("waiting", "want"),
    [
        pytest.param(OTHER_JOB, 1, id="a rival"),
        pytest.param(workflow_run("other", j=job(3, runtime="go")), 0, id="a job of another pool"),
        pytest.param(labelled(OTHER_JOB, URGENT), 0, id="a job of another priority"),
    ],
)
async def test_a_step_takes_only_the_turn_of_a_job_that_it_holds_up(waiting, want):
    async with virtual_cluster(pods=1, slots=2) as cluster:
        cluster.berth.put(URGENT_CLASS)
        await cluster.kruntimes.create(workflow_run("ci", a=job(2, 9), b=job(2, 9)))
        await cluster.run_for(1)
        await cluster.kruntimes.create(waiting)
        await cluster.stop_berth()
        await cluster.run_for(2)
        cluster.berth.pump()
        assert sum(bool(item.queued_as_of) for item in cluster.berth.service.state.items.values()) == want
