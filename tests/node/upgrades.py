"""Callers of both SDKs, on every way to connect, do not notice when Berth's replicas are replaced.

To run it: `make node SCENARIO=upgrades`. `tests/unit/sdk/test_replicas.py` is the quick form, on loopback.
"""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from datetime import datetime
from itertools import cycle, islice
from typing import Final

import pytest
import pytest_asyncio

from testkit.node.commands import PATIENCE, WAIT, sh, until_prints
from testkit.node.fixtures import node, release
from testkit.node.release import Release, container_id
from testkit.node.steady_callers import CERTIFICATE, HEADLESS_SERVICE, SERVICE, TOKEN, SteadyCallers, Way

__all__ = ["node", "release"]  # fixtures
pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(3 * PATIENCE)]
CHANGES: Final = 10
LONGEST_WAIT_SECONDS: Final = 5
AFTER_NEW_LEADER_SECONDS: Final = 3
TWO_HANDOVERS_SECONDS: Final = 3 + 5 + 3
"""A handover, the `preStop` hook of a leader that has left the Service, and the next handover."""
WAYS: Final = (
    Way("service", f"{SERVICE}:50051"),
    Way("headless", f"dns:///{HEADLESS_SERVICE}:50051", policy="round_robin"),
    Way("outside", f"{SERVICE}:50051", is_outside=True),
)
IN_CLUSTER: Final = Way("in-cluster", "in-cluster://berth")


@pytest_asyncio.fixture(
    scope="module",
    loop_scope="module",
    params=[
        pytest.param(((*WAYS, IN_CLUSTER), TOKEN), id="token"),
        pytest.param((WAYS, CERTIFICATE), id="certificate"),
    ],
)
async def callers(request: pytest.FixtureRequest, release: Release) -> AsyncIterator[SteadyCallers]:
    """A server that asks for client certificates accepts no other caller, so each kind has a release of its own."""
    made = SteadyCallers(release, *request.param)
    await made.install()
    await made.start()
    yield made
    await made.remove()


async def upgrade(_: Release) -> None:
    await sh(
        f"helm upgrade berth charts/berth -n berth --reset-then-reuse-values --set-string podLabels.next=yes {WAIT}"
    )


async def roll_back(_: Release) -> None:
    await sh(f"helm rollback berth -n berth {WAIT}")


async def delete_leader(release: Release) -> None:
    leader = await release.leader()
    await sh(f"kubectl -n berth delete pod {leader['metadata']['name']}")


async def delete_standby(release: Release) -> None:
    leader = await release.leader()
    [standby] = (await release.replicas()).keys() - {leader["metadata"]["name"]}
    await sh(f"kubectl -n berth delete pod {standby}")


async def test_no_caller_notices_an_orderly_change(release: Release, callers: SteadyCallers) -> None:
    began = time.time()
    for change in islice(cycle([upgrade, roll_back, delete_leader, delete_standby]), CHANGES):
        before = await release.replicas()
        await change(release)
        await release.leader()
        assert (await release.replicas()).keys() != before.keys()
        await callers.until_all_are_answered()  # else the next change could be the case of the next test

    waits = await longest_waits(callers, began)
    assert {name: each.failures for name, each in (await callers.experiences()).items() if each.failures} == {}
    assert max(waits.values()) <= LONGEST_WAIT_SECONDS


async def test_a_leader_is_deleted_as_soon_as_it_leads(release: Release, callers: SteadyCallers) -> None:
    """It leaves the Service before a caller that cannot follow a redirect has found it, so that caller waits."""
    began = time.time()
    first = (await release.leader())["metadata"]["name"]
    await sh(f"kubectl -n berth delete pod {first} --wait=false")
    second = first
    while second in {first, ""}:  # without a pause, which would give the callers time to find the new leader
        second = await release.lease_holder()
    await sh(f"kubectl -n berth delete pod {second}")
    await release.leader()
    await callers.until_all_are_answered()

    for name, wait in (await longest_waits(callers, began)).items():
        must_search = name.startswith("outside") and callers.identity is CERTIFICATE
        assert wait <= (TWO_HANDOVERS_SECONDS if must_search else LONGEST_WAIT_SECONDS), name


async def longest_waits(callers: SteadyCallers, since: float) -> dict[str, float]:
    now = time.time()
    waits = {name: round(each.longest_wait(since, now), 1) for name, each in (await callers.experiences()).items()}
    print(f"\n  the longest waits, in seconds: {waits}", end=" ")
    return waits


async def test_every_caller_finds_the_successor_of_a_killed_leader(release: Release, callers: SteadyCallers) -> None:
    killed = await release.leader()
    killed_at = time.time()
    await sh(f"ctr tasks kill --signal KILL {container_id(killed)}")
    leading_at = await start_of_next_leader(killed_at)
    await asyncio.sleep(2 * AFTER_NEW_LEADER_SECONDS)

    waits = {}
    for name, each in (await callers.experiences()).items():
        answered_at = next((at for at in each.answers if at > leading_at), time.time())
        waits[name] = round(answered_at - leading_at, 1)
    print(f"\n  the first answers after the new leader's start, in seconds: {waits}", end=" ")
    assert max(waits.values()) <= AFTER_NEW_LEADER_SECONDS


async def start_of_next_leader(since: float) -> float:
    """Wait until a replica logs that it leads, and return the time of that line."""
    since_time = datetime.fromtimestamp(since).astimezone().isoformat()
    logs = f"kubectl -n berth logs -l app.kubernetes.io/name=berth --tail -1 --since-time {since_time}"
    line = await until_prints(f"{logs} | grep '\"leading\"'", "leading")
    return datetime.fromisoformat(json.loads(line)["ts"]).timestamp()


async def test_every_caller_still_has_its_place(callers: SteadyCallers) -> None:
    """A rival has waited for each place all along, and would have taken it at the first chance."""
    last_lines = await callers.bind()
    assert {name: line for name, line in last_lines.items() if not line.startswith("bound")} == {}
