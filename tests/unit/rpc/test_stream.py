"""The Drive stream: answers matched by id, per-item ordering, flow control, and failures of single calls."""

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import grpc
import pytest
from google.protobuf.duration_pb2 import Duration
from google.rpc import status_pb2

import berth
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import queue_service_pb2 as pb
from berth.v1 import resources_pb2
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import ExistingItem
from berth_server.api.results import PoppedItem
from berth_server.auth.rate_limiter import BURST, CALLS_PER_SECOND
from berth_server.objects.access import Right, User
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.stream.driver_stream import MAX_CALLS, MAX_REFUSED, RATE_SHARE
from testkit.cluster.berth import until
from testkit.fakes.clock import FakeClock, rest
from testkit.fakes.log import NullLog
from testkit.fakes.placement_service import make_reservation
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.rpc.drive_stream import Stream, done, item, plan, read
from testkit.rpc.errors import trailers
from testkit.rpc.rig import ANY_PORT, Rig, serving


@pytest.fixture
async def stream(rig: Rig) -> AsyncIterator[Stream]:
    """A Drive stream that is cancelled after the test."""
    call: Any = rig.queue.Drive()
    yield call
    call.cancel()


EVERY_CALL = [
    pb.DriveCall(pop=pb.PopRequest()),
    pb.DriveCall(done=pb.DoneRequest(attempt_id="x")),
    pb.DriveCall(filter=placement_pb.FilterRequest(item=item())),
    pb.DriveCall(score=placement_pb.ScoreRequest(item=item())),
    pb.DriveCall(plan=placement_pb.PlanRequest(item=item())),
    pb.DriveCall(
        reserve=placement_pb.ReserveRequest(item=item(), candidate=resources_pb2.CandidateRef(name="py-1", uid="uid-1"))
    ),
    pb.DriveCall(release=placement_pb.ReleaseRequest(reservation_id="r")),
    pb.DriveCall(bind=placement_pb.BindRequest(reservation_id="r")),
]


def test_every_call_is_looked_at() -> None:
    """A new call type must be added to EVERY_CALL."""
    (oneof,) = pb.DriveCall.DESCRIPTOR.oneofs
    assert [each.WhichOneof("call") for each in EVERY_CALL] == [field.name for field in oneof.fields]


@pytest.mark.parametrize("call", [pytest.param(each, id=str(each.WhichOneof("call"))) for each in EVERY_CALL])
async def test_a_call_is_answered_and_counted_as_its_rpc(rig: Rig, stream: Any, call: pb.DriveCall) -> None:
    """A call on the stream has the same response, owner and metric series as the unary RPC."""
    verb = str(call.WhichOneof("call"))
    service = "berth.v1.QueueService" if verb in {"pop", "done"} else "berth.v1.PlacementService"
    stub: Any = rig.queue if verb in {"pop", "done"} else rig.placement
    want = await getattr(stub, verb.title())(getattr(call, verb), timeout=30)
    await stream.write(pb.DriveRequest(calls=[call]))
    (answer,) = await read(stream, 1)
    assert getattr(answer, verb) == want
    asked, again = rig.service.asked
    if verb != "pop" and hasattr(asked, "owner"):
        assert (asked.owner, type(asked)) == (again.owner, type(again))
    assert rig.handled(verb.title(), "OK", service) == 2


@pytest.mark.parametrize(
    ("call", "want"),
    [
        pytest.param(pb.DriveCall(), ("INVALID_FIELD", "call"), id="nothing asked"),
        pytest.param(plan(0, ""), ("INVALID_FIELD", "item"), id="wrong request"),
        pytest.param(
            pb.DriveCall(timeout=Duration(seconds=301), pop=pb.PopRequest()), ("INVALID_FIELD", "timeout"), id="timeout"
        ),
    ],
)
async def test_a_wrong_call_is_answered_and_the_stream_goes_on(
    rig: Rig, stream: Any, call: pb.DriveCall, want: tuple[str, str]
) -> None:
    """The call fails as the unary RPC would, and the next call in the same message still succeeds."""
    call.id = 1
    await stream.write(pb.DriveRequest(calls=[call, plan(2)]))
    first, second = sorted(await read(stream, 2), key=lambda each: each.id)
    assert first.failure.reason == want[0]
    assert want[1] in first.failure.message + first.status_details.decode(errors="replace")
    assert second.HasField("plan")
    assert len(rig.service.asked) == 1


