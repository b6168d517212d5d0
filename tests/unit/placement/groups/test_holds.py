"""ReserveGroup, BindGroup and ReleaseGroup for a slow caller: a group's hold is kept or dropped as a whole."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import count

import pytest

from berth_server.api.errors import Reason
from berth_server.api.group_results import GroupOutcome
from berth_server.api.ports import RefusedError
from berth_server.api.requests import (
    BindRequest,
    PlanGroupRequest,
    ReleaseGroupRequest,
    ReleaseRequest,
)
from berth_server.api.results import BindOutcome
from berth_server.config.file import ReservationsConfig
from berth_server.placement.binding.group_binder import AT_ONCE
from testkit.builders import run
from testkit.calls.errors import reason_of
from testkit.groups.calls import GROUP, ME, bind, reserve
from testkit.groups.group_objects import RACK, composite, gang, member_pod, member_run, pod_group, room, stage
from testkit.groups.members import KINDS, Members, Pods
from testkit.harness import Harness
from testkit.pods import node_json, pod_json

Step = Callable[[Harness], Awaitable[object]]


async def release(harness: Harness, owner: str = ME, *, of_others: bool = False) -> int:
    return await harness.service.release_group(ReleaseGroupRequest(GROUP, owner, of_others))


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.kind)
async def test_every_call_can_be_repeated(kind: Members) -> None:
    """A retry renews the hold or reports the bind, before and after the watch shows it, despite unrelated changes."""
    harness = await stage(pod_group(key=RACK), kind.member("a"), kind.member("b"), *kind.place("p", 2, rack="r"))
    await reserve(harness)
    assert (await release(harness), await release(harness)) == (2, 0)
    first = await reserve(harness)
    await harness.advance(20)
    harness.put(node_json("elsewhere"))
    harness.pump()
    again = await reserve(harness)
    assert (first.renewed, again.renewed) == (False, True)
    assert [each.id for each in again.reservations] == [each.id for each in first.reservations]
    await harness.advance(20)
    assert await bind(harness) == [BindOutcome.BOUND] * 2
    for _ in range(2):
        assert await bind(harness) == [BindOutcome.ALREADY_BOUND] * 2
        assert (await reserve(harness)).plan.outcome is GroupOutcome.SCHEDULED
        assert await release(harness) == 0
        harness.pump()
    assert kind.placed(harness) == {"a": "p", "b": "p"}


async def squatter(harness: Harness) -> None:
    """Let another scheduler take the capacity reserved for the last member."""
    harness.put(pod_json("squatter", on="n3"))


async def held_tree() -> Harness:
    """Reserve a tree: `g` has one running member and one reserved on n2, and `h` has one reserved on n3."""
    nodes = [node_json(name, cpu="1", labels={RACK: "r"}) for name in ("n1", "n2", "n3")]
    groups = [composite("c", 2, key=RACK), pod_group("g", 2, parent="c"), pod_group("h", 1, parent="c")]
    harness = await stage(*nodes, *groups, member_pod("runs", on="n1"), member_pod("a"), member_pod("b", "h"))
    assert [each.candidate.name for each in (await reserve(harness)).reservations] == ["n2", "n3"]
    return harness


@pytest.mark.parametrize(
    "event",
    [
        pytest.param(lambda h: h.advance(30), id="expiry"),
        pytest.param(lambda h: h.delete("Pod", "b"), id="a member is deleted"),
        pytest.param(lambda h: h.delete("Node", "n3", ""), id="a candidate is deleted"),
        pytest.param(lambda h: h.delete("CompositePodGroup", "c"), id="the root is deleted"),
    ],
)
async def test_what_ends_one_reservation_ends_all(event: Step) -> None:
    """They end immediately, so the remaining members can neither be bound nor block capacity."""
    harness = await held_tree()
    await event(harness)
    harness.pump()
    assert not harness.reservations
    assert await reason_of(bind(harness)) is Reason.UNKNOWN_RESERVATION


@pytest.mark.parametrize("call", [bind, reserve])
@pytest.mark.parametrize(
    "event",
    [
        pytest.param(lambda h: h.change("Node", "n3", {"spec": {"unschedulable": True}}, ""), id="cordoned"),
        pytest.param(squatter, id="room is taken"),
        pytest.param(lambda h: h.label("Node", "n3", "", **{RACK: "other"}), id="another rack"),
        pytest.param(lambda h: h.label("Node", "n3", "", **{RACK: ""}), id="no rack"),
        pytest.param(lambda h: h.set_status("Pod", "runs", phase="Failed"), id="a running member fails"),
        pytest.param(lambda h: h.delete("Pod", "runs"), id="a running member is deleted"),
        pytest.param(lambda h: h.change("PodGroup", "g", {"spec": pod_group("g", 3)["spec"]}), id="minCount rises"),
        pytest.param(lambda h: h.delete("PodGroup", "h"), id="a child is deleted"),
    ],
)
async def test_an_outdated_hold_binds_nobody(event: Step, call: Step) -> None:
    """The whole hold is checked before the first write, and before a renewal."""
    harness = await held_tree()
    harness.put(member_pod("spare"))  # enough members exist in every case; this one does not fit
    await event(harness)
    harness.pump()
    assert await reason_of(call(harness)) is Reason.RESERVATION_CONFLICT
    assert not harness.reservations
    assert not {"a", "b"} & set(Pods().placed(harness))


async def test_a_member_is_never_bound_or_released_alone() -> None:
    """This applies even to the owner of the hold, which knows the reservation ids."""
    harness = await stage(pod_group(), *gang(2), room(2))
    held = (await reserve(harness)).reservations[0]
    by_name = BindRequest((harness.run(held.name), held.candidate), ME)
    assert await reason_of(harness.bind(held.id, owner=ME)) is Reason.MEMBER_OF_GROUP
    assert await reason_of(harness.service.bind(by_name)) is Reason.MEMBER_OF_GROUP
    assert await reason_of(harness.service.release(ReleaseRequest(held.id, ME))) is Reason.MEMBER_OF_GROUP
    assert await release(harness) == 2


@pytest.mark.parametrize(
    "ending",
    [
        bind,
        pytest.param(lambda h: release(h, "admin", of_others=True), id="release"),
        pytest.param(lambda h: h.advance(30), id="expiry"),
    ],
)
async def test_a_hold_keeps_other_owners_out(ending: Step) -> None:
    """The driver does not count the held members to bind a late one. However the hold ends, it places the rest."""
    harness = await stage(pod_group(), *gang(2), room(3))
    await reserve(harness)
    for call in (reserve, bind, release):
        assert await reason_of(call(harness, "user:other")) is Reason.RESERVED_BY_OTHER
    harness.put(member_run("late"))
    await harness.drive()
    assert not harness.placements()
    await ending(harness)
    await harness.advance(1)
    await harness.drive()
    assert len(harness.placements()) == 3


@pytest.mark.parametrize("second", [ME, "user:other"])
async def test_two_calls_at_once_make_one_hold(second: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """At whichever step of the first call the second one arrives, it renews that hold or is refused."""
    monkeypatch.setattr("berth_server.objects.steps.STEP_SECONDS", 0)
    monkeypatch.setattr("berth_server.groups.algorithm.context.CHUNK", 1)
    harness = await stage(pod_group(minimum=3), *gang(3), room(3))
    for steps in count(1):
        first = asyncio.create_task(reserve(harness))
        for _ in range(steps):
            await asyncio.sleep(0)
        if first.done():
            assert steps > 3, "the decision did not pause"
            return
        if second == ME:
            assert (await reserve(harness)).renewed
        else:
            assert await reason_of(reserve(harness, second)) is Reason.RESERVED_BY_OTHER
        assert (await first).held == await release(harness) == 3


async def test_binding_outlasts_the_call_and_the_hold() -> None:
    """Members whose write is queued stay reserved. The next call joins the bind, and no member is written twice."""
    size = AT_ONCE + 3
    harness = await stage(pod_group(minimum=size), *gang(size), room(size), held=True)
    await reserve(harness, hold=1)
    first = asyncio.create_task(bind(harness))
    await harness.rest()
    first.cancel()
    await harness.advance(2)
    assert await reason_of(release(harness)) is await reason_of(reserve(harness)) is Reason.BIND_IN_PROGRESS
    assert await reason_of(bind(harness, "user:other")) is Reason.RESERVED_BY_OTHER
    second = asyncio.create_task(bind(harness))
    await harness.rest()
    harness.store.held = False
    for write in list(harness.store.writes):
        await harness.store.answer(write)
    assert await second == [BindOutcome.BOUND] * size
    assert list(harness.store.assigned.values()) == [1] * size


async def test_a_failed_write_is_repaired_by_reserving_again() -> None:
    """Until the group is reserved again, a repeated bind does not report success."""
    harness = await stage(pod_group(), *gang(2), room(2))
    await reserve(harness)
    harness.store.failures = [RefusedError("no", code=422, reason="Invalid")]
    assert await bind(harness) == [Reason.BIND_REFUSED, BindOutcome.BOUND]
    assert await reason_of(bind(harness)) is Reason.UNKNOWN_RESERVATION
    assert (await reserve(harness)).held == 1
    assert await bind(harness) == [BindOutcome.BOUND]


async def test_a_group_counts_once_against_the_quota_and_with_all_its_room() -> None:
    """The first hold may have any size; together with another one it must stay within a quarter of the pool."""
    size = ReservationsConfig().max_per_caller + 1
    things = [pod_group("g", size), *gang(size), pod_group("h", 2), *gang(2, "h"), run("single")]
    harness = await stage(*things, room(size + 3))
    assert (await reserve(harness)).held == size
    assert await reason_of(harness.plan("single", owner=ME)) is Reason.TOO_MANY_HELD
    await harness.set_capacity("p1", runs=4 * (size + 2) - 1)
    harness.pump()
    assert await reason_of(reserve(harness, f"{ME}/token", "h")) is Reason.TOO_MANY_HELD
    await harness.set_capacity("p1", runs=4 * (size + 2))
    harness.pump()
    assert (await reserve(harness, ME, "h")).held == 2


async def test_an_attempt_lifts_the_quota_for_its_own_group_only() -> None:
    """A driver must be able to place any group that it pops."""
    harness = await stage(pod_group("g", age=90), *gang(2), pod_group("h"), *gang(2, "h"), run("single"), room(5))
    await harness.plan("single", owner=ME)
    popped = next(each for each in await harness.service.pop(max_items=9, wait=0) if each.item.name == "g")
    assert await reason_of(reserve(harness, ME, "h", attempt_id=popped.attempt_id)) is Reason.ATTEMPT_OVER
    assert (await reserve(harness, attempt_id=popped.attempt_id)).held == 2


@pytest.mark.parametrize("first", ["default-scheduler", "berth"], ids=["all members", "one member"])
async def test_a_group_of_another_scheduler_is_planned_and_never_placed(first: str) -> None:
    """Neither a caller nor the driver reserves capacity for the group."""
    members = [member_pod("a", schedulerName=first), member_pod("b", schedulerName="default-scheduler")]
    harness = await stage(pod_group(), *members, node_json("n", cpu="2"))
    assert (await harness.service.plan_group(PlanGroupRequest(GROUP))).outcome is GroupOutcome.FITS
    assert await reason_of(reserve(harness)) is Reason.NOT_ELIGIBLE
    await harness.drive()
    await harness.advance(60)
    # With members of two schedulers, Berth writes the conditions of the group and of its own member.
    assert (harness.reservations, harness.store.written) == ([], 2 * (first == "berth"))


@pytest.mark.parametrize("call", [reserve, bind, release])
async def test_a_follower_refuses(call: Step) -> None:
    """Only the leader has holds."""
    harness = await stage(pod_group(), *gang(2), room(2))
    harness.service.reader.replica.leader = False
    assert await reason_of(call(harness)) is Reason.NOT_LEADER
