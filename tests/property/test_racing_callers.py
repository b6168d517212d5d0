"""The driver and an external gRPC client race on one cluster without violating any invariant."""

import asyncio
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

import grpc.aio
import pytest

from berth import items
from berth.v1 import placement_service_pb2 as pb
from berth.v1 import resources_pb2 as resources_pb
from berth.v1.placement_service_pb2_grpc import PlacementServiceStub
from berth_server.api.errors import PlacementError
from berth_server.api.requests import BindRequest, ExistingItem, PlanRequest
from berth_server.api.results import PlanResult, Reserved, Unschedulable
from berth_server.config.file import PluginConfig
from berth_server.driver.loop import Driver
from berth_server.framework.engine import Engine
from berth_server.framework.profile import build
from berth_server.kinds.run.plugins import PLUGINS
from berth_server.objects.item import Item
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.server import build_server
from testkit.builders import run, runtime_pod
from testkit.harness import Harness, new_metrics
from testkit.invariants import Bounds, check_one, check_same, misses
from testkit.oracle.worlds import random_world
from testkit.property.engine_worlds import micros
from testkit.rpc.errors import details_of
from testkit.rpc.rig import socket_in

CHUNK = 25
CROWD = 1
CHUNKS = 1
SLOW_CHUNKS = 20
Json = dict[str, Any]
METRICS = new_metrics()
ENGINES = {
    unbound: Engine(build("default", [PluginConfig("WorkspacePlacement", arguments={"unbound": unbound})], PLUGINS))
    for unbound in ("auto", "ignore", "wait")
}
LOSSES = {"RESERVATION_CONFLICT", "STALE_ITEM", "NOT_ELIGIBLE", "RESERVED_BY_OTHER", "UNKNOWN_RESERVATION"}
"""The error reasons that a client may get when it loses a race to the driver."""


class Switch:
    """Forwards to the current world's service, so that one gRPC server can serve hundreds of worlds."""

    service: Any = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self.service, name)

    def monotonic(self) -> float:
        """Read the current world's clock, for the server's deadlines."""
        return self.service.clock.monotonic()


@dataclass
class Client:
    """An external client that calls Filter, Score, Reserve and Bind. `heard` has the errors of its lost races."""

    switch: Switch
    stub: PlacementServiceStub
    heard: list[tuple[str, str, dict[str, str]]] = field(default_factory=list)

    async def choose(self, item: Item) -> str:
        """Call Filter and Score. Return the chosen candidate's name and UID, or "" if there is none."""
        asked = items.run(item.name, namespace=item.namespace, uid=item.uid)
        filtered = await self.stub.Filter(pb.FilterRequest(item=asked, page_size=1000))
        scored = await self.stub.Score(pb.ScoreRequest(item=asked))
        feasible = {row.candidate.name for row in filtered.rows if row.feasible}
        assert filtered.diagnosis.feasible == scored.diagnosis.feasible == len(feasible)
        assert scored.chosen.name in feasible if feasible else not scored.HasField("chosen")
        return scored.chosen.uid and f"{scored.chosen.name} {scored.chosen.uid}"

    async def reserve(self, item: Item, chosen: str) -> str:
        """Call Reserve. Return the reservation id, or "" if the race was lost."""
        name, uid = chosen.split(" ")
        asked = items.run(item.name, namespace=item.namespace, uid=item.uid)
        request = pb.ReserveRequest(item=asked, candidate=resources_pb.CandidateRef(name=name, uid=uid))
        try:
            return (await self.stub.Reserve(request)).reservation.id
        except grpc.aio.AioRpcError as error:
            return self._hear(error)

    async def bind(self, reservation_id: str) -> str:
        """Call Bind. Return the candidate's name, or "" if the race was lost."""
        try:
            return (await self.stub.Bind(pb.BindRequest(reservation_id=reservation_id))).candidate.name
        except grpc.aio.AioRpcError as error:
            return self._hear(error)

    def _hear(self, error: grpc.aio.AioRpcError) -> str:
        info = details_of(error)["ErrorInfo"]
        self.heard.append((error.code().name, info.reason, dict(info.metadata)))
        return ""