async def test_a_failure_has_all_that_the_rpc_says(rig: Rig, stream: Any) -> None:
    """A failure has the code, message and binary details of the unary error. A bug does not leak its text."""
    failures = [PlacementError(Reason.RESERVATION_CONFLICT, "lost", metadata={"name": "train"}), RuntimeError("secret")]
    for rig.service.failure in failures:
        await stream.write(pb.DriveRequest(calls=[plan(1)]))
        (answer,) = await read(stream, 1)
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await rig.placement.Plan(placement_pb.PlanRequest(item=item()))
        assert answer.failure.code == caught.value.code().value[0]
        assert "secret" not in str(answer)
        unary = trailers(caught.value.trailing_metadata())["grpc-status-details-bin"]
        if rig.service.failure is failures[0]:
            assert answer.status_details == unary
            assert answer.failure.message == caught.value.details() == "lost"
        assert status_pb2.Status.FromString(answer.status_details).code == answer.failure.code


async def test_a_call_that_is_out_of_time_is_told_so(rig: Rig, stream: Any) -> None:
    """A call that exceeds its own timeout fails with DEADLINE_EXCEEDED."""
    rig.service.gate = asyncio.Event()
    late = pb.DriveCall(id=1, bind=placement_pb.BindRequest(reservation_id="r"), timeout=Duration(nanos=1_000_000))
    await stream.write(pb.DriveRequest(calls=[late]))
    (answer,) = await read(stream, 1)
    assert answer.failure.code == grpc.StatusCode.DEADLINE_EXCEEDED.value[0]
    assert "0.001 s" in answer.failure.message


async def test_calls_of_one_item_go_one_after_another_and_no_other_waits(rig: Rig, stream: Any) -> None:
    """Plan, Bind by reservation and Done of a popped item run in order. Another item's plan does not wait for them."""
    rig.service.popped = [PoppedItem("attempt", ExistingItem("Run", "default", "train", "train"), 1, 10**9)]
    rig.service.reservations = {"r": make_reservation(id="r", uid="train")}
    await stream.write(pb.DriveRequest(calls=[pb.DriveCall(id=1, pop=pb.PopRequest())]))
    await read(stream, 1)
    rig.service.gate = asyncio.Event()
    bind = pb.DriveCall(id=3, bind=placement_pb.BindRequest(reservation_id="r"))
    by_attempt = plan(2, "train", attempt_id="attempt")
    await stream.write(pb.DriveRequest(calls=[by_attempt, bind, done(4, "attempt"), plan(5, "other")]))
    while len(rig.service.asked) < 3:  # noqa: ASYNC110 -- no event to await
        await asyncio.sleep(0)
    assert [getattr(getattr(each, "item", None), "name", None) for each in rig.service.asked[1:]] == ["train", "other"]
    rig.service.gate.set()
    answers = [each.id for each in await read(stream, 4)]
    assert [each for each in answers if each != 5] == [2, 3, 4]
    assert [type(each).__name__ for each in rig.service.asked[-2:]] == ["BindRequest", "str"]


async def test_nothing_more_is_read_while_too_much_is_in_progress(rig: Rig, stream: Any) -> None:
    """At most MAX_CALLS calls reach the service at once. The rest are read as earlier ones finish."""
    rig.service.gate = asyncio.Event()
    more = 40
    for number in range(MAX_CALLS + more):
        await stream.write(pb.DriveRequest(calls=[plan(number, f"r{number}")]))
    while len(rig.service.asked) < MAX_CALLS:  # noqa: ASYNC110 -- no event to await
        await asyncio.sleep(0)
    for _ in range(200):
        await asyncio.sleep(0)
    assert len(rig.service.asked) == MAX_CALLS
    rig.service.gate.set()
    answers = await read(stream, MAX_CALLS + more)
    assert {each.id for each in answers} == set(range(MAX_CALLS + more))


@pytest.mark.parametrize("room", [1, 6])
async def test_the_plans_of_a_message_stay_in_order_beside_many_slow_calls(rig: Rig, stream: Any, room: int) -> None:
    slow_calls = MAX_CALLS - room
    slow = rig.service.gate = asyncio.Event()
    for number in range(slow_calls):
        await stream.write(pb.DriveRequest(calls=[plan(number, f"slow{number}")]))
    await until(lambda: len(rig.service.asked) == slow_calls, "the slow calls have begun")

    rig.service.gate = asyncio.Event()
    await stream.write(pb.DriveRequest(calls=[plan(MAX_CALLS + number, f"r{number}") for number in range(9)]))
    await until(lambda: len(rig.service.asked) > slow_calls, "the first plan has begun")
    slow.set()
    await read(stream, slow_calls)
    await rest()
    assert len(rig.service.asked) == slow_calls + 1
    rig.service.gate.set()
    assert [each.id - MAX_CALLS for each in await read(stream, 9)] == list(range(9))


