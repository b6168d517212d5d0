"""Gauges that are periodically computed from the state."""

import asyncio
from dataclasses import replace

import pytest

from berth_server.api.requests import ReleaseRequest
from berth_server.driver.loop import OWNER
from berth_server.inspection.gauges import refresh
from testkit.builders import run, runtime_pod
from testkit.calls.listing import listed
from testkit.harness import Harness
from testkit.pods import pod_json, stage


async def test_gauges_tell_what_the_state_is() -> None:
    """Each gauge reflects the state after a refresh, and not before."""
    small, gone = runtime_pod("p1", capacity={"runs": 1}), runtime_pod("gone")
    harness = await Harness(
        small,
        run("a", on=small),
        run("over", on=small),
        run("lost", on=gone, phase="Scheduled"),
        run("waits"),
    ).start()
    await harness.drive()
    assert harness.metric("berth_pending", queue="unschedulable") == 0
    refresh(harness.service)
    want = {
        "berth_overcommitted_candidates": 1,
        "berth_overcommits_total": 1,
        "berth_scheduled_on_missing_pod": 1,
        "berth_assumed": 0,
        "berth_leader": 1,
    }
    assert {name: harness.metric(name) for name in want} == want
    assert harness.metric("berth_pending", queue="unschedulable") == 1


async def test_too_much_for_a_moment_is_counted() -> None:
    """A former leader's write arrives late, and the overcommit ends before the next refresh."""
    p1 = runtime_pod("p1", capacity={"runs": 1})
    harness = await Harness(p1, run("a", on=p1), run("b")).start()
    await harness.set_status("Run", "b", phase="Scheduled", assignedPod="p1", assignedPodUID="ns/p1")
    harness.pump()
    await harness.set_status("Run", "a", phase="Succeeded")
    harness.pump()
    refresh(harness.service)
    assert harness.metric("berth_overcommitted_candidates") == 0
    assert harness.metric("berth_overcommits_total") == 1


async def test_what_a_list_shows_in_the_wrong_order_is_not_counted() -> None:
    """A paged list shows the newly assigned Run before it shows that the previous Run has ended."""
    p1 = runtime_pod("p1", capacity={"runs": 1})
    harness = await Harness(p1, run("a"), run("b", on=p1)).start()
    await harness.set_status("Run", "b", phase="Succeeded")
    await harness.set_status("Run", "a", phase="Scheduled", assignedPod="p1", assignedPodUID="ns/p1")
    harness.skip("Run")
    whole = await listed(harness.store, "Run")
    ended, assigned = sorted(whole.resources, key=lambda each: each.metadata.name, reverse=True)
    harness.service.ingest.replace(replace(whole, resources=[assigned], last=False))
    await harness.set_ready("p1", "False")
    harness.pump("Pod")
    assert list(harness.service.state.overcommits) == ["ns/p1"]
    harness.service.ingest.replace(replace(whole, resources=[ended], first=False))
    refresh(harness.service)
    assert harness.metric("berth_overcommits_total") == 0


@pytest.mark.parametrize(
    ("binder", "want_age"),
    [
        pytest.param(None, 0, id="only-a-hold"),
        pytest.param("caller", 7, id="the-holder-binds"),
        pytest.param("driver", 2, id="a-younger-bind-beside-the-hold"),
    ],
)
async def test_only_a_bind_can_look_stuck(binder, want_age):
    harness = await Harness(runtime_pod(), run("a"), run("b")).start()
    reservation = await harness.reserve("a", hold=60, owner="me")
    await harness.advance(5)
    harness.store.held = True
    binds = {None: harness.rest, "caller": lambda: harness.bind(reservation.id, owner="me"), "driver": harness.drive}
    binding = asyncio.create_task(binds[binder]())
    await harness.rest()
    await harness.advance(2)
    refresh(harness.service)
    binding.cancel()
    assert harness.metric("berth_binding_oldest_age_seconds") == want_age


async def test_the_oldest_reservation_has_an_age() -> None:
    """The age grows while a reservation exists, and is 0 when there is none."""
    harness = await Harness(runtime_pod(), run("a")).start()
    reservation = await harness.reserve("a", hold=60)
    await harness.advance(7)
    refresh(harness.service)
    assert harness.metric("berth_assumed_oldest_age_seconds") == 7
    assert await harness.service.release(ReleaseRequest(reservation.id, OWNER))
    refresh(harness.service)
    assert harness.metric("berth_assumed_oldest_age_seconds") == 0


async def test_gated_pods_of_this_scheduler_are_counted():
    pods = [pod_json("ours", gates=["a"]), pod_json("free"), pod_json("theirs", gates=["a"], scheduler="other")]
    harness = await stage(*pods)
    refresh(harness.service)
    assert harness.metric("berth_pending", queue="gated") == 1