@asynccontextmanager
async def a_client() -> AsyncIterator[Client]:
    """Start a server and yield a client that is connected to it."""
    switch = Switch()
    with tempfile.TemporaryDirectory() as directory:
        server = build_server(
            [socket_in(Path(directory))], switch, switch, METRICS, deadlines=CallDeadlines(clock=switch)
        )
        await server.start()
        try:
            async with grpc.aio.insecure_channel(str(server.addresses[0])) as channel:
                yield Client(switch, PlacementServiceStub(channel))
        finally:
            await server.stop(1)


def crowd(objects: Sequence[Json]) -> list[Json]:
    """Return copies of unassigned Runs, to make capacity scarce."""
    runs = [each for each in objects if each["kind"] == "Run" and not (each.get("status") or {}).get("assignedPod")]
    return [
        {
            **each,
            "metadata": {**each["metadata"], "name": f"{each['metadata']['name']}-{n}", "uid": f"twin-{index}-{n}"},
        }
        for index, each in enumerate(runs[:6])
        for n in range(CROWD)
    ]


async def a_world(seed: int) -> Harness:
    """Start the random world of a seed, with extra unassigned Runs."""
    world = random_world(seed)
    now = micros(world.as_of)
    return await Harness(
        *world.objects, *crowd(world.objects), frozen_at=now, wall=now, engine=ENGINES[world.unbound], metrics=METRICS
    ).start()


def pending(harness: Harness) -> list[Item]:
    """Return the Runs that wait in the queue."""
    uids = sorted(row.entry.uid for row in harness.service.queue.rows())
    return [harness.service.state.items[uid] for uid in uids]


async def bind_beside_watch(client: Client, harness: Harness, reservation: str) -> str:
    """A bind waits until the watch shows a workspace that it has moved."""
    binding = asyncio.create_task(client.bind(reservation))
    while not (await asyncio.wait([binding], timeout=0.01))[0]:
        harness.pump("PersistentWorkspace")
    return binding.result()


async def race(client: Client, seed: int) -> None:
    """Let the client place Runs while the driver may step in before each of its calls."""
    rng, harness = Random(seed), await a_world(seed)
    client.switch.service = harness.service
    bounds = Bounds(harness)

    async def meanwhile() -> None:
        if rng.random() < 0.6:
            for popped in await harness.service.pop(max_items=rng.choice((1, 2, 4)), wait=0):
                request = PlanRequest(popped.item, harness.driver._owner, attempt_id=popped.attempt_id)
                with suppress(PlacementError):  # the driver also goes on to Done, for example if it must give way
                    plan = await harness.service.plan(request)
                    if plan.reservation_id and rng.random() < 0.8:
                        bind = BindRequest(plan.reservation_id, harness.driver._owner, popped.attempt_id)
                        await harness.driver._wait_for_bind(popped, harness.service.bind(bind))
                await harness.driver._done(popped)
        if rng.random() < 0.5:
            harness.pump(count=rng.randrange(6))
        bounds.check(harness)
        check_one(harness)

    for item in pending(harness):
        await meanwhile()
        if item.spec.fault is not None or item.group is not None:
            continue
        chosen = await client.choose(item)
        await meanwhile()
        reservation = await client.reserve(item, chosen) if chosen else ""
        await meanwhile()
        if reservation and rng.random() < 0.9:
            await bind_beside_watch(client, harness, reservation)
    await harness.advance(121.0)
    await harness.drive()
    bounds.check(harness)
    check_one(harness)
    check_same(harness)
    assert misses(harness) == []
    assert not harness.reservations


class Recorder:
    """Wraps the service for the driver, and records every decision."""

    def __init__(self, service: Any) -> None:
        self._service = service
        self.decisions: list[tuple[ExistingItem, object]] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(self._service, name)

    async def plan(self, question: PlanRequest) -> PlanResult:
        answer: PlanResult = await self._service.plan(question)
        assert isinstance(question.item, ExistingItem)
        self.decisions.append((question.item, answer.result))
        return answer


