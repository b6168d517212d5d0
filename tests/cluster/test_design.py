"""The design of kruntimes' scheduler framework, section by section, as a real Berth server shows it from outside.

A driver takes each Pending Run from a queue, filters and scores the Runtime Pods, reserves capacity on the best one,
and binds the Run. The tests see only gRPC, the API server and `/metrics`, so they hold whatever the code looks like.
The last section has the places where Berth departs from the design, which docs/reference/differences.md lists.
"""

import asyncio
import os
import signal
from contextlib import aclosing
from functools import partial

import pytest
import pytest_asyncio

import berth
from berth_server.api.ports import ObjectRef
from testkit.builders import avoids, joins, term
from testkit.cluster.api import admin
from testkit.cluster.design import Servers, until
from testkit.cluster.faults import failing, hanging, resetting
from testkit.cluster.kruntimes import alive
from testkit.cluster.proxy import passing
from testkit.plugins.installing import install

pytestmark = [pytest.mark.cluster, pytest.mark.asyncio(loop_scope="module")]

ETL = {"app": "etl"}
CACHE = {"app": "cache"}
FITS = ""
FULL = "RuntimePodAvailability/InsufficientCapacity"
NOT_READY = "RuntimePodAvailability/RuntimePodNotReady"
NO_TARGET = "RunAffinity/UnsatisfiedRunAffinity"


@pytest.fixture
def config():
    """The server's configuration file. A test overrides it with a parameter of the same name."""
    return {}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def servers(session_cluster, tmp_path_factory):
    folder = tmp_path_factory.mktemp("design")
    install(folder, {"Failing": "testkit.plugins.samples:FailingScore"})
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
        async with admin(session_cluster) as api, aclosing(Servers(session_cluster, api, folder)) as made:
            yield made


@pytest_asyncio.fixture(loop_scope="module")
async def world(servers, config):
    async with servers.world(config) as made:
        yield made
        # Berth also checks all waiting Runs now and then, which would hide an event that fails to wake a Run.
        swept = {each.name: each.value for each in await made.samples() if each.labels.get("cause") == "sweep"}
        assert swept["berth_queue_activations_total"] == 0


def configured(**config):
    return pytest.mark.parametrize("config", [config], ids=["configured"])


def requests(**amounts):
    return {"resources": {"requests": amounts}}


# --- The queue and its wake-ups ---------------------------------------------------------------------------------------


async def add_a_pod(world):
    await world.pod("b", runs=1)


async def raise_the_capacity(world):
    larger = {"metadata": {"annotations": {"kruntimes.io/capacity.runs": "2"}}}
    await world.api.patch("Pod", world.namespace, "a", larger, status=False)


async def end_a_run(world):
    await world.finish("first")


@pytest.mark.parametrize(
    ("event", "want_pod", "want_source"),
    [
        pytest.param(add_a_pod, "b", "runtime_pod", id="a Pod becomes ready"),
        pytest.param(raise_the_capacity, "a", "runtime_pod", id="a Pod's capacity grows"),
        pytest.param(end_a_run, "a", "capacity_released", id="a Run ends"),
    ],
)
async def test_a_run_waits_until_an_event_wakes_it(world, event, want_pod, want_source):
    await world.pod("a", runs=1)
    await world.active_run("first", "a")
    await world.waiting_run("second")
    await event(world)
    assert await world.pod_of("second") == want_pod
    wakeups = await world.counts("pending_run_wakeups_total")
    assert wakeups.keys() == {f"pending_run_wakeups_total{{source={want_source}}}"}


async def test_an_event_wakes_only_the_runs_of_its_runtime(world):
    await world.waiting_run("other", runtime="node")
    await world.pod("a", runs=1)
    assert await world.counts("pending_run_wakeups_total") == {}


# --- The cycle --------------------------------------------------------------------------------------------------------


