"""Busy pools keep their order, leave no slot idle and starve nobody. `testkit/busy/model.py` has the rules."""

from collections import Counter
from itertools import product

import pytest

from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from testkit.busy import gangs, setups
from testkit.busy.world import SHAPES, play
from testkit.queueing.racing import RacingDrivers

NEVER_FIT = ("typo", "orphan")
WANT_EVENTS = (
    *(f"placed: {shape.replace(' ', '-')}" for shape in SHAPES if shape not in NEVER_FIT),
    "placed at priority 10",
    "placed when due",
    "ticks with a standing reservation",
    "callers served in line",
    "Pods replaced",
)


@pytest.mark.slow
@pytest.mark.parametrize(("driver", "part"), [*product((Driver, FourCallDriver), range(4)), (RacingDrivers, 0)])
async def test_each_place_goes_to_the_first_run_that_fits(seed, part, driver):
    counts = Counter()
    for number in range(5):
        counts += await play(1000 * seed + 5 * part + number, driver)
    assert [event for event in WANT_EVENTS if not counts[event]] == []
    assert counts["placed"] > 500
    assert counts["cycles"] <= 10 * counts["placed"]


@pytest.mark.slow
@pytest.mark.parametrize("features", range(7, -1, -1), ids=lambda bits: f"kept room, preemption, claims: {bits:03b}")
async def test_a_full_cluster_of_gangs_keeps_its_order_at_little_cost(seed, features):
    counts = await gangs.play(8 * seed + features)
    assert counts["started"] >= 15
    assert counts["quiet passes"] >= 5


@pytest.mark.slow
@pytest.mark.parametrize("part", range(2))
async def test_running_gangs_preemptors_and_kept_room_get_along_in_each_set_up(seed, part):
    counts = Counter()
    for number, setup in enumerate(setups.SETUPS):
        counts += await setups.play(4 * seed + 2 * part + number, setup)
    assert counts["started"] >= 20
    want_events = ("preemptions", "replacements", "ticks with kept room", "reservations of running gangs")
    assert [event for event in want_events if not counts[event]] == []


@pytest.mark.slow
async def test_a_preemptor_may_exchange_gathered_devices_for_those_of_its_victim():
    assert (await setups.play(74031, "training"))["preemptions"]
