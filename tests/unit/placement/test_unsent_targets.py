"""No Run is bound on the strength of a reservation whose bind has not been sent."""

import asyncio
from contextlib import suppress

import pytest

from berth_server.api.errors import KEPT, PlacementError
from berth_server.api.requests import (
    BindGroupRequest,
    BindRequest,
    GroupRef,
    ReserveGroupRequest,
    ScoreRequest,
    WaitRequest,
)
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from berth_server.inspection.replay.dump import _list_queue
from berth_server.queue.wait import WaitReason
from berth_server.state.kept_places import KeepCause
from testkit.builders import joins, run, runtime_pod, term
from testkit.groups.group_objects import member_run, pod_group, stage
from testkit.harness import Harness

CACHE = run("cache", labels={"app": "cache", "berth.dev/placed-by": "me"})
NEEDS_CACHE = {"affinity": joins(term(app="cache"))}


@pytest.mark.parametrize("is_gang", [False, True], ids=["a Run", "a gang"])
@pytest.mark.parametrize("is_cache_bound", [True, False], ids=["bound", "released"])
async def test_the_driver_starts_a_worker_only_after_a_callers_cache(is_cache_bound, is_gang):
    harness = await stage(runtime_pod(), CACHE)
    cache = await harness.reserve("cache", owner="me")
    workers = [pod_group("g", 1), member_run("worker", **NEEDS_CACHE)] if is_gang else [run("worker", **NEEDS_CACHE)]
    for each in workers:
        harness.put(each)
    harness.pump()
    await harness.drive()
    assert harness.placements() == {}
    assert harness.metric("kruntimes_scheduler_sync_total", result="error") == 0  # an alert watches it

    if is_cache_bound:
        await harness.bind(cache.id, owner="me")
    await harness.advance(10 if is_cache_bound else 60)
    await harness.drive()
    assert set(harness.placements()) == ({"ns/cache", "ns/worker"} if is_cache_bound else set())


@pytest.mark.parametrize("is_gang", [False, True], ids=["a Run", "a gang"])
async def test_another_caller_keeps_its_place_until_the_target_is_bound(is_gang):
    workers = [pod_group("g", 1), member_run("worker", **NEEDS_CACHE)] if is_gang else [run("worker", **NEEDS_CACHE)]
    harness = await stage(runtime_pod(), CACHE, *workers)
    cache = await harness.reserve("cache", owner="me")
    group = GroupRef("PodGroup", "ns", "g", "")
    if is_gang:
        await harness.service.reserve_group(ReserveGroupRequest(group, "you", hold=30))
    else:
        worker = await harness.reserve("worker", owner="you")

    async def bind_worker():
        if is_gang:
            await harness.service.bind_group(BindGroupRequest(group, "you"))
        else:
            await harness.bind(worker.id, owner="you")

    with pytest.raises(PlacementError, match="reserved, but not bound yet") as raised:
        await bind_worker()
    assert KEPT in raised.value.metadata
    await harness.bind(cache.id, owner="me")
    await bind_worker()
    assert set(harness.placements()) == {"ns/cache", "ns/worker"}


@pytest.mark.parametrize(
    ("others", "owner"),
    [
        pytest.param([], "me", id="one caller holds both"),
        pytest.param([run("old", labels={"app": "cache"}, on=runtime_pod())], "you", id="another target is bound"),
    ],
)
async def test_a_reserved_target_does_not_hold_back_a_run(others, owner):
    harness = await Harness(runtime_pod(capacity={"runs": 8}), CACHE, run("worker", **NEEDS_CACHE), *others).start()
    await harness.reserve("cache", owner="me")
    worker = await harness.reserve("worker", owner=owner)
    await harness.bind(worker.id, owner=owner)
    assert "ns/worker" in harness.placements()


@pytest.mark.parametrize(
    ("slots", "want"),
    [pytest.param(4, "ns/p2", id="the bound target has room"), pytest.param(1, None, id="it has none")],
)
@pytest.mark.parametrize("driver", [Driver, FourCallDriver])
async def test_the_driver_prefers_a_bound_target_to_one_that_a_caller_holds(driver, slots, want):
    harness = await with_a_held_and_a_bound_cache(slots, driver=driver)
    await harness.drive()
    assert harness.placements().get("ns/worker") == want


@pytest.mark.parametrize("chosen_only", [False, True], ids=["with rows", "chosen only"])
@pytest.mark.parametrize(("is_popped", "want"), [(True, "p2"), (False, "p1")], ids=["for a driver", "for a caller"])
async def test_score_chooses_what_plan_reserves(is_popped, want, chosen_only):
    harness = await with_a_held_and_a_bound_cache(4)
    popped = await harness.service.pop(max_items=9, wait=0) if is_popped else ()
    attempt_id = next((each.attempt_id for each in popped if each.item.name == "worker"), "")
    scored = await harness.service.score(ScoreRequest(harness.run("worker"), chosen_only=chosen_only))
    planned = await harness.plan("worker", attempt_id=attempt_id)
    assert scored.chosen.name == planned.reservation.candidate.name == want