async def test_filter_score_reserve_and_bind_place_a_run(world):
    """Filter and Score change nothing, Reserve changes only Berth's memory, and Bind writes the Pod's name and UID."""
    await world.pod("empty", runs=0)
    await world.pod("small", runs=1)
    uid = await world.pod("large", runs=4)
    run = await world.own_run("run")

    filtered = await world.client.filter(run)
    assert {row.candidate.name for row in filtered.rows if row.feasible} == {"small", "large"}
    scores = await world.client.score(run)
    assert [row.candidate.name for row in scores.rows] == ["large", "small"]
    assert await world.reserved() == []

    reservation = await world.client.reserve(scores)
    assert await world.reserved() == ["run"]
    assert "assignedPod" not in await world.status("run")

    await world.client.bind(reservation)
    status = await world.status("run")
    assert (status["phase"], status["assignedPod"], status["assignedPodUID"]) == ("Scheduled", "large", uid)


# --- Filters ----------------------------------------------------------------------------------------------------------


async def test_a_pod_must_be_ready_and_have_all_that_the_run_requests(world):
    await world.pod("fits", runs=2, gpu=1)
    await world.pod("no-slot", runs=1, gpu=1)
    await world.pod("no-gpu", runs=2, gpu=1)
    await world.pod("unready", runs=2, gpu=1)
    await world.active_run("slot", "no-slot")
    await world.active_run("gpu", "no-gpu", **requests(gpu=1))
    await world.break_pod("unready", {"conditions": [{"type": "Ready", "status": "False"}]})
    want = {"fits": FITS, "no-slot": FULL, "no-gpu": FULL, "unready": NOT_READY}
    await until(partial(world.rejections, **requests(gpu=1)), want)


async def test_a_pod_needs_a_fresh_heartbeat(world):
    await world.pod("a", runs=1)
    await world.break_pod("a", alive())
    await until(world.rejections, {"a": "RuntimePodAvailability/StaleHeartbeat"})


async def test_a_bound_workspace_allows_only_its_pod(world):
    await world.pod("a", runs=1)
    await world.pod("b", runs=1)
    workspace = {"apiVersion": "kruntimes.io/v1alpha1", "kind": "PersistentWorkspace", "spec": {"runtime": "py"}}
    await world.api.create(workspace | {"metadata": {"namespace": world.namespace, "name": "w"}})
    await world.api.patch("PersistentWorkspace", world.namespace, "w", {"status": {"phase": "Bound", "boundPod": "b"}})
    want = {"a": "WorkspacePlacement/WorkspacePinned", "b": FITS}
    await until(partial(world.rejections, workspace={"name": "w"}), want)


async def test_the_first_filter_that_rejects_a_pod_gives_the_reason(world):
    """Neither Pod has a target of the affinity, but availability is checked first."""
    await world.pod("free", runs=1)
    await world.pod("full", runs=0)
    assert await world.rejections(affinity=joins(term(**CACHE))) == {"free": NO_TARGET, "full": FULL}


# --- Scores and the tie-break -----------------------------------------------------------------------------------------


async def test_the_least_loaded_pod_wins_by_its_fullest_resource_and_then_by_all(world):
    await world.pod("a", runs=10, gpu=1)  # with the Run, 10 % of the slots and 100 % of the GPUs
    await world.pod("b", runs=2, gpu=2)  # 50 % and 50 %
    await world.pod("c", runs=10, gpu=2)  # 10 % and 50 %
    rows = (await world.client.score(world.probe(**requests(gpu=1)))).rows
    assert [(row.candidate.name, row.total) for row in rows] == [("c", 100), ("b", 50), ("a", 0)]


