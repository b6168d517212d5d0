"""SAME: after any history of Runs, Pods or groups, a dump replays to identical decisions, redacted or not."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest

from berth_server.app.dump_records import RECORDS
from berth_server.inspection.replay.dump import read
from berth_server.objects import steps
from testkit.calls.replays import check_replay, dump_of
from testkit.groups.members import KINDS
from testkit.harness import Harness
from testkit.oracle.pods import random_pods
from testkit.oracle.pods import worlds as pod_worlds
from testkit.oracle.worlds import random_world
from testkit.pods import stage
from testkit.property.engine_worlds import micros
from testkit.property.gang_weather import GangWeather
from testkit.property.pod_service import objects_of
from testkit.property.pod_steps import start_random_cluster, take_random_step
from testkit.property.pod_weather import PodWeather
from testkit.property.weather import Weather
from testkit.sampling import sampled
from testkit.seeds import base_seed

WORLDS, STEPS = 12, 50
Setting = tuple[Harness, Callable[[], Awaitable[object]]]
"""A harness, and a function that makes one random change to its cluster."""


async def _runs(rng: Random) -> Setting:
    world = random_world(rng.randrange(2**31))
    now = micros(world.as_of)
    harness = await Harness(*world.objects, frozen_at=now, wall=now, standing=rng.random() < 0.5).start()
    return harness, Weather(rng, harness).blow


async def _pods(rng: Random) -> Setting:
    harness = await start_random_cluster(rng)
    return harness, PodWeather(rng, harness, others=True).blow


async def _pods_with_every_feature(rng: Random) -> Setting:
    world = pod_worlds.world(rng)
    pod_worlds.nominate(rng, world)
    harness = await stage(
        *(
            {"apiVersion": "storage.k8s.io/v1" if each["kind"] == "CSINode" else "v1", **each}
            for each in objects_of(world)
        )
    )

    async def submit() -> None:
        pod = random_pods.pod(rng, f"new-{harness.api.version}", world.claims)
        harness.put({"apiVersion": "v1", **pod, "spec": pod["spec"] | {"schedulerName": "berth"}})

    return harness, submit


async def _gangs(members: Any, rng: Random) -> Setting:
    weather = GangWeather(rng, members)
    return await weather.start(), weather.blow


@pytest.mark.costly
@pytest.mark.parametrize(
    "start",
    sampled(
        [
            pytest.param(_runs, id="runs"),
            pytest.param(_pods, id="pods"),
            pytest.param(_pods_with_every_feature, id="pods-with-every-feature"),
            *(pytest.param(partial(_gangs, each), id=f"gangs-of-{each.kind}") for each in KINDS),
        ]
    ),
)
async def test_a_dump_replays_identically(start: Callable[[Random], Awaitable[Setting]], tmp_path: Path) -> None:
    """The dump is taken while writes are in flight, and its JSON loses nothing of the state."""
    identical = 0
    for number in range(WORLDS):
        rng = Random(f"{base_seed()}/replay/{number}")
        harness, blow = await start(rng)
        harness.store.held = bool(number % 2)
        for _ in range(STEPS):
            await blow()
            for _ in range(rng.randrange(6)):
                await take_random_step(rng, harness)
        counts = await check_replay(harness, tmp_path, redact=bool(number % 3))
        assert not counts["skipped"], f"world {number}"
        identical += counts["identical"]
        dump, state = (
            read((await dump_of(harness, tmp_path, redact=False)).read_bytes(), RECORDS),
            harness.service.state,
        )
        assert (list(dump.items), list(dump.journal)) == (list(state.items.values()), list(state.journal))
    assert identical >= WORLDS


@pytest.mark.slow
@pytest.mark.parametrize("members", KINDS, ids=lambda each: each.kind)
async def test_groups_that_are_decided_while_the_cluster_changes(
    members: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """With an event at every pause of an evaluation, a replay still reports no false difference."""
    monkeypatch.setattr(steps, "STEP_SECONDS", 0.0)
    counts = Counter[str]()
    for number in range(WORLDS):
        harness, blow = await _gangs(members, Random(f"interleaved/{number}"))
        harness.store.held = False
        for _ in range(4):
            driving = asyncio.create_task(harness.drive())
            for _ in range(STEPS // 2):
                await blow()
                await asyncio.sleep(0)
                harness.pump()
            await driving
            await harness.advance(10)
        counts += await check_replay(harness, tmp_path)
    assert counts["feasible"], counts