async def with_a_held_and_a_bound_cache(slots, **options):
    """A caller holds a cache on p1, which scores best. Another one is bound to p2, which has these slots."""
    busy = runtime_pod("p2", capacity={"runs": slots})
    bound = run("old", labels={"app": "cache"}, on=busy)
    objects = runtime_pod("p1", capacity={"runs": 8}), busy, bound, CACHE, run("worker", **NEEDS_CACHE)
    harness = await Harness(*objects, **options).start()
    await harness.reserve("cache", "p1", owner="me")
    return harness


@pytest.mark.parametrize("is_callers", [True, False], ids=["a caller holds the target", "another driver does"])
async def test_a_driver_does_not_keep_the_places_of_a_refused_gang(is_callers):
    cache = CACHE if is_callers else run("cache", labels={"app": "cache"})
    harness = await stage(runtime_pod(), cache)
    if is_callers:
        await harness.reserve("cache", owner="me")
        await harness.drive()
    else:
        (other,) = await harness.service.pop(max_items=1, wait=0)
        await harness.plan("cache", attempt_id=other.attempt_id)
    harness.put(pod_group("g", 1))
    harness.put(member_run("worker", **NEEDS_CACHE))
    harness.pump()

    (popped,) = await harness.service.pop(max_items=1, wait=0)
    group = GroupRef("PodGroup", "ns", "g", popped.item.uid)
    await harness.service.reserve_group(ReserveGroupRequest(group, "driver", attempt_id=popped.attempt_id))
    with pytest.raises(PlacementError, match="reserved, but not bound yet") as raised:
        await harness.service.bind_group(BindGroupRequest(group, "driver", popped.attempt_id))
    assert not raised.value.passing  # an SDK would repeat the call until its deadline
    assert set(harness.service.reader.state.reserved) == {"ns/cache"}

    await harness.service.done(popped.attempt_id)
    (row,) = [row for row in await _list_queue(harness.service) if row.entry.is_group]
    waits = (WaitReason.AWAITS_TARGET, "it requires a Run that is reserved, but not bound yet")
    assert (row.wait_reason, row.message) == (waits if is_callers else (None, ""))


async def worker_awaits_cache(is_gang, *later):
    """The worker has been refused the only slot beside the cache. Return the harness and the cache's reservation."""
    harness = await stage(runtime_pod(capacity={"runs": 2}), CACHE)
    cache = await harness.reserve("cache", owner="me", hold=300)
    workers = [pod_group("g", 1), member_run("worker", **NEEDS_CACHE)] if is_gang else [run("worker", **NEEDS_CACHE)]
    for each in [*workers, *later]:
        harness.put(each)
        harness.pump()
        await harness.drive()
    return harness, cache


@pytest.mark.parametrize("is_gang", [False, True], ids=["a Run", "a gang"])
@pytest.mark.parametrize("seconds", [0, 45], ids=["at once", "after several retries"])
@pytest.mark.parametrize(
    ("is_bound", "want"), [(True, {"cache", "worker"}), (False, {"a", "b"})], ids=["bound", "released"]
)
async def test_a_worker_keeps_its_slot_exactly_until_its_targets_reservation_ends(is_bound, want, seconds, is_gang):
    harness, cache = await worker_awaits_cache(is_gang, run("a"), run("b"))
    for _ in range(seconds):
        await harness.advance(1)
        await harness.drive()
    assert harness.placements() == {}
    if is_bound:
        await harness.bind(cache.id, owner="me")
    else:
        await harness.delete("Run", "cache")
    harness.pump()
    await harness.drive()
    assert set(harness.placements()) == {f"ns/{name}" for name in want}


async def test_a_deleted_worker_frees_its_slot():
    harness, _ = await worker_awaits_cache(False, run("later"))
    assert [record.value.cause for record in harness.service.state.kept_places.records()] == [KeepCause.TARGET]
    await harness.delete("Run", "worker")
    harness.pump()
    await harness.drive()
    assert set(harness.placements()) == {"ns/later"}


async def test_no_slot_is_kept_for_an_outside_caller_whose_bind_is_refused():
    by_you = {"berth.dev/placed-by": "you"}
    harness = await stage(runtime_pod(capacity={"runs": 2}), CACHE, run("worker", labels=by_you, **NEEDS_CACHE))
    await harness.reserve("cache", owner="me")
    with pytest.raises(PlacementError, match="reserved, but not bound yet"):
        await harness.bind_target("worker")
    harness.put(run("later"))
    harness.pump()
    await harness.drive()
    assert set(harness.placements()) == {"ns/later"}