async def test_the_total_is_the_sum_of_two_scores_from_0_to_100(world):
    """Neither score overrules the other, and a preference excludes no Pod."""
    await world.pod("busy", runs=2)
    await world.pod("idle", runs=8)
    await world.pod("near", runs=8)
    await world.active_run("cache", "busy", CACHE)
    await world.active_run("etl", "near", ETL)
    preferences = joins(preferred=[(10, term(**CACHE)), (8, term(**ETL))])
    rows = (await world.client.score(world.probe(affinity=preferences))).rows
    assert [(row.candidate.name, row.total, {each.plugin: each.weighted for each in row.scores}) for row in rows] == [
        ("near", 130, {"PreferredRunAffinity": 80, "LeastLoaded": 50}),
        ("busy", 100, {"PreferredRunAffinity": 100, "LeastLoaded": 0}),
        ("idle", 100, {"PreferredRunAffinity": 0, "LeastLoaded": 100}),
    ]


async def test_a_tie_goes_to_the_first_name_in_the_alphabet(world):
    for name in ("pod-9", "pod-10", "pod-2"):
        await world.pod(name, runs=1)
    for name, want_pod in (("first", "pod-10"), ("second", "pod-2"), ("third", "pod-9")):
        await world.run(name)
        assert await world.pod_of(name) == want_pod


# --- The life of a reservation ----------------------------------------------------------------------------------------


async def test_a_run_counts_once_from_its_reservation_to_its_end(world):
    """The reservation outlasts the write, until the watch shows the assignment that replaces it."""
    await world.pod("a", runs=2)
    run = await world.own_run("run")

    async def assert_one_slot_is_used():
        assert await world.rejections(**requests(runs=1)) == {"a": FITS}
        assert await world.rejections(**requests(runs=2)) == {"a": FULL}

    reservation = await world.client.reserve(run, "a")
    await assert_one_slot_is_used()

    world.servers.watch_flows.clear()
    await world.client.bind(reservation)
    await assert_one_slot_is_used()

    world.servers.watch_flows.set()
    await world.until_reserved([])
    await assert_one_slot_is_used()

    await world.finish("run")
    await until(partial(world.rejections, **requests(runs=2)), {"a": FITS})


async def test_of_two_reservations_for_the_last_slot_one_is_refused(world):
    await world.pod("a", runs=1)
    scores = [await world.client.score(await world.own_run(name)) for name in ("x", "y")]
    results = await asyncio.gather(*map(world.client.reserve, scores), return_exceptions=True)
    assert [each.reason for each in results if isinstance(each, berth.BerthError)] == ["RESERVATION_CONFLICT"]
    assert len(await world.reserved()) == 1
    assert await world.counts("reservation_conflicts_total") == {"reservation_conflicts_total{stage=reserve}": 1}


@pytest.mark.parametrize(
    "status",
    [{"phase": "Cancelled"}, {"phase": "Scheduled", "assignedPod": "elsewhere"}],
    ids=["it has ended", "it is assigned to another Pod"],
)
async def test_a_reservation_ends_when_its_run_no_longer_needs_it(world, status):
    await world.pod("a", runs=1)
    await world.client.reserve(await world.own_run("run"), "a")
    await world.api.patch("Run", world.namespace, "run", {"status": status})
    await until(world.rejections, {"a": FITS})


async def test_a_refused_bind_frees_the_capacity_at_once(world):
    await world.pod("a", runs=1)
    reservation = await world.client.reserve(await world.own_run("run"), "a")
    world.intercept_bind(failing(403))
    with pytest.raises(berth.BerthError):
        await world.client.bind(reservation)
    assert await world.rejections() == {"a": FITS}


# --- Failover ---------------------------------------------------------------------------------------------------------


async def test_a_new_leader_knows_the_assignments_and_the_waiting_runs_but_no_reservation(world):
    standby = await world.servers.start_standby()
    await world.pod("a", runs=2)
    await world.active_run("assigned", "a")
    await world.client.reserve(await world.own_run("reserved"), "a")
    await world.waiting_run("waiting")
    assert not standby.writes

    world.servers.leader.process.signal(signal.SIGTERM)
    await world.servers.use(standby)
    assert await world.pod_of("waiting") == "a"
    await world.until_reserved([])
    assert await world.rejections() == {"a": FULL}


# --- Affinity and seeding ---------------------------------------------------------------------------------------------


