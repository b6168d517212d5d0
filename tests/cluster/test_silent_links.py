"""Each link goes silent in turn, while callers hold places and Runs arrive. The limits are those of the manual."""

import asyncio
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from testkit.cluster.berth import until
from testkit.cluster.links import LEADER, PYTHON_CALLER, RUNS_A_SECOND, STANDBY, Site, site_on
from testkit.e2e import go

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]
TERM_SECONDS = 30
"""That of the callers' holds. A cut is watched for longer, so that a hold without renewals would expire."""


@dataclass(frozen=True)
class Cut:
    """All clients begin on `replica`. The pauses are the longest that the manual allows, in seconds."""

    replica: int
    make: Callable[[Site], None]
    callers_pause: float
    placement_pause: float
    lasts: float = TERM_SECONDS + 5


def cut_callers_from(replica):
    def cut(site):
        for caller in site.callers.values():
            caller.service.links[replica].cut()

    return cut


def cut_one_driver(site):
    for link in site.drivers[0].links:
        link.cut()


def stop_leader_beside_a_silent_driver(site):
    cut_one_driver(site)
    site.replicas[LEADER].process.signal(signal.SIGTERM)


CUTS = {
    "caller-to-leader": Cut(LEADER, cut_callers_from(LEADER), 25, 3),
    "caller-to-standby": Cut(STANDBY, cut_callers_from(STANDBY), 25, 3),
    "standby-to-leader": Cut(STANDBY, lambda site: site.replicas[LEADER].from_peer.cut(), 25, 25),
    "standby-to-api-server": Cut(STANDBY, lambda site: site.replicas[STANDBY].to_api_server.cut(), 15, 15),
    "leader-to-api-server": Cut(LEADER, lambda site: site.replicas[LEADER].to_api_server.cut(), 25, 25),
    "driver-to-server": Cut(LEADER, cut_one_driver, 3, 3),
    "handover": Cut(LEADER, stop_leader_beside_a_silent_driver, 3, 3, lasts=5),
}


@pytest.fixture(scope="module")
def go_caller(tmp_path_factory):
    return (str(go.build("./internal/caller", tmp_path_factory.mktemp("go"))),)


@pytest.mark.parametrize("cut", CUTS.values(), ids=CUTS)
async def test_a_silent_link(binaries, tmp_path, go_caller, cut):
    async with site_on(binaries, tmp_path) as site:
        await asyncio.gather(
            site.start_driver(cut.replica),
            site.start_driver(cut.replica),
            site.start_caller("python", PYTHON_CALLER, cut.replica),
            site.start_caller("go", go_caller, cut.replica),
        )
        async with site.tenant.loaded({"Run": RUNS_A_SECOND}):
            await site.watch_placement(2)
            began = time.time()
            cut.make(site)
            placement_pause = await site.watch_placement(cut.lasts)
            ended = time.time()

        pauses = {name: caller.experience().longest_wait(began, ended) for name, caller in site.callers.items()}
        print(f"placement paused for {placement_pause:.1f} s, and the callers for {pauses}")
        last_lines = await site.bind_held_places()
        assert {name: line for name, line in last_lines.items() if not line.startswith("bound")} == {}

        # The observer also fails the test at once if a Run is assigned twice.
        await until(lambda: not site.tenant.waiting, "every Run is assigned", patience=10)
        await site.tenant.caught_up()
        assert site.tenant.ledger.overcommits == []
        assert placement_pause <= cut.placement_pause
        assert max(pauses.values()) <= cut.callers_pause
