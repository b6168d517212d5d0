"""Simulate: existing objects as steps, templates, limits, bad requests, and concurrent changes to the cluster."""

import asyncio
import gc
from typing import Any

import pytest
from google.protobuf.json_format import ParseDict

import berth
from berth import whatif
from berth.v1 import simulation_pb2 as pb
from berth_server.api.errors import PlacementError, Reason
from berth_server.inspection.simulate import limits
from berth_server.inspection.simulate.simulator import AT_ONCE
from berth_server.objects.steps import STEP_SECONDS
from berth_server.rpc.codec.simulation import simulate_request
from berth_server.state.fork import Fork
from testkit.builders import Json, run, runtime_pod
from testkit.calls.simulating import placements, simulate
from testkit.fakes.clock import no_pause
from testkit.forecasting.mixed_cluster import CLUSTER, NEW_GANG, P1, WAITING_GANG
from testkit.groups.group_objects import member_pod, pod_group, stage
from testkit.harness import Harness
from testkit.pods import node_json, pod_json
from testkit.sampling import sampled

ROOMY = runtime_pod("p1", capacity={"runs": 50})
RUNS, PODS = whatif.step(run("new"), "max"), whatif.step(pod_json("new"), "max")


def owner(kind: str, **spec: Any) -> Json:
    """Build a controller of Pods that take one CPU each."""
    return {"kind": kind, "metadata": {"namespace": "ns"}, "spec": {"template": {"spec": pod_json()["spec"]}, **spec}}


@pytest.mark.parametrize(
    ("steps", "changes", "want"),
    [
        pytest.param(["ns/waits", "ns/waits", RUNS], [], [{"p1": 1}, {}, {}], id="a-waiting-item-is-placed-once"),
        pytest.param(["ns/busy", RUNS], [], [{}, {"p1": 1}], id="an-assigned-item-stays"),
        pytest.param([whatif.step("ns/busy", "max")], [], [{"p1": 1}], id="copies-of-an-assigned-item"),
        pytest.param([run("busy", on=P1), RUNS], [], [{"p1": 1}, {}], id="a-manifest-is-new-whatever-its-uid"),
        pytest.param(
            ["ns/busy", RUNS], [whatif.without("ns/busy")], [{"p1": 1}, {"p1": 1}], id="a-removed-item-is-placed-anew"
        ),
        pytest.param([RUNS], [whatif.without(whatif.node("n1"))], [{}], id="a-node-takes-its-runtime-pods-along"),
        pytest.param(
            [PODS], [whatif.without(berth.composite_pod_group("top", namespace="ns"))], [{"n1": 4}], id="without-a-tree"
        ),
        pytest.param(
            [WAITING_GANG, WAITING_GANG, PODS], [], [{"n1": 2}, {}, {"n1": 1}], id="a-waiting-group-is-placed-once"
        ),
        pytest.param([berth.pod("g-1", namespace="ns")], [], [{"n1": 2}], id="a-member-stands-for-its-tree"),
        pytest.param([NEW_GANG, member_pod("late", "new")], [], [{"n1": 2}, {"n1": 1}], id="joining-an-earlier-step"),
        pytest.param([owner("Deployment", replicas=2)], [], [{"n1": 2}], id="replicas"),
        pytest.param([owner("Deployment", replicas=0)], [], [{}], id="no-replicas"),
        pytest.param([owner("Job", parallelism=4)], [], [{"n1": 3}], id="parallelism"),
        pytest.param(
            [owner("Job", parallelism=4, scheduling={"schedulingPolicy": {"gang": {}}})], [], [{}], id="a-gang-job"
        ),
        pytest.param(
            [PODS],
            [whatif.add(whatif.node(), 1, {"cpu": "1500m"})] * 2,
            [{"n1": 3, "n1-new-1": 1, "n1-new-2": 1}],
            id="typical-nodes",
        ),
    ],
)
async def test_steps(steps: list[whatif.StepLike], changes: list[pb.ClusterChange], want: list[dict[str, int]]) -> None:
    """Each step sees the changes and the steps before it."""
    assert [placements(each) for each in await simulate(await stage(*CLUSTER), *steps, changes=changes)] == want


