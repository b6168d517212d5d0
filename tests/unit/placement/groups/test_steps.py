"""A large tree is evaluated and reserved in steps. Whatever happens between them, all or none of it is reserved."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import count

import pytest

from berth_server.api.errors import PlacementError
from berth_server.api.requests import BindGroupRequest, ReserveGroupRequest
from berth_server.objects.steps import ShortSteps
from testkit.builders import run
from testkit.groups.calls import GROUP
from testkit.groups.group_objects import RACK, gang, member_run, pod_group, room, stage
from testkit.groups.members import Runs
from testkit.harness import Harness
from testkit.invariants import check_same
from testkit.sampling import sampled

SIZE = 4
Event = Callable[[Harness], Awaitable[object]]


async def _cancel(_: Harness) -> None:
    raise asyncio.CancelledError


async def _bind(harness: Harness) -> None:
    with pytest.raises(PlacementError):
        await harness.service.bind_group(BindGroupRequest(GROUP, "me"))


async def _new_place(harness: Harness) -> None:
    harness.put(room(1, "0-first"))


EVENTS: dict[str, tuple[Event, int]] = {
    "a candidate comes": (_new_place, SIZE),
    "a heartbeat": (lambda harness: harness.set_ready("a"), SIZE),
    "its owner binds too early": (_bind, SIZE),
    "a rival takes room": (lambda harness: harness.plan("rival"), 0),
    "the first member goes": (lambda harness: harness.delete("Run", "g-0"), 0),
    "the last member goes": (lambda harness: harness.delete("Run", "last"), 0),
    "a candidate goes": (lambda harness: harness.delete("Pod", "a"), 0),
    "a Node leaves the rack": (lambda harness: harness.label("Node", "node-b", "", **{RACK: "r2"}), 0),
    "the group goes": (lambda harness: harness.delete("PodGroup", "g"), 0),
    "the caller goes": (_cancel, 0),
}


@pytest.mark.one_in(2)
@pytest.mark.parametrize("last", [1, 2], ids=["alike", "mixed"])
@pytest.mark.parametrize(("event", "want"), sampled(EVENTS.values()), ids=EVENTS)
async def test_an_event_at_every_pause(event: Event, want: int, last: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The gang fills its rack exactly. The event comes at the first pause, then at the second, and so on."""
    monkeypatch.setattr("berth_server.groups.algorithm.context.CHUNK", 2)
    places = [*Runs().place("a", 2, rack="r1"), *Runs().place("b", 1 + last, rack="r1")]
    members = [member_run("g-0", requests={"runs": last}), *gang(3)[1:], member_run("last")]
    held_before = set()
    for at in count():
        harness = await stage(pod_group(minimum=SIZE, key=RACK), *members, *places, run("rival"))
        held = await _reserve_with(harness, event, at, monkeypatch)
        if held is None:
            break
        held_before.add(held)
        assert sum(bool(each.group) for each in harness.reservations) == want, f"at pause {at}"
        assert not set(harness.service.state.overcommits)
        assert harness.placements() == {}
        check_same(harness)
    assert held_before == {0, 2}


async def test_a_running_member_leaves_the_domain_at_every_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    """The new member must not be reserved in the rack that its group was in when the decision began."""
    places = [*Runs().place("a", 1, rack="r1"), *Runs().place("b", 1, rack="r1")]
    for at in count():
        harness = await stage(pod_group(key=RACK), Runs().member("runs", on="b"), member_run("new"), *places)
        if await _reserve_with(harness, EVENTS["a Node leaves the rack"][0], at, monkeypatch) is None:
            break
        assert not harness.reservations, f"at pause {at}"
    assert at > 0


async def _reserve_with(harness: Harness, event: Event, at: int, monkeypatch: pytest.MonkeyPatch) -> int | None:
    """Return how many members were reserved when the event fired, or None if there are too few pauses."""
    pauses, held = count(), None

    async def pause(_: object) -> bool:
        nonlocal held
        if next(pauses) == at:
            held = len(harness.reservations)
            await event(harness)
            harness.pump()
        return True

    monkeypatch.setattr(ShortSteps, "__call__", pause)
    with suppress(asyncio.CancelledError):
        await harness.service.reserve_group(ReserveGroupRequest(GROUP, "me"))
    return held


async def test_a_decision_that_outlasts_its_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    """The server itself used the time, so the attempt continues. Otherwise the gang would never be placed."""
    harness = await stage(pod_group(minimum=SIZE), *gang(SIZE), room(SIZE))

    async def pause(_: object) -> bool:
        harness.clock.advance(20)
        harness.service.run_due_timers()
        return True

    monkeypatch.setattr(ShortSteps, "__call__", pause)
    assert await harness.drive(steps=5) == 1
    assert len(harness.placements()) == SIZE


async def test_binds_that_outlast_their_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    """The last members stay reserved as long as the API server keeps responding to writes."""
    monkeypatch.setattr("berth_server.placement.binding.group_binder.AT_ONCE", 1)
    harness = await stage(pod_group(minimum=8), *gang(8), room(8), held=True)
    await harness.driver.step(wait=0)
    for _ in range(8):
        await harness.advance(20)
        assert len(harness.reservations) == 8
        for write in list(harness.store.writes):
            await harness.store.answer(write)
    await harness.driver.wait_for_attempts()
    assert len(harness.placements()) == 8