async def test_assigned_and_reserved_runs_are_both_targets(world):
    for name in ("assigned", "reserved", "empty"):
        await world.pod(name, runs=2)
    await world.active_run("x", "assigned", CACHE)
    await world.client.reserve(await world.own_run("y", CACHE), "reserved")

    together = await world.rejections(affinity=joins(term(**CACHE)))
    assert together == {"assigned": FITS, "reserved": FITS, "empty": NO_TARGET}
    apart = await world.rejections(affinity=avoids(term(**CACHE)))
    has_target = "RunAffinity/UnsatisfiedRunAntiAffinity"
    assert apart == {"assigned": has_target, "reserved": has_target, "empty": FITS}


async def test_the_first_run_of_a_cohort_may_go_anywhere_and_the_others_follow_it(world):
    await world.pod("a", runs=3)
    await world.pod("b", runs=3)
    cohort = {"labels": ETL, "affinity": joins(term(**ETL))}
    assert await world.rejections(**cohort) == {"a": FITS, "b": FITS}
    await world.client.reserve(await world.own_run("seed", **cohort), "b")
    await world.run("follower", **cohort)
    assert await world.pod_of("follower") == "b"


async def test_runs_that_require_only_each_other_both_wait(world):
    await world.pod("a", runs=2)
    assert "UnsatisfiedRunAffinity" in await world.waiting_run("etl", ETL, affinity=joins(term(**CACHE)))
    assert "UnsatisfiedRunAffinity" in await world.waiting_run("cache", CACHE, affinity=joins(term(**ETL)))


# --- Status -----------------------------------------------------------------------------------------------------------


async def test_the_message_of_a_waiting_run_counts_reasons_and_names_nothing(world):
    await world.pod("full", runs=0)
    await world.pod("free", runs=1)
    message = await world.waiting_run("run", affinity=joins(term(**CACHE)))
    reasons = "0/2 runtime pods: 1 InsufficientCapacity, 1 UnsatisfiedRunAffinity"
    assert message == f"{reasons}; waiting for available runtime pods"


@pytest.mark.parametrize(
    ("spec", "want_phase", "want_reason", "want_result"),
    [
        pytest.param(requests(gpu="500m"), "Failed", "InvalidResources", "invalid", id="an invalid request"),
        pytest.param(
            {"termination": {"mode": "Immediate"}}, "Cancelled", "Cancelled", "cancelled", id="a cancellation"
        ),
    ],
)
async def test_a_run_that_cannot_start_gets_a_complete_final_status(world, spec, want_phase, want_reason, want_result):
    await world.run("run", **spec)
    status = await world.until_phase("run", want_phase)
    conditions = {each["type"]: (each["status"], each["reason"]) for each in status["conditions"]}
    assert conditions["Running"] == conditions["Completed"] == ("False", want_reason)
    assert status["completionTime"]
    await until(world.counts, {f"sync_total{{result={want_result}}}": 1, "sync_duration_seconds_count": 1})


async def test_a_conflict_is_no_failure_of_the_run(world):
    """Someone edits the Run while its assignment is on the way, so the write fails and the Run is placed again."""
    await world.pod("a", runs=1)

    async def edit_first(exchange):
        edit = {"metadata": {"labels": ETL}}
        await world.api.patch("Run", world.namespace, "run", edit, status=False)
        await passing(exchange)

    world.intercept_bind(edit_first)
    await world.run("run")
    assert await world.pod_of("run") == "a"
    want = {
        "reservation_conflicts_total{stage=bind}": 1,
        "sync_total{result=conflict}": 1,
        "sync_total{result=scheduled}": 1,
        "sync_duration_seconds_count": 2,
        "run_queue_duration_seconds_count": 1,
    }
    await until(world.counts, want)


# --- Metrics ----------------------------------------------------------------------------------------------------------
# The tests above check `source`, `stage`, and the results `invalid`, `cancelled` and `conflict`.


