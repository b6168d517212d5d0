"""Of several Berths with different Leases, only one places Runs."""

import asyncio
import re

import pytest

from berth_server.api.ports import RefusedError
from berth_server.app.leadership import Candidacy
from berth_server.app.other_berths import OtherBerths
from berth_server.app.other_schedulers import FoundLeases, KruntimesSchedulerWatch
from berth_server.kube.client.errors import UnavailableError
from berth_server.kube.election.election import Election, LeaseRecord
from berth_server.kube.election.elector import Elector
from berth_server.kube.election.lease import KRUNTIMES_LEASE
from testkit.builders import ago
from testkit.fakes.lease import FakeLease
from testkit.groups.group_objects import stage

DOWN = UnavailableError("down")
FORBIDDEN = RefusedError("no", code=403, reason="Forbidden")


def lease(age, renewed=0, holder="berth", duration=15.0, acquired=""):
    return LeaseRecord(holder, duration, ago(renewed), acquired=acquired, created=ago(age))


async def gives_way_to(own, readings, seconds=2.0):
    """Return the Lease that the server names after each reading, or "" where it places Runs."""
    harness = await stage()
    reading = {}

    async def read_berths():
        if isinstance(reading, Exception):
            raise reading
        return reading

    async def read_kruntimes():
        leases = {} if isinstance(reading, Exception) else reading
        return FoundLeases({title.split("/")[0]: each for title, each in leases.items() if KRUNTIMES_LEASE in title})

    berths = OtherBerths(read_berths, own, harness.clock, harness.log)
    shared_in = own.split("/")[0] if KRUNTIMES_LEASE in own else None
    watch = KruntimesSchedulerWatch(harness.service, read_kruntimes, shared_in, berths)
    named = []
    for reading in readings:  # noqa: B007 - the functions above return it
        await watch.check()
        brake = (await harness.inspector.server_info()).brake
        named.append(brake and re.search(r"the Berth with the Lease (\S+)", brake)[1])
        await harness.advance(seconds)
    return named


@pytest.mark.parametrize(
    ("first", "second", "ages"),
    [
        pytest.param("b/berth", "a/berth", (9, 5), id="the older Lease"),
        pytest.param("a/berth", "b/berth", (5, 5), id="the same second"),
        pytest.param("x/berth", "default/berth", (5, 9), id="a developer's server is last"),
        pytest.param(f"x/{KRUNTIMES_LEASE}", "a/berth", (5, 9), id="the Lease of kruntimes is first"),
        pytest.param(f"x/{KRUNTIMES_LEASE}", f"a/{KRUNTIMES_LEASE}", (9, 5), id="both have that Lease"),
    ],
)
async def test_both_agree_on_who_places_runs(first, second, ages):
    readings = [{first: lease(ages[0]), second: lease(ages[1])}] * 2
    assert await gives_way_to(second, readings) == [first, first]
    assert await gives_way_to(first, readings) == [second, ""]  # until the other has had time to notice


OWN = {"own/berth": lease(5)}
BOTH = {**OWN, "old/berth": lease(9)}
BEFORE_RESTART = {"own/berth": lease(99, renewed=30), "young/berth": lease(50)}
"""The other has seen this Lease expire, and places Runs. A new process cannot know that it has expired."""
AFTER_RESTART = {**BEFORE_RESTART, "own/berth": lease(99, acquired=ago(0))}


@pytest.mark.parametrize(
    ("readings", "seconds", "want_paused"),
    [
        pytest.param([{}, OWN], 2, [0, 0], id="alone"),
        pytest.param([{"young/berth": lease(1)}], 2, [1], id="it has no Lease yet"),
        pytest.param([BOTH] * 3, 11, [1, 1, 0], id="the other is killed"),
        pytest.param([BOTH, *[{**OWN, "old/berth": lease(9, -4, "", 1.0)}] * 3], 4, [1, 1, 1, 0], id="or releases"),
        pytest.param([BOTH, OWN], 2, [1, 0], id="or is uninstalled"),
        pytest.param([{**OWN, "old/berth": lease(9000, 3600)}], 2, [0], id="or stopped long ago"),
        pytest.param([BEFORE_RESTART] * 2 + [AFTER_RESTART] * 2, 2, [1, 0, 1, 0], id="it returns before the other"),
        pytest.param([BOTH, DOWN], 2, [1, 1], id="an outage"),
        pytest.param([BOTH, FORBIDDEN, {**OWN, "old/berth": lease(9, -22)}], 11, [1, 1, 1], id="denied for a moment"),
        pytest.param([FORBIDDEN, BOTH, {"old/berth": lease(9, -62)}], 31, [0, 0, 1], id="the right comes later"),
    ],
)
async def test_when_runs_are_left(readings, seconds, want_paused):
    assert [bool(title) for title in await gives_way_to("own/berth", readings, seconds)] == want_paused


async def no_kruntimes():
    return FoundLeases({})


async def test_of_two_that_start_together_only_one_places_runs():
    leases = {}
    first_led_with = []

    async def read_berths():
        return leases

    harness = await stage()
    service, clock = harness.service, harness.clock
    watch = KruntimesSchedulerWatch(
        service, no_kruntimes, None, OtherBerths(read_berths, "own/berth", clock, harness.log)
    )
    elector = Elector(FakeLease().way(clock.sleep), Election("me"), clock, harness.log, sleep=clock.sleep)
    candidacy = Candidacy(elector, service.reader.replica, None, clock, harness.log)

    async def lead():
        first_led_with.append((await harness.inspector.server_info()).brake)

    await candidacy.read_lease_before_listing()
    await watch.check()  # neither has a Lease yet
    leases |= BOTH
    electing = asyncio.create_task(candidacy.run(service, "", lead, watch.check))
    await harness.advance(1)
    electing.cancel()
    assert ["old/berth" in brake for brake in first_led_with] == [True]


async def test_a_late_answer_does_not_hide_another_berth():
    harness = await stage()
    late, prompt = asyncio.Future(), asyncio.Future()
    berths = OtherBerths([prompt, late].pop, "own/berth", harness.clock, harness.log)
    first_check = asyncio.create_task(berths.check())
    await harness.rest()
    await harness.advance(1)
    prompt.set_result(BOTH)
    assert "old/berth" in (await berths.check()).detail
    late.set_result({})
    assert "old/berth" in (await first_check).detail
