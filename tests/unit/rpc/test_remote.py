"""A remote driver makes the same placements as an in-process one, and several drivers can share the queue."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from types import SimpleNamespace
from typing import Any

import grpc
import pytest

import berth
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import BindRequest, ScoreRequest
from berth_server.driver.loop import Driver
from berth_server.rpc.remote import RemotePlacing
from berth_server.rpc.server import RpcServer
from testkit.builders import run, runtime_pod
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.harness import Harness
from testkit.invariants import check_one
from testkit.oracle.worlds import random_world
from testkit.property.engine_worlds import micros
from testkit.rpc.remote_driver import CHANNELS, LEASE, drive, nothing_open
from testkit.rpc.served_harness import served

DEAD = "dead"


@asynccontextmanager
async def remote(
    harness: Harness, server: RpcServer, owner: str = "driver-1", channel: type[berth.Client] = berth.StreamClient
) -> AsyncIterator[Driver]:
    """Connect a driver."""
    async with channel(str(server.addresses[0])) as client:
        placing = RemotePlacing(client, harness.clock, harness.log, lease=LEASE)
        yield Driver(placing, harness.log, owner=owner, pipelined=channel is berth.StreamClient)


@CHANNELS
async def test_places_what_waits(channel: type[berth.Client]) -> None:
    """The four Runs that fit are placed, and no attempt is left open."""
    objects = [*(run(f"r{number}") for number in range(6)), runtime_pod("p1", capacity={"runs": 2}), runtime_pod("p2")]
    async with served(*objects) as (harness, server), remote(harness, server, channel=channel) as driver:
        await drive(harness, driver)
        assert len(harness.placements()) == 4
        check_one(harness)
        assert not len(harness.service.attempts)


@CHANNELS
async def test_two_share_one_queue(channel: type[berth.Client]) -> None:
    """Two concurrent drivers place each Run exactly once and leave nothing open."""
    objects = [*(run(f"r{number:02}") for number in range(40)), runtime_pod("p1", capacity={"runs": 60})]
    async with (
        served(*objects) as (harness, server),
        remote(harness, server, channel=channel) as one,
        remote(harness, server, "driver-2", channel) as other,
    ):
        taken = await asyncio.gather(one.step(wait=0), other.step(wait=0))
        await asyncio.gather(one.wait_for_attempts(), other.wait_for_attempts())
        harness.pump()
        assert sorted(taken) == [8, 32]
        assert len(harness.placements()) == 40
        check_one(harness)
        assert nothing_open(harness)


@pytest.mark.parametrize("after", ["pop", "plan", "bind"])
async def test_the_end_of_a_stream_ends_its_leases(after: str) -> None:
    """A streaming driver dies after the call `after`. Another gets the Run without waiting for the lease to expire."""
    async with served(run("a"), runtime_pod("p1", capacity={"runs": 1})) as (harness, server):
        async with berth.StreamClient(str(server.addresses[0])) as client:
            (popped,) = await client.pop(lease=300)
            if after != "pop":
                answer = await client.plan(popped.item, attempt_id=popped.attempt_id, owner_token=DEAD)
                if after == "bind":
                    await client.bind(answer.reserved.id, attempt_id=popped.attempt_id, owner_token=DEAD)
        async with asyncio.timeout(10):
            while len(harness.service.attempts):  # noqa: ASYNC110 -- gRPC reports the closed stream asynchronously
                await asyncio.sleep(0)
        await harness.advance(1.0)  # the backoff of an abandoned attempt
        harness.pump()
        async with remote(harness, server) as driver:
            await drive(harness, driver)
        assert harness.placements() == {"ns/a": "ns/p1"}
        assert harness.metric("kruntimes_scheduler_sync_total", result="scheduled") == 1
        assert nothing_open(harness)


@pytest.mark.parametrize("after", ["pop", "plan", "bind"])
async def test_what_a_driver_left_is_taken_over(after: str) -> None:
    """A driver dies after the call `after`. When its lease expires another places the Run, and a late Done fails."""
    async with served(run("a"), runtime_pod("p1", capacity={"runs": 1})) as (harness, server):
        async with berth.Client(str(server.addresses[0])) as client:
            (popped,) = await client.pop(lease=LEASE)
            if after != "pop":
                answer = await client.plan(popped.item, attempt_id=popped.attempt_id, owner_token=DEAD)
                if after == "bind":
                    await client.bind(answer.reserved.id, attempt_id=popped.attempt_id, owner_token=DEAD)
        await harness.advance(LEASE + 1.0)  # plus the backoff of an abandoned attempt
        harness.pump()
        async with remote(harness, server) as driver:
            await drive(harness, driver)
        assert harness.placements() == {"ns/a": "ns/p1"}
        assert harness.metric("kruntimes_scheduler_sync_total", result="scheduled") == 1
        async with berth.Client(str(server.addresses[0])) as client:
            with pytest.raises(berth.BerthError) as caught:
                await client.done(popped.attempt_id)
        assert caught.value.reason == "ATTEMPT_OVER"
        assert nothing_open(harness)


async def test_a_bind_that_outlasts_its_deadline_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first call times out before it has an effect, so only a second one can bind the Run."""
    async with (
        served(run("a"), runtime_pod("p1")) as (harness, server),
        berth.Client(str(server.addresses[0])) as client,
    ):
        binding = client.bind
        failures = [berth.BerthError(grpc.StatusCode.DEADLINE_EXCEEDED, "no answer")]

        async def slow(reservation_id: str, **arguments: Any) -> object:
            if failures:
                raise failures.pop()
            return await binding(reservation_id, **arguments)

        monkeypatch.setattr(client, "bind", slow)
        await drive(harness, Driver(RemotePlacing(client, harness.clock, harness.log, lease=LEASE), harness.log))
        assert harness.placements() == {"ns/a": "ns/p1"}