async def test_a_message_with_too_many_calls_asks_nothing(rig: Rig, stream: Any) -> None:
    """Every call in the message fails with a violation on `calls`, and the next message is still served."""
    await stream.write(pb.DriveRequest(calls=[plan(number) for number in range(MAX_CALLS + 1)]))
    answers = await read(stream, MAX_CALLS + 1)
    assert {each.failure.metadata["field"] for each in answers} == {"calls"}
    assert rig.service.asked == []
    await stream.write(pb.DriveRequest(calls=[plan(1)]))
    assert (await read(stream, 1))[0].HasField("plan")


@pytest.mark.parametrize("count", [MAX_REFUSED + 1, 2_000_000])
async def test_a_message_with_far_too_many_calls_ends_the_stream(rig: Rig, count: int) -> None:
    """Earlier calls are answered first. An empty call takes two bytes, but rejecting it would take hundreds."""
    drive: Any = rig.channel.stream_stream("/berth.v1.QueueService/Drive")
    first, empty = (pb.DriveRequest(calls=[each]).SerializeToString() for each in (plan(1), pb.DriveCall()))
    call = drive(iter([first, empty * count]))
    assert pb.DriveResponse.FromString(await call.read()).answers[0].HasField("plan")
    with pytest.raises(grpc.aio.AioRpcError, match=f"calls must have at most 256 entries, not {count}") as caught:
        await call.read()
    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT


async def test_what_is_in_progress_is_answered_after_the_last_call(rig: Rig, stream: Any) -> None:
    """After a half-close the client gets all pending answers and then EOF. Its open attempt is abandoned."""
    rig.service.popped = [PoppedItem("attempt", ExistingItem("Run", "default", "train", "train"), 1, 10**9)]
    await stream.write(pb.DriveRequest(calls=[pb.DriveCall(id=1, pop=pb.PopRequest()), plan(2, "a")]))
    await stream.done_writing()
    assert {each.id for each in await read(stream, 2)} == {1, 2}
    assert await stream.read() is grpc.aio.EOF
    assert rig.service.asked[-1] == ("abandoned", "attempt")


