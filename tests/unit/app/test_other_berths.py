"""Of several Berths with different Leases, only one places Runs."""

import re

import pytest

from berth_server.api.ports import RefusedError
from berth_server.app.other_berths import OtherBerths
from berth_server.app.other_schedulers import KRUNTIMES_LEASE, FoundLeases, KruntimesSchedulerWatch
from berth_server.kube.client.errors import UnavailableError
from berth_server.kube.election.election import LeaseRecord
from testkit.builders import ago
from testkit.groups.group_objects import stage

DOWN = UnavailableError("down")
FORBIDDEN = RefusedError("no", code=403, reason="Forbidden")


def lease(age, renewed=0, holder="berth", duration=15.0):
    return LeaseRecord(holder, duration, ago(renewed), created=ago(age))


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


@pytest.mark.parametrize(
    ("readings", "seconds", "want_paused"),
    [
        pytest.param([{}, OWN], 2, [0, 0], id="alone"),
        pytest.param([{"young/berth": lease(1)}], 2, [1], id="it has no Lease yet"),
        pytest.param([BOTH] * 3, 11, [1, 1, 0], id="the other is killed"),
        pytest.param([BOTH, *[{**OWN, "old/berth": lease(9, -4, "", 1.0)}] * 3], 4, [1, 1, 1, 0], id="or releases"),
        pytest.param([BOTH, OWN], 2, [1, 0], id="or is uninstalled"),
        pytest.param([{**OWN, "old/berth": lease(9000, 3600)}], 2, [0], id="or stopped long ago"),
        pytest.param([BOTH, DOWN], 2, [1, 1], id="an outage"),
        pytest.param([BOTH, FORBIDDEN, {**OWN, "old/berth": lease(9, -22)}], 11, [1, 1, 1], id="denied for a moment"),
        pytest.param([FORBIDDEN, BOTH, {"old/berth": lease(9, -62)}], 31, [0, 0, 1], id="the right comes later"),
    ],
)
async def test_when_runs_are_left(readings, seconds, want_paused):
    assert [bool(title) for title in await gives_way_to("own/berth", readings, seconds)] == want_paused