async def test_a_server_that_is_away_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    """The driver logs one warning, and retries until the server is available."""
    pauses: list[float] = []

    async def sleep(seconds: float) -> None:
        pauses.append(seconds)

    log = NullLog()
    async with served(run("a"), runtime_pod("p1")) as (harness, server):
        client = berth.Client(str(server.addresses[0]))
        async with client:
            popping = client.pop
            failures = [berth.BerthError(grpc.StatusCode.UNAVAILABLE, "no connection")] * 3

            async def flaky(**arguments: float) -> object:
                if failures:
                    raise failures.pop()
                return await popping(**arguments)  # type: ignore[arg-type]

            monkeypatch.setattr(client, "pop", flaky)
            monkeypatch.setattr("berth_server.rpc.remote.asyncio.sleep", sleep)
            popped = await RemotePlacing(client, harness.clock, log, lease=LEASE).pop(max_items=1, wait=0)
    assert [each.item.name for each in popped] == ["a"]
    assert pauses == [0.5] * 3
    assert [event for event, _ in log.lines] == ["cannot pop from the server; retrying", "the server answers again"]


async def by_hand(harness: Harness) -> None:
    """Act as a driver with explicit calls: Pop, Score, Bind to the chosen candidate, and Done."""
    while popped := await harness.service.pop(max_items=1, wait=0):
        (one,) = popped
        try:
            answer = await harness.service.score(ScoreRequest(one.item))
            if answer.chosen is not None:
                await harness.service.bind(BindRequest((one.item, answer.chosen), "client", one.attempt_id))
            else:
                # The queue treats an attempt without a Plan as an error, so Plan to record the result.
                await harness.plan(one.item.name, namespace=one.item.namespace, attempt_id=one.attempt_id)
        except PlacementError as error:
            assert error.reason in {Reason.NOT_ELIGIBLE, Reason.MEMBER_OF_GROUP}  # noqa: PT017
        await harness.service.done(one.attempt_id)
        await harness.service.drain()
        harness.pump()


@pytest.mark.one_in(3)
@pytest.mark.parametrize("number", range(12))
async def test_a_client_comes_to_the_same_placements(seed: int, number: int) -> None:
    """Explicit Score and Bind calls in queue order make the same placements as the driver."""
    world = random_world(Random(f"{seed}/{number}").randrange(2**31))
    found = []
    for by in ("driver", "hand"):
        harness = Harness(*world.objects, frozen_at=micros(world.as_of), wall=micros(world.as_of))
        await harness.start()
        await (harness.drive() if by == "driver" else by_hand(harness))
        found.append(harness.placements())
    assert found[0] == found[1]


