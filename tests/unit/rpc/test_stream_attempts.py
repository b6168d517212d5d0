"""The calls for an attempt that was popped on the same stream: their rate, their line, and a Bind without an ID."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import berth
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import queue_service_pb2 as pb
from berth.v1.resources_pb2 import CandidateRef
from berth_server.api.requests import ExistingItem
from berth_server.api.results import PoppedItem
from berth_server.auth import rights
from berth_server.driver.four_calls import TRIES
from berth_server.objects.access import User
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.read_throttle import ReadThrottle
from berth_server.rpc.stream.driver_stream import RATE_SHARE
from berth_server.rpc.stream.popped_attempts import FREE_CALLS
from testkit.builders import run, runtime_pod
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.harness import Harness
from testkit.rpc.drive_stream import done, item, read
from testkit.rpc.rig import ANY_PORT, serving
from testkit.rpc.served_harness import connected

POD = CandidateRef(name="py-1", uid="p")


def calls_for(name, attempt_id):
    return [
        pb.DriveCall(filter=placement_pb.FilterRequest(item=item(name), attempt_id=attempt_id)),
        pb.DriveCall(score=placement_pb.ScoreRequest(item=item(name))),
        pb.DriveCall(plan=placement_pb.PlanRequest(item=item(name), attempt_id=attempt_id)),
        pb.DriveCall(reserve=placement_pb.ReserveRequest(item=item(name), candidate=POD, attempt_id=attempt_id)),
        pb.DriveCall(bind=placement_pb.BindRequest(reservation_id="r", attempt_id=attempt_id)),
        done(0, attempt_id),
    ]


async def ask(stream, *calls):
    await stream.write(pb.DriveRequest(calls=calls))
    return await read(stream, len(calls))


@asynccontextmanager
async def two_streams():
    """Yield a server whose clock stands still, and two streams of a driver's account. The first has popped `train`."""
    clock = FakeClock()
    granted = {("me", right) for right in (rights.QUEUE, rights.READ, rights.RESERVE, rights.BIND)}
    access = access_control(FakeReviewer({"me": User("me")}, granted), clock, NullLog())
    async with serving(ANY_PORT, access=access, deadlines=CallDeadlines(clock=clock)) as rig:
        rig.service.popped = [PoppedItem("open", ExistingItem("Run", "default", "train", "train"), 1, 60.0)]
        streams = [rig.queue.Drive(metadata=(("authorization", "Bearer me"),)) for _ in range(2)]
        await ask(streams[0], pb.DriveCall(pop=pb.PopRequest()))
        await ask(streams[1], done(0, "unknown"))
        yield rig, streams
        for stream in streams:
            stream.cancel()


@pytest.mark.parametrize(
    ("stream", "name", "attempt_id", "is_done", "want_free"),
    [
        pytest.param(0, "train", "open", False, True, id="an open attempt"),
        pytest.param(0, "other", "invented", False, False, id="another item"),
        pytest.param(0, "train", "open", True, False, id="after Done"),
        pytest.param(1, "train", "open", False, False, id="on another stream"),
    ],
)
async def test_only_the_calls_of_an_attempt_are_free_and_skip_the_line(
    stream, name, attempt_id, is_done, want_free, monkeypatch
):
    reads = []
    run_in_line = ReadThrottle.run
    monkeypatch.setattr(ReadThrottle, "run", lambda *arguments: reads.append(arguments) or run_in_line(*arguments))
    calls = calls_for(name, attempt_id)
    async with two_streams() as (rig, streams):
        if is_done:
            await ask(streams[0], done(0, "open"))
        (bucket,) = rig.server.middleware.rate_limiter._buckets.values()
        before = bucket.balance
        answers = await ask(streams[stream], *calls)
    assert not [answer for answer in answers if answer.HasField("failure")]
    assert before - bucket.balance == pytest.approx(0 if want_free else len(calls) * RATE_SHARE)
    assert len(reads) == (0 if want_free else 1)


@pytest.mark.parametrize("together", [1, 50], ids=["one by one", "in one message"])
@pytest.mark.parametrize("call", calls_for("train", "open")[:-1], ids=lambda call: call.WhichOneof("call"))
async def test_one_attempt_is_no_way_around_the_rate_or_the_line(call, together, monkeypatch):
    """A driver is stuck in a loop, and never calls Done."""
    reads = []
    run_in_line = ReadThrottle.run
    monkeypatch.setattr(ReadThrottle, "run", lambda *arguments: reads.append(arguments) or run_in_line(*arguments))
    async with two_streams() as (rig, streams):
        (bucket,) = rig.server.middleware.rate_limiter._buckets.values()
        before = bucket.balance
        for _ in range(50 // together):
            await ask(streams[0], *[call] * together)
    assert before - bucket.balance == pytest.approx((50 - FREE_CALLS) * RATE_SHARE)
    assert len(reads) == (50 - FREE_CALLS if call.HasField("score") else 0)


def test_the_free_calls_suffice_for_each_try_of_the_driver():
    second_bind_and_done = 2
    assert 4 * TRIES + second_bind_and_done <= FREE_CALLS


async def test_a_large_call_of_an_attempt_counts_by_its_size():
    names = [f"{number:064}" for number in range(100)]
    async with two_streams() as (rig, streams):
        (bucket,) = rig.server.middleware.rate_limiter._buckets.values()
        before = bucket.balance
        await ask(streams[0], pb.DriveCall(score=placement_pb.ScoreRequest(item=item(), candidates=names)))
    assert before - bucket.balance > 6


@pytest.mark.parametrize("scores", [1, FREE_CALLS + 1], ids=["at once", "after the free calls"])
@pytest.mark.parametrize(
    ("pod", "want_bound"), [pytest.param("free", True, id="reserved"), pytest.param("full", False, id="a conflict")]
)
async def test_a_bind_without_an_id_binds_only_what_its_reserve_returns(pod, want_bound, scores):
    full = runtime_pod("full", capacity={"runs": 1})
    harness = await Harness(runtime_pod("free"), full, run("other", on=full), run("r")).start()
    async with connected(harness, berth.StreamClient) as client:
        (popped,) = await client.pop()
        for _ in range(scores):
            (row,) = (await client.score(popped.item, candidates=[pod])).rows
        _reserved, bound = await asyncio.gather(
            client.reserve(popped.item, row.candidate, attempt_id=popped.attempt_id),
            client.bind("", attempt_id=popped.attempt_id),
            return_exceptions=True,
        )
    assert ("ns/r" in harness.placements()) == want_bound
    assert want_bound or bound.reason == "INVALID_FIELD"


async def test_a_bind_without_an_id_leaves_a_caller_its_reservation():
    harness = await Harness(runtime_pod(), run("r")).start()
    async with connected(harness, berth.StreamClient) as client:
        (popped,) = await client.pop()
        scored = await client.score(popped.item)
        held = await client.reserve(scored)  # outside the attempt, with the same credentials
        outcomes = await asyncio.gather(
            client.reserve(scored, attempt_id=popped.attempt_id),
            client.bind("", attempt_id=popped.attempt_id),
            return_exceptions=True,
        )
        assert [error.reason for error in outcomes] == ["RESERVED_BY_OTHER", "INVALID_FIELD"]
        assert await client.get_reservation(held)
    assert not harness.placements()
