"""Checks the invariants GANG, CAP, ONE, SAME and WAKE for groups of Runs and of Pods under random cluster changes."""

from random import Random

import pytest

from berth_server.api.group_results import GroupOutcome
from berth_server.api.requests import GroupRef, PlanGroupRequest
from berth_server.queue.key import KeyState
from berth_server.state.reservations import State
from testkit.harness import Harness
from testkit.invariants import Bounds, check_one, check_same
from testkit.members import KINDS, Members
from testkit.property.gang_weather import GangWeather
from tests.conftest import base_seed
from tests.property.test_pods import _move, check_cap

STEPS = 60
SEEDS = range(10)
QUIET = 3


@pytest.mark.parametrize("members", KINDS, ids=lambda kind: kind.kind)
@pytest.mark.parametrize("number", SEEDS)
async def test_gangs_in_random_weather(members: Members, number: int) -> None:
    """Each decision gives a tree all that it needs. Once the cluster is idle, no tree that would fit still waits."""
    rng = Random(f"{base_seed()}/gangs/{members.kind}/{number}")
    weather = GangWeather(rng, members)
    harness = await weather.start()
    bounds = Bounds(harness)
    for _ in range(STEPS):
        await weather.blow()
        for _ in range(rng.randrange(4)):
            await _move(rng, harness)
            weather.spoil()
            await harness.rest()
        if members.kind == "Run":
            bounds.check(harness)
        else:
            check_cap(harness)
        check_one(harness)
    await _settle(harness)
    check_same(harness)
    assert not await missed(harness)


async def missed(harness: Harness) -> list[str]:
    """Return the WAKE violations: trees that would fit now but are not due for an attempt."""
    found = []
    for group in list(harness.service.state.groups):
        if group.parent or harness.service.queue.state_of(group.uid) not in (KeyState.UNSCHEDULABLE, None):
            continue
        answer = await harness.service.plan_group(
            PlanGroupRequest(GroupRef(group.kind, group.namespace, group.name, group.uid))
        )
        if answer.outcome is GroupOutcome.FITS:
            found.append(f"{group.title}: {harness.service.queue.state_of(group.uid)}")
    return found


async def _settle(harness: Harness) -> None:
    """Deliver all pending writes and events, and run the driver until it writes nothing more."""
    harness.store.held = False
    quiet = 0
    for _ in range(60):
        before = harness.store.written
        for write in list(harness.store.writes):
            await harness.store.answer(write)
        harness.store.late.clear()
        await harness.rest()
        for unknown in [each for each in harness.reservations if each.state is State.UNCONFIRMED]:
            await harness.service.settler._settle(unknown)
        harness.pump()
        await harness.drive()
        await harness.advance(30)
        quiet = quiet + 1 if harness.store.written == before else 0
        if quiet == QUIET:
            return
    raise AssertionError("it does not become quiet")