async def test_reserved_room_is_taken_until_its_candidate_goes() -> None:
    """When its candidate is removed, the reserved item is placed again."""
    harness, p1 = await stage(*CLUSTER), whatif.runtime_pod("p1", namespace="ns")
    await harness.reserve("waits")
    assert [each.reason for each in await simulate(harness, run(), "ns/waits")] == ["InsufficientCapacity", "Assigned"]
    (moved,) = await simulate(harness, "ns/waits", changes=[whatif.add(p1), whatif.without(p1)])
    assert placements(moved) == {"p1-new-1": 1}


@pytest.mark.parametrize("what", [pytest.param(pod_json(), id="items"), pytest.param(NEW_GANG, id="trees")])
async def test_limits_give_a_lower_bound(what: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Covers both the size limit and the deadline."""
    monkeypatch.setattr(limits, "MAX_PLACED", 6)
    harness = await stage(node_json(cpu="99"))
    full, later = await simulate(harness, whatif.step(what, "max"), what)
    (late,) = await simulate(harness, what, deadline=harness.clock.monotonic())
    assert placements(full) == {"n1": 6}
    assert [(each.reason, each.fits) for each in (full, later, late)] == [
        ("LimitReached", fits) for fits in (True, False, False)
    ]


async def until_forked() -> None:
    """With a negative STEP_SECONDS, a simulation of one step yields once to decode it and once to look it up."""
    for _ in range(3):
        await asyncio.sleep(0)


async def test_the_cluster_moves_on_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    """The event loop runs between any two copies, but the result reflects a single snapshot."""
    monkeypatch.setattr("berth_server.objects.steps.STEP_SECONDS", -STEP_SECONDS)
    harness = await stage(ROOMY, *(run(f"r{number}", on=ROOMY) for number in range(10)))
    running, turns = asyncio.create_task(simulate(harness, RUNS)), 0
    await until_forked()
    for uid in list(harness.service.state.items):
        harness.service.state.remove_item(uid)
    harness.service.state.remove_candidate("ns/p1")
    while not running.done():
        await asyncio.sleep(0)
        turns += 1
    assert turns > running.result()[0].placed == 40


@pytest.mark.parametrize("running", [0, 1, 2], ids=["none-runs", "one-runs", "two-run"])
async def test_members_that_run_already_are_not_requested(running):
    stored = [member_pod(f"m-{at}", "g", on="n1") for at in range(running)]
    given = berth.inline_group(pod_group("g", 3), *(member_pod(f"m-{at}", "g") for at in range(3)))
    (result,) = await simulate(await stage(node_json("n1", cpu="4"), pod_group("g", 3), *stored), given)
    assert (result.fits, result.items_placed, result.items_requested) == (True, 3 - running, 3 - running)


def open_forks() -> list[Fork]:
    return [each for each in gc.get_objects() if type(each) is Fork and vars(each)]


async def test_forks_are_few_and_freed_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Forks are freed without the garbage collector, including those of cancelled calls."""
    monkeypatch.setattr("berth_server.objects.steps.STEP_SECONDS", -STEP_SECONDS)
    harness = await stage(ROOMY)
    gc.collect()  # the tracebacks of earlier tests
    calls = [asyncio.create_task(simulate(harness, RUNS)) for _ in range(AT_ONCE + 3)]
    await until_forked()
    forks = open_forks()
    for call in calls[:-1]:
        call.cancel()
    assert (await calls[-1])[0].placed == 50
    assert [vars(each) for each in forks] == [{}] * AT_ONCE


@pytest.mark.parametrize("preempt", [False, True], ids=["plain", "preempting"])
@pytest.mark.parametrize(
    ("step", "changes"),
    sampled(
        [
            pytest.param(PODS, [], id="pods"),
            pytest.param(whatif.step(NEW_GANG), [], id="a-new-gang"),
            pytest.param(whatif.step(NEW_GANG, "max"), [], id="gangs-until-full"),
            pytest.param(whatif.step(WAITING_GANG), [], id="an-existing-gang"),
            pytest.param(whatif.step(WAITING_GANG), [whatif.add(whatif.node("n1"))], id="an-added-node"),
            pytest.param(PODS, [whatif.drain(whatif.node("n1"))], id="a-drained-node"),
        ]
    ),
)
async def test_no_cycle_keeps_a_fork_or_its_copy_alive(request, step, changes, preempt):
    harness = await stage(*CLUSTER)
    question = await simulate_request(
        pb.SimulateRequest(steps=[step], changes=changes, preempt=preempt), no_pause(), deadline=None
    )
    gc.collect()
    gc.disable()
    request.addfinalizer(gc.enable)
    await harness.inspector.simulate(question)
    assert not open_forks()


async def test_a_follower_answers_if_any_replica_will_do() -> None:
    """The response states that it does not include reservations."""
    harness = await Harness(P1, leader=False).start()
    with pytest.raises(PlacementError) as caught:
        await simulate(harness, RUNS)
    assert caught.value.reason is Reason.NOT_LEADER
    request = ParseDict({"read": {"consistency": "CONSISTENCY_ANY"}}, pb.SimulateRequest(steps=[RUNS]))
    answer = await harness.inspector.simulate(await simulate_request(request, no_pause(), deadline=None))
    assert (answer.results[0].placed, answer.snapshot.reservations_included) == (2, False)


@pytest.mark.parametrize(
    ("steps", "change", "want"),
    [
        pytest.param([], None, "steps: must have 1 to 100", id="no-steps"),
        pytest.param([pb.SimulationStep()], None, "steps[0].item: must hold", id="empty-step"),
        pytest.param([whatif.step(run(), 10**6)], None, "steps[0].count: must be 0 to 50000", id="too-many"),
        pytest.param(
            [whatif.step(WAITING_GANG, 2)], None, "steps[0].count: copies of a group", id="copies-of-a-named-group"
        ),
        pytest.param(
            [NEW_GANG, whatif.step(NEW_GANG, 2)],
            None,
            "steps[1].count: PodGroup ns/new exists",
            id="copies-of-a-taken-name",
        ),
        pytest.param(
            [whatif.step(member_pod("m"), "max")], None, "steps[0].count: must be a number", id="filling-a-group"
        ),
        pytest.param([node_json()], None, "steps[0].item.manifest.kind: Node can't be placed", id="other-kind"),
        pytest.param([RUNS], pb.ClusterChange(), "changes[0]: must hold a change", id="unknown-change"),
        pytest.param([RUNS], whatif.without("ns/x"), "there is no Run x", id="unknown-item"),
        pytest.param([RUNS], whatif.without(run()), "changes[0].without_item: must be a run", id="without-a-manifest"),
        pytest.param([RUNS], whatif.cordon(whatif.node("x")), "none of the nodes is named x", id="unknown-node"),
        pytest.param([PODS], whatif.add(whatif.node(), 5001), "changes: must add at most", id="too-many-nodes"),
        pytest.param(
            [RUNS], whatif.add(whatif.node()), "changes[0].add.like.name: the steps use 0 pools", id="no-such-pool"
        ),
        pytest.param(
            [PODS], whatif.resize(whatif.node("n1"), {"cpu": "-1"}), "changes[0].resize.capacity[cpu]: ", id="negative"
        ),
        pytest.param(
            [PODS],
            whatif.resize(whatif.node("n1"), {"gpu": 1}),
            "changes[0].resize.capacity[gpu]: ",
            id="no-resource-of-nodes",
        ),
    ],
)
async def test_bad_requests(steps: list[whatif.StepLike], change: pb.ClusterChange | None, want: str) -> None:
    """The error message names the field."""
    with pytest.raises(PlacementError) as caught:
        await simulate(await stage(*CLUSTER), *steps, changes=[] if change is None else [change])
    assert caught.value.message.startswith(want)
