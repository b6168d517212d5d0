"""ReadThrottle yields to the event loop between reads, and rejects reads while the loop is lagging."""

import asyncio

import pytest

from berth.v1.queue_service_pb2 import DriveCall
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import HypotheticalItem, PlanRequest
from berth_server.objects.steps import STEP_SECONDS, ShortSteps
from berth_server.rpc.read_throttle import ReadThrottle
from berth_server.rpc.stream.call import Call
from testkit.fakes.clock import FakeClock


async def read(turns: ReadThrottle, name: str, said: list[str]) -> None:
    """Pass the throttle and record `name`."""
    await turns.wait_or_reject()
    said.append(name)


async def turned(times: int = 8) -> None:
    """Run the event loop for `times` iterations."""
    for _ in range(times):
        await asyncio.sleep(0)


async def test_reads_that_come_together_let_others_in_between() -> None:
    """Other ready tasks run after each read."""
    turns, said = ReadThrottle(FakeClock()), list[str]()

    async def other() -> None:
        for _ in range(12):
            said.append("-")
            await asyncio.sleep(0)

    await asyncio.gather(*(read(turns, name, said) for name in "abcd"), other())
    line = "".join(said)
    assert [each for each in line if each != "-"] == list("abcd"), "in the order in which they came"
    assert all(each not in line for each in ("ab", "bc", "cd"))


async def test_one_alone_waits_for_nobody() -> None:
    """Sequential reads on an idle server are not delayed."""
    turns, said = ReadThrottle(FakeClock()), list[str]()
    for name in "abc":
        await read(turns, name, said)
    assert said == ["a", "b", "c"]


async def test_a_read_that_waits_itself_keeps_nobody_waiting() -> None:
    """A read that blocks, for example on a resource version, does not delay other reads."""
    turns, said, there = ReadThrottle(FakeClock()), list[str](), asyncio.Event()

    async def patient() -> None:
        await read(turns, "begins", said)
        await there.wait()
        said.append("ends")

    waiting = asyncio.create_task(patient())
    await asyncio.gather(*(read(turns, name, said) for name in "ab"))
    there.set()
    await waiting
    assert sorted(said[:3]) == ["a", "b", "begins"]
    assert said[3:] == ["ends"]


async def test_reads_are_sent_away_while_turns_are_long() -> None:
    """Queued reads still run, new reads are rejected with a retry delay, and reads are accepted again later."""
    clock, said = FakeClock(), list[str]()
    turns = ReadThrottle(clock, late=0.05)
    waiting = asyncio.create_task(read(turns, "waits", said))
    await turns.wait_or_reject()
    clock.advance(0.06)
    await asyncio.sleep(0)
    with pytest.raises(PlacementError) as caught:
        await turns.wait_or_reject()
    assert (caught.value.reason, caught.value.retry_after) == (Reason.OVER_LIMIT, 0.1)
    await waiting
    await turned()
    await asyncio.gather(*(read(turns, name, said) for name in "ab"))
    assert said == ["waits", "a", "b"]


@pytest.mark.parametrize(("verb", "rejected"), [("filter", 2), ("score", 2), ("plan", 0), ("bind", 0)])
async def test_a_stream_rejects_only_what_a_unary_call_would(verb, rejected):
    turns, call = ReadThrottle(FakeClock(), most=2), Call(DriveCall(**{verb: {}}), 0.0, 1.0)
    call.request = PlanRequest(HypotheticalItem("Pod", b"{}"), "caller", dry_run=True)
    results = await asyncio.gather(*(call.wait_for_throttle(turns) for _ in range(5)), return_exceptions=True)
    assert [error.reason for error in results if error] == [Reason.OVER_LIMIT] * rejected


async def test_the_queue_is_bounded() -> None:
    """Reads over the queue limit are rejected, and queued reads keep their position."""
    turns, said = ReadThrottle(FakeClock(), most=2), list[str]()
    results = await asyncio.gather(*(read(turns, name, said) for name in "abcde"), return_exceptions=True)
    assert [type(each) for each in results] == [type(None)] * 3 + [PlacementError] * 2
    assert said == ["a", "b", "c"]


@pytest.mark.parametrize("turns_before", range(4))
async def test_one_that_is_cancelled_blocks_nobody(turns_before: int) -> None:
    """The read is cancelled either while it is queued or just as it is admitted."""
    turns, said = ReadThrottle(FakeClock()), list[str]()
    tasks = [asyncio.create_task(read(turns, name, said)) for name in ("first", "leaver", "stayer")]
    await turned(turns_before)
    tasks[1].cancel()
    await asyncio.wait_for(asyncio.gather(*tasks, return_exceptions=True), 5)
    assert [each for each in said if each != "leaver"] == ["first", "stayer"]
    await turned()
    await read(turns, "later", said)


@pytest.mark.parametrize("start", [ReadThrottle.wait_or_reject, ReadThrottle.wait], ids=["rejectable", "patient"])
async def test_long_reads_take_turns(start) -> None:
    """However many there are, an iteration stays short. A read that is cancelled holds up no other."""
    clock, steps = FakeClock(), [0]
    turns = ReadThrottle(clock)

    async def long_read() -> None:
        await start(turns)
        async for _ in ShortSteps(clock).each(range(10)):
            steps[-1] += 1
            clock.advance(2 * STEP_SECONDS)

    reads = [asyncio.create_task(long_read()) for _ in range(50)]
    for iteration in range(2_000):
        await asyncio.sleep(0)
        steps.append(0)
        if 100 <= iteration < 110:
            reads.pop(0).cancel()
    assert [read.result() for read in reads] == [None] * 40
    assert sum(steps) >= 400
    assert max(steps) <= 2