@pytest.mark.parametrize("is_gang", [False, True], ids=["Runs", "a gang"])
@pytest.mark.parametrize(
    ("owner", "want"), [("me", True), ("you", False)], ids=["the cache's holder", "another caller"]
)
async def test_workers_keep_no_slot_from_a_holder_that_waits_for_one_before_it_binds(owner, want, is_gang):
    pods = runtime_pod(capacity={"runs": 3}), runtime_pod("p2", capacity={"runs": 9})
    harness = await stage(*pods, CACHE, run("index", labels={"berth.dev/placed-by": owner}, **NEEDS_CACHE))
    await harness.reserve("cache", "p1", owner="me", hold=300)
    worker = member_run if is_gang else run
    for each in [pod_group("g", 2), worker("w1", **NEEDS_CACHE), worker("w2", **NEEDS_CACHE)]:
        harness.put(each)
    harness.pump()
    await harness.drive()

    call = asyncio.create_task(harness.service.wait_for_reservation(WaitRequest(harness.run("index"), owner, 600)))
    for _ in range(12):
        await harness.advance(1)
        await harness.drive()
    assert (call.done() and bool(call.result().reservations), harness.placements()) == (want, {})
    call.cancel()


@pytest.mark.parametrize("is_gang", [False, True], ids=["Runs", "a gang"])
@pytest.mark.parametrize("call", ["plan", "reserve"])
@pytest.mark.parametrize(
    ("owner", "want"), [("me", True), ("you", False)], ids=["the cache's holder", "another caller"]
)
async def test_workers_yield_only_the_slot_that_their_targets_holder_asks_for(owner, want, call, is_gang):
    pods = runtime_pod(capacity={"runs": 3}), runtime_pod("p2", capacity={"runs": 9})
    harness = await stage(*pods, CACHE, run("index", labels={"berth.dev/placed-by": owner}, **NEEDS_CACHE))
    cache = await harness.reserve("cache", "p1", owner="me", hold=300)
    worker = member_run if is_gang else run
    for each in [pod_group("g", 1), worker("w1", **NEEDS_CACHE), worker("w2", **NEEDS_CACHE)]:
        harness.put(each)
    harness.pump()
    await harness.drive()

    with suppress(PlacementError):
        await (harness.plan("index", owner=owner) if call == "plan" else harness.reserve("index", "p1", owner=owner))
    assert len(harness.reservations) == (2 if want else 1)

    harness.put(run("later", labels={"berth.dev/placed-by": "other"}))
    harness.pump()
    await harness.drive()
    with pytest.raises(PlacementError):
        await harness.reserve("later", "p1", owner="other")
    await harness.bind(cache.id, owner="me")
    await harness.drive()
    assert len(harness.placements()) == (2 if want else 3)


@pytest.mark.parametrize("is_gang", [False, True], ids=["a Run", "a gang"])
@pytest.mark.parametrize("waits_in_line", [False, True], ids=["plans", "waits in line"])
@pytest.mark.parametrize("has_ended", [False, True], ids=["lasts", "has ended"])
async def test_an_unrelated_reservation_on_the_pod_costs_a_worker_no_slot(has_ended, waits_in_line, is_gang):
    by_you = {"berth.dev/placed-by": "you"}
    pods = runtime_pod(capacity={"runs": 3}), runtime_pod("p2", capacity={"runs": 9})
    harness = await stage(*pods, CACHE, run("other", labels=by_you))
    cache = await harness.reserve("cache", "p1", owner="me", hold=300)
    await harness.reserve("other", "p1", owner="you", hold=300)
    for each in [pod_group("g", 1), (member_run if is_gang else run)("worker", **NEEDS_CACHE)]:
        harness.put(each)
    harness.pump()
    await harness.drive()

    if has_ended:
        await harness.delete("Run", "other")
    calls = []
    for name in ("x", "y"):
        harness.put(run(name, labels=by_you, **NEEDS_CACHE))
        harness.pump()
        request = WaitRequest(harness.run(name), "you", 600)
        call = harness.service.wait_for_reservation(request) if waits_in_line else harness.plan(name, owner="you")
        calls.append(asyncio.create_task(call))
        await harness.rest()
    for _ in range(12):
        await harness.advance(1)
        await harness.drive()

    await harness.bind(cache.id, owner="me")
    await harness.drive()
    assert set(harness.placements()) == {"ns/cache", "ns/worker"}
    for call in calls:
        call.cancel()


async def test_a_holder_may_bind_another_run_to_the_slot_of_its_targets_worker():
    harness, _cache = await worker_awaits_cache(False, run("index", labels={"berth.dev/placed-by": "me"}))
    harness.put(runtime_pod("p2", capacity={"runs": 9}))  # so that two slots are within the caller's limit
    harness.pump()
    await harness.service.bind(BindRequest((harness.run("index"), harness.pod("p1")), "me"))
    assert set(harness.placements()) == {"ns/index"}


async def test_the_slot_stays_kept_between_the_targets_bind_and_the_workers_attempt():
    harness, cache = await worker_awaits_cache(False, run("later", labels={"berth.dev/placed-by": "you"}))
    await harness.bind(cache.id, owner="me")
    harness.pump()
    with pytest.raises(PlacementError):
        await harness.bind_target("later")
    await harness.drive()
    assert set(harness.placements()) == {"ns/cache", "ns/worker"}
