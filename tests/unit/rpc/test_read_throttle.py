"""Reads take turns on the event loop, and are sent away while it is late."""

import asyncio

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.rpc.read_throttle import ReadThrottle
from testkit.fakes.clock import FakeClock


async def read(turns: ReadThrottle, name: str, said: list[str]) -> None:
    """Read something, which takes no time."""
    await turns.take()
    said.append(name)


async def turned(times: int = 8) -> None:
    """Let the loop turn."""
    for _ in range(times):
        await asyncio.sleep(0)


async def test_reads_that_come_together_let_others_in_between() -> None:
    """Whatever is due on the loop gets its turn after each read."""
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
    """An idle server answers at once, one read after another."""
    turns, said = ReadThrottle(FakeClock()), list[str]()
    for name in "abc":
        await read(turns, name, said)
    assert said == ["a", "b", "c"]


async def test_a_read_that_waits_itself_keeps_nobody_waiting() -> None:
    """As one does that asks for a version which is not there yet."""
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
    """Who waits already is let in; who comes to wait is told when to come again; later all are let in again."""
    clock, said = FakeClock(), list[str]()
    turns = ReadThrottle(clock, late=0.05)
    waiting = asyncio.create_task(read(turns, "waits", said))
    await turns.take()
    clock.advance(0.06)
    await asyncio.sleep(0)
    with pytest.raises(PlacementError) as caught:
        await turns.take()
    assert (caught.value.reason, caught.value.retry_after) == (Reason.OVER_LIMIT, 0.1)
    await waiting
    await turned()
    await asyncio.gather(*(read(turns, name, said) for name in "ab"))
    assert said == ["waits", "a", "b"]


async def test_the_queue_is_bounded() -> None:
    """One too many is sent away, and costs nobody their place."""
    turns, said = ReadThrottle(FakeClock(), most=2), list[str]()
    results = await asyncio.gather(*(read(turns, name, said) for name in "abcde"), return_exceptions=True)
    assert [type(each) for each in results] == [type(None)] * 3 + [PlacementError] * 2
    assert said == ["a", "b", "c"]


@pytest.mark.parametrize("turns_before", range(4))
async def test_one_that_is_cancelled_blocks_nobody(turns_before: int) -> None:
    """Whether it still waits, or its turn has come in the same moment."""
    turns, said = ReadThrottle(FakeClock()), list[str]()
    tasks = [asyncio.create_task(read(turns, name, said)) for name in ("first", "leaver", "stayer")]
    await turned(turns_before)
    tasks[1].cancel()
    await asyncio.wait_for(asyncio.gather(*tasks, return_exceptions=True), 5)
    assert [each for each in said if each != "leaver"] == ["first", "stayer"]
    await turned()
    await read(turns, "later", said)
