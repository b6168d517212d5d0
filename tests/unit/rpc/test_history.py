"""WatchDecisions and Dump over the wire: batches, gaps, limits, audit."""

from contextlib import aclosing
from pathlib import Path

import grpc.aio
import pytest

import berth
from berth.v1 import history_pb2 as pb
from berth_server.objects.access import Right
from berth_server.placement.context import decisions
from berth_server.rpc import servicers
from berth_server.rpc.codec import history
from testkit.builders import run
from testkit.fakes.log import NullLog
from testkit.rpc.guarded import guarded
from testkit.rpc.wire import wire


async def test_each_message_can_be_resumed_from(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """A gap comes first, then the decisions in batches."""
    monkeypatch.setattr(decisions, "CAPACITY", 3)
    monkeypatch.setattr(history, "BATCH", 2)
    async with wire(tmp_path) as running, berth.Client(str(running.server.addresses[0])) as client:
        running.harness.put(run("large", requests={"gpu": 1}))
        running.harness.pump()
        for name in ("large",) * 4 + ("a",):
            await running.harness.plan(name)
        events = [each async for each in client.watch_decisions(since_id="test-0", once=True)]
    assert [(each.type, each.missed, len(each.decisions), each.resume_id) for each in events] == [
        (pb.WATCH_EVENT_TYPE_GAP, 2, 0, "test-2"),
        (pb.WATCH_EVENT_TYPE_DECISIONS, 0, 2, "test-4"),
        (pb.WATCH_EVENT_TYPE_DECISIONS, 0, 1, "test-5"),
    ]
    last = events[-1].decisions[0]
    assert (last.outcome, last.key.name, last.placements[0].candidate.name) == (pb.DECISION_OUTCOME_RESERVED, "a", "p1")


async def test_watches_are_limited(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """A watch that has ended does not count against the limit."""
    monkeypatch.setattr(servicers, "MAX_WATCHES", 1)
    async with wire(tmp_path) as running, berth.Client(str(running.server.addresses[0])) as client:
        assert [each.type async for each in client.watch_decisions(once=True)] == [pb.WATCH_EVENT_TYPE_HEARTBEAT]
        async with aclosing(client.watch_decisions()) as first:
            await anext(first)
            with pytest.raises(berth.BerthError, match="1 watches in progress"):
                await anext(client.watch_decisions())


async def test_dumps_are_audited() -> None:
    """Denied Dump calls are audited too."""
    audit = NullLog()
    async with guarded(audit=audit) as server:
        server.may(Right("get", "dumps", "a"))
        with pytest.raises(grpc.aio.AioRpcError):
            await server.call("Dump", {})
        server.may(Right("get", "dumps"))
        await server.call("Dump", {"unredacted": True})
    assert [(each["caller"], each["outcome"], each["redacted"]) for _, each in audit.lines] == [
        ("user:me", "PERMISSION_DENIED", True),
        ("user:me", "Dumped", False),
    ]