async def follow(client: Client, seed: int) -> int:
    """Repeat the driver's decisions in order with individual RPCs, and return the number of Runs placed."""
    alone, twin = await a_world(seed), await a_world(seed)
    recorder: Any = Recorder(alone.service)
    alone.driver = Driver(recorder, alone.log, monotonic=alone.clock.monotonic)
    await alone.drive()
    client.switch.service = twin.service
    for asked, result in recorder.decisions:
        if not isinstance(result, (Reserved, Unschedulable)):
            continue
        item = twin.service.state.items[asked.uid]
        if item.assigned:
            continue  # the driver had to repeat its attempt, because the Run's target was waiting for a workspace
        chosen = await client.choose(item)
        if isinstance(result, Unschedulable):
            assert not chosen
            continue
        assert chosen == f"{result.reservation.candidate.name} {result.reservation.candidate.uid}"
        assert await bind_beside_watch(client, twin, await client.reserve(item, chosen))
        twin.pump()
    assert twin.placements() == alone.placements()
    assert not client.heard
    return len(twin.store.assigned)


def seeds(seed: int, chunk: int) -> Sequence[int]:
    first = seed * 1000 + chunk * CHUNK
    return range(first, first + CHUNK)


async def check_races(worlds: Sequence[int]) -> None:
    """Run `race` in every world, and check that each lost race has an expected code and reason."""
    async with a_client() as client:
        for world in worlds:
            try:
                await race(client, world)
            except AssertionError as error:
                raise AssertionError(f"{error}\nin world {world}") from error
    reasons = Counter(reason for _, reason, _ in client.heard)
    assert reasons.keys() <= LOSSES
    for code, reason, metadata in client.heard:
        assert (code == "ABORTED") == (reason in {"RESERVATION_CONFLICT", "STALE_ITEM"})
        if reason == "RESERVATION_CONFLICT":
            assert metadata["plugin"]
            assert metadata["reason"]
            assert metadata["candidate"]
    assert reasons, "nobody lost a race"


async def check_twins(worlds: Sequence[int]) -> None:
    """Run `follow` in every world."""
    async with a_client() as client:
        placed = 0
        for world in worlds:
            try:
                placed += await follow(client, world)
            except AssertionError as error:
                raise AssertionError(f"{error}\nin world {world}") from error
        assert placed


@pytest.mark.slow
@pytest.mark.parametrize("chunk", range(CHUNKS))
async def test_racing(seed: int, chunk: int) -> None:
    """No candidate is overcommitted, no Run is bound twice, and the loser of a race gets the reason."""
    await check_races(seeds(seed, chunk))


@pytest.mark.costly
@pytest.mark.parametrize("chunk", range(CHUNKS))
async def test_same_placements_step_by_step(seed: int, chunk: int) -> None:
    """Without contention, Filter, Score, Reserve and Bind give the same placements as Plan."""
    await check_twins(seeds(seed, chunk))


@pytest.mark.slow
@pytest.mark.parametrize("chunk", range(CHUNKS, SLOW_CHUNKS))
async def test_more_racing(seed: int, chunk: int) -> None:
    """Extends `test_racing` to 500 worlds in total."""
    await check_races(seeds(seed, chunk))


@pytest.mark.slow
@pytest.mark.parametrize("chunk", range(CHUNKS, SLOW_CHUNKS))
async def test_more_placements_step_by_step(seed: int, chunk: int) -> None:
    """Extends `test_same_placements_step_by_step` to 500 worlds in total."""
    await check_twins(seeds(seed, chunk))


async def test_the_loser_hears_the_rejection() -> None:
    """The driver takes the last slot between Score and Reserve: ABORTED, with the plugin and the reason."""
    harness = await Harness(run("a"), run("b"), runtime_pod("p1", capacity={"runs": 1}), metrics=METRICS).start()
    async with a_client() as client:
        client.switch.service = harness.service
        chosen = await client.choose(harness.item("b"))
        assert await harness.driver.step(wait=0)
        assert not await client.reserve(harness.item("b"), chosen)
    ((code, reason, metadata),) = client.heard
    assert (code, reason) == ("ABORTED", "RESERVATION_CONFLICT")
    assert (metadata["plugin"], metadata["reason"]) == ("RuntimePodAvailability", "InsufficientCapacity")
    await harness.drive()
    assert harness.placements() == {"ns/a": "ns/p1"}
