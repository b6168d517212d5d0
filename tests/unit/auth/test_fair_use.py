"""One caller cannot exhaust shared resources: concurrent calls, streams and event loop time."""

import asyncio
from typing import Any

import grpc.aio
import pytest

from berth.v1.queue_service_pb2 import DriveCall, DriveRequest
from berth_server.objects.access import User
from berth_server.rpc import middleware
from berth_server.rpc.deadlines import CallDeadlines
from testkit.fakes.clock import FakeClock
from testkit.rpc.guarded import ITEM, READ, RESERVE, TOKEN, Guarded, guarded

OTHER = (("authorization", "Bearer other"),)


def two_callers(server: Guarded) -> None:
    """Give the users `me` and `other` read permission."""
    server.reviewer.users["other"] = User("other")
    server.reviewer.rights = {("me", READ), ("other", READ)}


@pytest.mark.parametrize(
    ("rpc", "request_", "want_running"),
    [
        ("Score", {"item": ITEM}, 3),
        ("Simulate", {"steps": [{"item": ITEM}]}, 1),
        ("PlanGroup", {"member": ITEM}, 1),
        ("Explain", {"item": ITEM}, 1),
        ("PlanBatch", {"plans": [{"item": ITEM, "dryRun": True}]}, 1),
    ],
)
async def test_calls_that_hang_leave_room_for_others(rpc: str, request_: dict[str, Any], want_running: int) -> None:
    """One caller gets at most three of the four call slots, and its expensive calls run one at a time."""
    async with guarded(call_limit=4, deadlines=CallDeadlines(clock=FakeClock())) as server:
        two_callers(server)
        service = server.rig.service
        gate = service.gate = asyncio.Event()
        calls = [asyncio.create_task(server.call(rpc, request_)) for _ in range(4)]
        (refused,), waiting = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        assert "user:me has 3 calls in progress" in str(refused.exception())
        while len(service.asked) < want_running:
            service.entered.clear()
            await service.entered.wait()
        service.gate = None
        await server.call(rpc, request_, OTHER)
        assert len(service.asked) == want_running + 1
        gate.set()
        await asyncio.gather(*waiting)
        await server.call(rpc, request_)


@pytest.mark.parametrize(
    ("rpc", "request_"),
    [
        ("RenewReservation", {"reservationId": "own"}),
        ("GetReservation", {"reservationId": "own"}),
        ("RenewReservations", {"renewals": [{"reservationIds": ["own"]}]}),
        ("Release", {"reservationId": "own"}),
        ("ReleaseGroup", {"member": ITEM}),
    ],
)
async def test_calls_that_hang_do_not_stop_renewals_and_releases(rpc: str, request_: dict[str, Any]) -> None:
    """A reservation would expire while binds that wait for their volumes fill all slots."""
    async with guarded(call_limit=1) as server:
        server.may(RESERVE)
        service = server.rig.service
        gate = service.gate = asyncio.Event()
        bind = asyncio.create_task(server.call("Bind", {"reservationId": "slow"}))
        await service.entered.wait()
        service.gate = None
        await server.call(rpc, request_)
        gate.set()
        await bind


async def test_open_streams_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Opening a Drive stream needs no permission, and each stream uses memory."""
    monkeypatch.setattr(middleware, "MAX_STREAMS", 1)
    async with guarded() as server:
        first: Any = server.rig.queue.Drive(metadata=TOKEN, timeout=10)
        await first.write(DriveRequest(calls=[DriveCall(id=1)]))
        await first.read()
        second: Any = server.rig.queue.Drive(metadata=TOKEN, timeout=10)
        assert await second.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        first.cancel()


@pytest.mark.parametrize("rpc", ["Score", "Drive"])
async def test_a_large_request_counts_as_many_calls(rpc: str) -> None:
    """Decoding takes time proportional to the request size, and happens before authorization."""
    score = {"item": {"manifest": {"kind": "Run", "metadata": {"namespace": "a"}, "padding": "x" * 3 * 2**20}}}
    clock = FakeClock()
    async with guarded(deadlines=CallDeadlines(clock=clock)) as server:
        two_callers(server)
        await server.call(rpc, score if rpc == "Score" else {"calls": [{"score": score}]})
        with pytest.raises(grpc.aio.AioRpcError, match="calls a second"):
            await server.call("Score", {"item": ITEM})
        await server.call("Score", {"item": ITEM}, OTHER)
        clock.advance(2)
        await server.call("Score", {"item": ITEM})
