"""The plans of one message share a task, but each has its own timeout and its own failure."""

import asyncio
from dataclasses import replace
from typing import Any

import grpc
import pytest

from berth.v1 import queue_service_pb2 as pb
from berth.v1.placement_service_pb2 import BindRequest, ScoreRequest
from berth.v1.resources_pb2 import Item, ObjectKey
from berth_server.api.results import PlanResult
from berth_server.objects.steps import STEP_SECONDS
from berth_server.rpc.deadlines import CallDeadlines
from testkit.fakes.clock import FakeClock, rest
from testkit.fakes.placement_service import make_snapshot
from testkit.rpc.drive_stream import done, plan, read
from testkit.rpc.rig import Rig, serving

CODES = {code.value[0]: code.name for code in grpc.StatusCode}
LATE = "DEADLINE_EXCEEDED"


@pytest.mark.parametrize(
    ("asked", "want_codes"),
    [
        pytest.param([("hangs", 1), ("fits", 0)], [LATE, "OK"], id="short timeout first"),
        pytest.param([("fits", 0), ("hangs", 1), ("fits", 0)], ["OK", LATE, "OK"], id="short timeout between"),
        pytest.param([("hangs", 1), ("hangs", 1), ("hangs", 2)], [LATE] * 3, id="all late"),
        pytest.param([("fits", 0), ("hangs", 0)], ["OK"], id="answered while the next one waits"),
        pytest.param([("hangs", 30), ("", 30)], [LATE, "INVALID_ARGUMENT"], id="wrong and late"),
        pytest.param([("times out", 0), ("fits", 0)], ["INTERNAL", "OK"], id="a timeout inside is a bug"),
        pytest.param([("fits", 0), ("garbled", 0), ("fits", 0)], ["OK", "INTERNAL", "OK"], id="bug in encoding"),
        pytest.param([("fits", 0), ("", 0), ("fits", 0)], ["OK", "INVALID_ARGUMENT", "OK"], id="wrong request"),
    ],
)
async def test_each_plan_ends_by_itself(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, asked: list[tuple[str, int]], want_codes: list[str]
) -> None:
    """Each plan is (service behavior, timeout in ms or 0). Answers arrive in order and are counted in the metrics."""
    answer = rig.service.plan

    async def by_name(question: Any) -> PlanResult:
        match question.item.name:
            case "hangs":
                await asyncio.Event().wait()
            case "times out":
                raise TimeoutError
            case "garbled":
                return replace(await answer(question), snapshot=make_snapshot(generation="seven"))
        return await answer(question)

    monkeypatch.setattr(rig.service, "plan", by_name)
    request = pb.DriveRequest(calls=[plan(number, name) for number, (name, _) in enumerate(asked)])
    for call, (_, milliseconds) in zip(request.calls, asked, strict=True):
        call.timeout.FromMilliseconds(milliseconds)
    stream: Any = rig.queue.Drive(iter([request]))
    answers = await read(stream, len(want_codes))
    stream.cancel()
    assert [(each.id, CODES[each.failure.code]) for each in answers] == list(enumerate(want_codes))
    assert [each.HasField("plan") for each in answers] == [code == "OK" for code in want_codes]
    assert all(rig.handled("Plan", code) == want_codes.count(code) for code in want_codes)


BY_NAME = Item(run=ObjectKey(name="train"))


@pytest.mark.parametrize(
    "later",
    [
        pytest.param(done(0, "popped elsewhere"), id="done"),
        pytest.param(pb.DriveCall(bind=BindRequest(attempt_id="popped elsewhere", reservation_id="r")), id="bind"),
        pytest.param(pb.DriveCall(score=ScoreRequest(item=BY_NAME)), id="read without uid and namespace"),
    ],
)
async def test_nothing_overtakes_the_plan_of_its_item(rig: Rig, later: pb.DriveCall) -> None:
    """This holds even if the later call names the item differently and the plan is queued behind another item's."""
    rig.service.gate = asyncio.Event()
    calls = [plan(1, "other"), plan(2, "train", attempt_id="popped elsewhere"), later]
    stream: Any = rig.queue.Drive(iter([pb.DriveRequest(calls=calls)]))
    while not rig.service.asked:
        await rest()
    await rest()
    assert len(rig.service.asked) == 1
    rig.service.gate.set()
    assert [(each.id, each.failure.code) for each in await read(stream, 3)] == [(1, 0), (2, 0), (0, 0)]


async def test_slow_plans_let_the_loop_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """A message of plans that never block still yields to the event loop regularly."""
    clock, this_turn, counts = FakeClock(), [], []
    async with serving(deadlines=CallDeadlines(clock=clock)) as rig:
        answer = rig.service.plan

        async def slowly(question: Any) -> PlanResult:
            clock.advance(0.4 * STEP_SECONDS)
            this_turn.append(question)
            counts.append(len(this_turn))
            asyncio.get_running_loop().call_soon(this_turn.clear)
            return await answer(question)

        monkeypatch.setattr(rig.service, "plan", slowly)
        stream: Any = rig.queue.Drive(iter([pb.DriveRequest(calls=[plan(number) for number in range(30)])]))
        await read(stream, 30)
    assert max(counts) == 3
