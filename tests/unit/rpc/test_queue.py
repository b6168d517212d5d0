"""QueueService on a real server: arguments, responses and validation errors."""

from datetime import timedelta
from typing import Any

import grpc
import pytest
from google.protobuf.duration_pb2 import Duration
from google.protobuf.json_format import MessageToDict

from berth.v1 import queue_service_pb2 as pb
from berth_server.api.requests import ExistingItem
from berth_server.api.results import PoppedItem
from berth_server.objects.timestamps import instant
from berth_server.rpc.deadlines import CallDeadlines
from testkit.builders import NOW
from testkit.fakes.clock import FakeClock
from testkit.rpc.errors import violations_of
from testkit.rpc.rig import Rig, serving


@pytest.mark.parametrize(
    ("request_", "want"),
    [
        pytest.param({}, (1, 0.0, 60.0), id="nothing said"),
        pytest.param(
            {"max_items": 256, "wait": Duration(seconds=2), "lease": Duration(seconds=300)}, (256, 2, 300), id="all"
        ),
    ],
)
async def test_pop_passes_everything_on(rig: Rig, request_: dict[str, Any], want: tuple[int, float, float]) -> None:
    """Every argument reaches the service."""
    await rig.queue.Pop(pb.PopRequest(**request_))
    assert rig.service.asked == [want]


async def test_pop_never_waits_past_its_deadline(rig: Rig) -> None:
    """An item popped after the caller's deadline would be stuck until its lease expired."""
    await rig.queue.Pop(pb.PopRequest(wait=Duration(seconds=60)), timeout=5)
    (_, wait, _) = rig.service.asked[0]
    assert 0 < wait < 5


@pytest.mark.parametrize("kind", ["Run", "Pod"])
async def test_pop_names_what_it_hands_out(kind: str) -> None:
    """A popped item has its UID, its attempt and the time at which its lease expires."""
    clock = FakeClock(wall=NOW)
    async with serving(deadlines=CallDeadlines(clock=clock)) as rig:
        item = ExistingItem(kind, "ns", "train", "u")
        rig.service.popped = [PoppedItem("attempt", item, 2, clock.monotonic() + 30.5)]
        answer = MessageToDict(await rig.queue.Pop(pb.PopRequest()))
    key = {"namespace": "ns", "name": "train", "uid": "u"}
    want_until = (instant(NOW) + timedelta(seconds=30.5)).strftime("%Y-%m-%dT%H:%M:%S.500Z")
    want = {"attemptId": "attempt", "item": {kind.lower(): key}, "attempt": 2, "leaseUntil": want_until}
    assert answer == {"items": [want]}


@pytest.mark.parametrize(
    ("rpc", "request_", "want"),
    [
        pytest.param("Pop", pb.PopRequest(max_items=257), ("max_items", "must be 0 to 256, not 257"), id="too many"),
        pytest.param("Pop", pb.PopRequest(max_items=-1), ("max_items", "must be 0 to 256, not -1"), id="negative"),
        pytest.param("Pop", pb.PopRequest(wait=Duration(seconds=61)), ("wait", ""), id="wait"),
        pytest.param("Pop", pb.PopRequest(lease=Duration(seconds=301)), ("lease", ""), id="lease"),
        pytest.param("Done", pb.DoneRequest(), ("attempt_id", "must not be empty"), id="no attempt"),
    ],
)
async def test_a_wrong_request_names_the_field(rig: Rig, rpc: str, request_: Any, want: tuple[str, str]) -> None:
    """The service is not called."""
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await getattr(rig.queue, rpc)(request_)
    ((field, description),) = violations_of(caught.value)
    assert field == want[0]
    assert description.startswith(want[1])
    assert rig.service.asked == []


async def test_done_ends_its_attempt(rig: Rig) -> None:
    await rig.queue.Done(pb.DoneRequest(attempt_id="attempt"))
    assert rig.service.asked == ["attempt"]


async def test_stats_are_told_when_they_change(rig: Rig) -> None:
    """Stats are sent at once and after each change. The fake's counts change on every read."""
    watch = rig.queue.WatchQueueStats(pb.WatchQueueStatsRequest(interval=Duration(nanos=1)))
    answers: list[Any] = [await watch.read() for _ in range(3)]
    watch.cancel()
    assert [each.popped for each in answers] == [1, 2, 3]
    assert dict(answers[0].items) == {"active": 1}


async def test_a_wrong_interval_ends_the_stream_with_the_field(rig: Rig) -> None:
    """The stream fails with the same field violation that a unary call would return."""
    watch = rig.queue.WatchQueueStats(pb.WatchQueueStatsRequest(interval=Duration(seconds=61)))
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await watch.read()
    assert [field for field, _ in violations_of(caught.value)] == ["interval"]