async def test_the_metrics_of_a_run_that_waits_and_is_then_placed(world):
    await world.pod("a", runs=1)
    await world.pod("b", runs=0)
    await world.run("first")
    await world.pod_of("first")
    await world.waiting_run("second")
    await asyncio.sleep(1)  # the wait that the histogram must show
    await world.finish("first")
    want = {
        "sync_total{result=scheduled}": 2,
        "sync_total{result=no_pods}": 1,
        "no_pods_total": 1,
        # Three cycles rejected the Pod b, and one of them also the Pod a.
        "filter_rejections_total{plugin=RuntimePodAvailability,reason=InsufficientCapacity}": 4,
        "pending_run_wakeups_total{source=capacity_released}": 1,
        "sync_duration_seconds_count": 3,
        "run_queue_duration_seconds_count": 2,
    }
    await until(world.counts, want)

    seconds = await world.counts("_sum")
    assert seconds["run_queue_duration_seconds_sum"] >= 1
    assert seconds["sync_duration_seconds_sum"] > 0
    labels = {value for each in await world.samples() for value in each.labels.values()}
    assert not labels & {world.namespace, "py", "a", "b", "first", "second"}


async def test_another_failure_of_a_bind_is_an_error_and_no_conflict(world):
    await world.pod("a", runs=1)
    world.intercept_bind(failing(403))
    await world.run("run")
    want = {
        "sync_total{result=error}": 1,
        "sync_total{result=scheduled}": 1,
        "sync_duration_seconds_count": 2,
        "run_queue_duration_seconds_count": 1,
    }
    await until(world.counts, want)


# --- Where Berth departs from the design, on purpose ------------------------------------------------------------------


async def test_the_oldest_run_gets_a_free_slot(world):
    """The design leaves the order to the sequence of events."""
    await world.waiting_run("z-older")
    await asyncio.sleep(1)  # a creationTimestamp has whole seconds
    await world.waiting_run("a-newer")
    await world.pod("a", runs=1)
    assert await world.pod_of("z-older") == "a"


async def test_a_pod_whose_runs_keep_failing_is_used_last(world):
    """In the design, it is the emptiest Pod, and so gets the next Run too."""
    await world.pod("a", runs=2)
    await world.pod("b", runs=2)
    for name in ("x", "y", "z"):
        await world.active_run(name, "a")
        await world.api.patch("Run", world.namespace, name, {"status": {"phase": "Failed"}})
    await world.run("next")
    assert await world.pod_of("next") == "b"


async def test_a_pod_on_a_cordoned_node_is_used_last(world):
    """The design does not look at Nodes."""
    node = f"{world.namespace}-leaving"
    await world.api.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": node}})
    try:
        await world.pod("a", node=node, runs=2)
        await world.pod("b", runs=2)

        async def chosen():
            return (await world.client.score(world.probe())).chosen.name

        await until(chosen, "a")
        await world.api.patch("Node", "", node, {"spec": {"unschedulable": True}}, status=False)
        await until(chosen, "b")
    finally:
        await world.api.delete(ObjectRef("Node", "", node))


async def test_an_event_that_cannot_help_wakes_no_run(world):
    """In the design, the end of a Run wakes all Pending Runs of its runtime."""
    await world.pod("a", runs=1)
    await world.active_run("first", "a")
    await world.waiting_run("needs-a-gpu", **requests(gpu=1))
    await world.finish("first")
    await until(world.rejections, {"a": FITS})
    assert await world.counts("pending_run_wakeups_total") == {}


async def test_equal_runs_count_as_one_wake_up(world):
    """The design counts each Run."""
    await world.pod("a", runs=1)
    await world.active_run("first", "a")
    for name in ("x", "y", "z"):
        await world.waiting_run(name)
    await world.finish("first")
    want = {"pending_run_wakeups_total{source=capacity_released}": 1}
    await until(partial(world.counts, "pending_run_wakeups_total"), want)


async def test_a_new_target_wakes_the_run_that_requires_it(world):
    """The design has no such event."""
    await world.pod("a", runs=2)
    await world.waiting_run("follower", affinity=joins(term(**CACHE)))
    await world.run("target", CACHE)
    assert await world.pod_of("follower") == "a"