@pytest.mark.one_in(5)
@pytest.mark.parametrize("number", range(24))
async def test_a_pipelined_driver_comes_to_the_same_placements(seed: int, number: int) -> None:
    """Overlapping plans change no decision, and cause no conflict at Bind."""
    world = random_world(Random(f"{seed}/{number}").randrange(2**31))
    now, found = micros(world.as_of), []
    for is_remote in (False, True):
        async with (
            served(*world.objects, frozen_at=now, wall=now) as (harness, server),
            remote(harness, server) as far,
        ):
            await drive(harness, far if is_remote else harness.driver)
            found.append(harness.placements())
            assert harness.metric("kruntimes_scheduler_reservation_conflicts_total", stage="bind") == 0
    assert found[0] == found[1]


async def test_a_slow_plan_is_not_overtaken() -> None:
    """The first plan waits for the view, and the second arrives in a later message. The first still gets the slot."""
    world = served(run("a"), run("b"), runtime_pod("p1", capacity={"runs": 1}))
    async with world as (harness, server), berth.StreamClient(str(server.addresses[0])) as client:
        a, b = await client.pop(max_items=2)
        await harness.set_status("Run", "a", message="not in the view yet")
        newer = max(each.version for each in harness.service.state.candidates.values()) + 1
        a.item.run.min_resource_version = str(newer)
        first = asyncio.create_task(client.plan(a.item, attempt_id=a.attempt_id))
        await client.pop()
        second = asyncio.create_task(client.plan(b.item, attempt_id=b.attempt_id))
        for _ in range(2):
            await client.pop()
        assert not first.done()
        harness.pump()
        assert [(await each).WhichOneof("result") for each in (first, second)] == ["reserved", "unschedulable"]


@pytest.mark.parametrize(
    ("failures", "standby_answers", "want_errors"),
    [(2, 0, 0), (3, 0, 1), (7, 0, 1), (7, 4, 2)],
    ids=["failover", "outage", "long", "a standby that then fails"],
)
async def test_a_driver_without_a_server_logs_one_error(failures, standby_answers, want_errors, monkeypatch):
    clock, log, errors = FakeClock(), NullLog(), NullLog()
    log.error = errors.error
    back_at = clock.monotonic() + 10 * failures
    standby_until = clock.monotonic() + 10 * standby_answers

    class Unreachable:
        async def pop(self, **_):
            if clock.monotonic() >= back_at:
                return []
            clock.advance(10)
            if clock.monotonic() <= standby_until:
                raise berth.BerthError(grpc.StatusCode.FAILED_PRECONDITION, "a standby", reason="NOT_LEADER")
            raise berth.BerthError(grpc.StatusCode.UNAVAILABLE, "bad certificate")

    monkeypatch.setattr("berth_server.rpc.remote._RETRY_SECONDS", 0)
    await RemotePlacing(Unreachable(), clock, log, lease=LEASE).pop(max_items=1, wait=20)
    assert len(errors.lines) == want_errors
    assert all(values == {"reason": "bad certificate"} for _, values in errors.lines[-1:])
    assert log.lines[-1] == ("the server answers again", {})


@pytest.mark.parametrize(
    ("displaced_by", "want_errors"),
    [
        pytest.param("the scheduler of kruntimes holds the Lease", 0, id="before the switch"),
        pytest.param("", 1, id="other"),
    ],
)
async def test_a_server_that_is_meant_to_wait_for_the_lease_is_no_error(monkeypatch, displaced_by, want_errors):
    log = NullLog()
    async with served() as (harness, server), berth.Client(str(server.addresses[0])) as client:
        replica = harness.service.reader.replica
        replica.leader = False
        replica.displaced_by = displaced_by
        clock = FakeClock()
        began = clock.monotonic()

        async def sleep(_seconds):
            clock.advance(20)
            replica.leader = clock.monotonic() - began > 60

        monkeypatch.setattr("berth_server.rpc.remote.asyncio", SimpleNamespace(sleep=sleep))
        await RemotePlacing(client, clock, log, lease=LEASE).pop(max_items=1, wait=0)
    assert [event for event, _ in log.lines].count("still cannot pop from the server; retrying") == want_errors