async def test_a_bug_in_reading_ends_the_stream(rig: Rig, stream: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the client would wait for answers to calls that were never started."""
    monkeypatch.setattr(rig.service, "reservations", None)
    await stream.write(pb.DriveRequest(calls=[pb.DriveCall(release=placement_pb.ReleaseRequest(reservation_id="r"))]))
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await read(stream, 1)
    assert caught.value.code() is grpc.StatusCode.INTERNAL


async def test_what_is_no_message_ends_the_stream(rig: Rig) -> None:
    """An undecodable message has no call id to which a failure could be sent."""
    drive: Any = rig.channel.stream_stream("/berth.v1.QueueService/Drive")
    call = drive(iter([b"\xff"]))
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call.read()
    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT


@pytest.mark.slow
async def test_a_quota_slows_a_stream_down(monkeypatch: pytest.MonkeyPatch) -> None:
    """Calls over the rate limit are delayed on a stream, whereas unary calls would be rejected."""
    clock, slept, sleep = FakeClock(), [], asyncio.sleep

    async def asleep(seconds: float) -> None:
        slept.append(seconds)
        clock.advance(seconds)
        await sleep(0)

    # Only the stream gets this sleep. A server that stops sleeps too, for as long as its connections take to close.
    with_this_sleep = SimpleNamespace(**vars(asyncio) | {"sleep": asleep})
    monkeypatch.setattr("berth_server.rpc.stream.driver_stream.asyncio", with_this_sleep)
    rights = {("me", Right("create", "reservations")), ("me", Right("list", "candidates"))}
    access = access_control(FakeReviewer({"me": User("me")}, rights), clock, NullLog())
    at_once = int((BURST - 1) / RATE_SHARE) // MAX_CALLS  # the stream itself is a call, too
    async with serving(ANY_PORT, access=access, deadlines=CallDeadlines(clock=clock)) as rig:
        stream: Any = rig.queue.Drive(metadata=(("authorization", "Bearer me"),))
        for count in range(1, at_once + 4):
            calls = [plan(number, f"r{number}") for number in range(MAX_CALLS)]
            await stream.write(pb.DriveRequest(calls=calls))
            assert all(each.HasField("plan") for each in await read(stream, MAX_CALLS))
            assert bool(slept) is (count > at_once)
        stream.cancel()
    tokens = 1 + (at_once + 3) * MAX_CALLS * RATE_SHARE
    assert sum(slept) == pytest.approx((tokens - BURST) / CALLS_PER_SECOND, rel=0.02)


async def test_a_series_takes_no_right_in_one_namespace_for_the_next() -> None:
    granted = {("me", Right("create", "reservations", "default")), ("me", Right("list", "candidates"))}
    access = access_control(FakeReviewer({"me": User("me")}, granted), FakeClock(), NullLog())
    calls = [plan(number, f"r{number}") for number in range(3)]
    calls[1].plan.item.run.namespace = "other"
    async with serving(ANY_PORT, access=access) as rig:
        stream: Any = rig.queue.Drive(metadata=(("authorization", "Bearer me"),))
        await stream.write(pb.DriveRequest(calls=calls))
        assert [each.failure.reason for each in await read(stream, 3)] == ["", "PERMISSION_DENIED", ""]
        stream.cancel()


async def test_drain_refuses_new_calls_and_ends_the_stream(rig: Rig, stream: Any) -> None:
    """Draining ends a Drive stream with UNAVAILABLE, like any other stream."""
    await stream.write(pb.DriveRequest(calls=[plan(1)]))
    await read(stream, 1)
    await rig.server.drain()
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await stream.read()
    assert caught.value.code() is grpc.StatusCode.UNAVAILABLE


# --- the SDK's side -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("items", [1, 3, 100], ids=["one-item", "three-items", "all-different"])
async def test_concurrent_calls_share_one_stream(rig: Rig, items: int) -> None:
    """Each call reaches the service once, and those for one item do so in order. Different items may overtake."""
    calls = [(f"r{number % items}", number + 1) for number in range(100)]
    async with berth.StreamClient(str(rig.server.addresses[0])) as client:
        await asyncio.gather(*(client.plan(item(name), hold=hold) for name, hold in calls))
    asked = [(each.item.name, each.hold) for each in rig.service.asked]
    assert sorted(asked, key=lambda call: call[0]) == sorted(calls)
    # On a cancellation, gRPC ends the requests and cancels the handler, in either order.
    assert await rig.counted("Drive", "CANCELLED", "OK", service="berth.v1.QueueService") == 1


@pytest.mark.parametrize("reason", Reason, ids=lambda reason: reason.value)
async def test_a_failure_on_the_stream_says_whether_it_passes(rig: Rig, stream: Any, reason: Reason) -> None:
    rig.service.failure = PlacementError(reason, "no")
    await stream.write(pb.DriveRequest(calls=[plan(1)]))
    (answer,) = await read(stream, 1)
    assert ("passing" in answer.failure.metadata) is rig.service.failure.passing


async def test_a_failure_on_the_stream_is_that_of_the_unary_client(rig: Rig) -> None:
    """Both clients report the same code, reason, message, metadata, violations and retry delay."""
    address = str(rig.server.addresses[0])
    seen: list[Any] = []
    rig.service.failure = PlacementError(Reason.OVER_LIMIT, "slow down", metadata={"subject": "x"}, retry_after=2.5)
    for kind in (berth.Client, berth.StreamClient):
        async with kind(address) as client:
            client.waits_for_leader = False
            for token in ("", "x" * 5000):
                with pytest.raises(berth.BerthError) as caught:
                    await client.plan(item(), owner_token=token)
                error = caught.value
                seen.append((error.code, error.reason, error.message, error.metadata, error.violations))
                seen.append(error.retry_after)
    assert seen[:4] == seen[4:]
    assert seen[1] == 2.5
    assert seen[2][4]


async def test_a_stream_that_ended_is_opened_again() -> None:
    """Calls in progress fail with BerthError. The next call opens a new stream and gets the server's response."""
    async with serving(deadlines=CallDeadlines(clock=FakeClock())) as first:
        first.service.gate = asyncio.Event()
        async with berth.StreamClient(str(first.server.addresses[0]), options=[("grpc.enable_retries", 0)]) as client:
            asking = asyncio.create_task(client.plan(item()))
            await first.service.entered.wait()
            await first.server.drain()
            client.waits_for_leader = False
            with pytest.raises(berth.BerthError) as caught:
                await asking
            assert caught.value.reason == "SHUTTING_DOWN"

            # grpc.aio loses the status of a stream that ends during a write. The call after that must open one too.
            reasons = []
            while "SHUTTING_DOWN" not in reasons and len(reasons) < 20:
                with pytest.raises(berth.BerthError) as caught:
                    await client.plan(item())
                assert caught.value.code is grpc.StatusCode.UNAVAILABLE
                reasons.append(caught.value.reason)
            assert reasons == [""] * (len(reasons) - 1) + ["SHUTTING_DOWN"]


async def test_a_client_that_is_closed_ends_its_calls(rig: Rig) -> None:
    """Calls in progress fail with BerthError, as in the unary client."""
    rig.service.gate = asyncio.Event()
    client = berth.StreamClient(str(rig.server.addresses[0]))
    async with client:
        asking = asyncio.create_task(client.plan(item()))
        await rig.service.entered.wait()
    with pytest.raises(berth.BerthError) as caught:
        await asking
    assert caught.value.code is grpc.StatusCode.CANCELLED