async def test_an_unknown_operator_lets_the_run_wait(world):
    """The design fails every Run with invalid data."""
    selector = {"matchExpressions": [{"key": "app", "operator": "Resembles", "values": ["etl"]}]}
    assert "Resembles" in await world.waiting_run("run", affinity=joins(term() | {"labelSelector": selector}))


async def test_anti_affinity_and_sessions_also_keep_new_runs_away(world):
    """The design has no filter that asks what the Runs on a Pod allow."""
    await world.pod("a", runs=2)
    await world.pod("b", runs=2)
    await world.active_run("shy", "a", affinity=avoids(term(**ETL)))
    await world.active_run("session", "b", mode={"session": {}})
    want = {"a": "ExistingRunAntiAffinity/ExistingRunAntiAffinity", "b": "SessionIsolation/HeldBySession"}
    assert await world.rejections(ETL) == want


@configured(queue={"reserveAfter": "1s"})
async def test_free_capacity_is_reserved_for_a_large_run_that_has_waited_long(world):
    """In the design, small Runs can take each slot as it becomes free."""
    await world.pod("a", runs=2)
    await world.active_run("small", "a")
    await world.waiting_run("large", **requests(runs=2))
    await until(world.rejections, {"a": "RuntimePodStandingReservations/ReservedForWaiting"})


@configured(profiles=[{"name": "default", "plugins": {"LeastLoaded": {"weight": 3}}}])
async def test_the_weights_can_be_configured(world):
    """The design fixes them at 1."""
    await world.pod("a", runs=1)
    (row,) = (await world.client.score(world.probe())).rows
    assert row.total == 300


@configured(profiles=[{"name": "default", "plugins": {"Failing": {}}}])
async def test_the_error_of_a_score_plugin_shows_in_the_status(world):
    """As in the design, nothing is reserved. But the design also writes no status."""
    await world.pod("a", runs=1)
    await world.pod("b", runs=1)
    assert "plugin Failing" in await world.waiting_run("run")
    assert await world.reserved() == []
    assert "sync_total{result=selection_error}" in await world.counts()


async def test_the_reservation_of_a_caller_expires(world):
    """The design needs no expiry, because only the scheduler itself reserves."""
    await world.pod("a", runs=1)
    await world.client.reserve(await world.own_run("reserved"), "a", hold=3)
    await world.run("next")
    assert await world.pod_of("next") == "a"


async def test_a_bind_without_an_answer_keeps_its_reservation(world):
    """The design frees it after any failure. But this write can still arrive, and would then overcommit the Pod."""
    await world.pod("a", runs=1)
    reservation = await world.client.reserve(await world.own_run("run"), "a")
    is_settling = asyncio.Event()

    async def hang(exchange):
        is_settling.set()
        await hanging(exchange)

    world.intercept_bind(resetting)
    world.servers.leader.proxy.on(lambda request: request.method == "PATCH", hang, times=100)
    binding = asyncio.create_task(world.client.bind(reservation))
    await is_settling.wait()
    assert await world.rejections() == {"a": FULL}
    binding.cancel()
    await asyncio.gather(binding, return_exceptions=True)


async def test_a_recreated_pod_starts_empty(world):
    """The design counts the use of a Pod by its name."""
    await world.pod("a", runs=1)
    await world.active_run("run", "a")
    await world.delete_pod("a")
    await world.pod("a", runs=1)
    assert await world.rejections() == {"a": FITS}


@configured(kinds={"run": {"poolMetrics": 1}})
async def test_optional_gauges_name_the_runtime(world):
    """The design allows no name in any label."""
    await world.waiting_run("run")

    async def gauges():
        return [(each.labels, each.value) for each in await world.samples() if each.name == "berth_pool_waiting_runs"]

    await until(gauges, [({"runtime_namespace": world.namespace, "runtime": "py"}, 1)])
