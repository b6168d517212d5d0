"""Reads take turns by caller, leave pauses for other calls, and are refused if they cannot be served."""

import asyncio
import math

import pytest

from berth.v1.queue_service_pb2 import DriveCall
from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.steps import STEP_SECONDS, ShortSteps
from berth_server.rpc.admission import CallLimiter
from berth_server.rpc.deadlines import DeadlineError
from berth_server.rpc.intake import LONGEST_LOOK_SECONDS, LONGEST_PAUSE_SECONDS, READS_PER_THOROUGH_PAUSE
from berth_server.rpc.method_rights import is_read
from berth_server.rpc.read_line import Origin
from berth_server.rpc.read_throttle import BYTES_PER_PLACE, MOST_RUNNING, ReadThrottle
from berth_server.rpc.stream.call import Call
from testkit.cluster.berth import until
from testkit.fakes.clock import FakeClock


class Reads:
    """A read named `ax1` comes from the connection `x` of the caller `a`."""

    def __init__(self, **options):
        self.clock = FakeClock()
        self.throttle = ReadThrottle(self.clock, CallLimiter(), **options)
        self.started = []

    def send(self, name, *, within=math.inf, size=0, work=None):
        async def read():
            self.started.append(name)
            if work:
                await work()

        deadline = self.clock.monotonic() + within
        return asyncio.create_task(self.throttle.run(read, Origin(name[0], name[1]), deadline, size))


async def iterations(count):
    for _ in range(count):
        await asyncio.sleep(0)


@pytest.mark.parametrize(
    ("most", "size", "sent", "want"),
    [
        pytest.param(9, 0, "ax1 ax2 ax3", "ax1 ax2 ax3", id="one connection keeps its order"),
        pytest.param(9, 0, "ax1 ax2 ax3 bx1 bx2", "ax1 bx1 ax2 bx2 ax3", id="callers alternate"),
        pytest.param(9, 0, "ax1 ax2 ax3 ay1", "ax1 ay1 ax2 ax3", id="connections alternate"),
        pytest.param(9, 0, "ax1 ay1 az1 bx1 bx2", "ax1 bx1 ay1 bx2 az1", id="more connections gain nothing"),
        pytest.param(2, 0, "ax1 ax2 ax3 ax4", "ax1 ax2", id="a full line refuses the newest"),
        pytest.param(3, 0, "ax1 ax2 ax3 bx1", "ax1 bx1 ax2", id="a flood makes room for another caller"),
        pytest.param(3, 0, "ax1 ax2 ax3 ay1", "ax1 ay1 ax2", id="and for another connection"),
        pytest.param(4, BYTES_PER_PLACE, "ax1 ax2 ax3", "ax1 ax2", id="large requests"),
    ],
)
async def test_who_is_served_and_in_which_order(most, size, sent, want):
    reads = Reads(most=most)
    tasks = [reads.send(name, size=size) for name in ["first", *sent.split()]]
    errors = list(filter(None, await asyncio.gather(*tasks, return_exceptions=True)))
    assert reads.started == ["first", *want.split()]
    assert all((error.reason, error.retry_after) == (Reason.OVER_LIMIT, 0.1) for error in errors)
    assert reads.throttle.waiting == 0


async def test_the_first_read_starts_at_once_and_arriving_calls_delay_the_next_for_a_limited_time():
    reads = Reads()
    tasks = [reads.send("ax1"), reads.send("ax2")]
    for _ in range(50):
        await iterations(1)
        reads.throttle.intake.note_call()
        assert reads.started == ["ax1"]
    reads.clock.advance(2 * LONGEST_LOOK_SECONDS)
    reads.throttle.intake.note_call()
    await iterations(3)
    assert all(task.done() for task in tasks)


@pytest.mark.parametrize("seconds_a_read", [0, LONGEST_PAUSE_SECONDS / 10], ids=["idle share", "longest pause"])
async def test_reads_that_keep_coming_prolong_a_pause_but_not_for_ever(seconds_a_read, monkeypatch):
    reads, sleep = Reads(), asyncio.sleep
    tasks = [reads.send("ax") for _ in range(1 + READS_PER_THOROUGH_PAUSE)]
    late = []

    async def send_during_sleep(seconds):
        if seconds and len(reads.started) == 1:
            late.append(reads.send("ax"))
            reads.clock.advance(seconds_a_read)
        await sleep(0)

    monkeypatch.setattr(asyncio, "sleep", send_during_sleep)
    monkeypatch.setattr("time.thread_time", lambda: 0.0)
    await asyncio.gather(*tasks)
    await asyncio.gather(*late)
    assert len(late) == pytest.approx(10 if seconds_a_read else 40, abs=1)


async def test_a_slow_machine_does_not_make_every_pause_long(monkeypatch):
    reads, sleep = Reads(), asyncio.sleep
    began = reads.clock.monotonic()

    async def oversleep(seconds):
        reads.clock.advance(1 if seconds else 0)
        await sleep(0)

    monkeypatch.setattr(asyncio, "sleep", oversleep)
    await asyncio.gather(*(reads.send("ax") for _ in range(3 * READS_PER_THOROUGH_PAUSE)))
    assert reads.clock.monotonic() - began == pytest.approx(1)


async def test_a_read_is_not_computed_after_its_deadline_and_refused_at_once_if_that_is_foreseeable():
    reads = Reads()
    tasks = [reads.send("ax1"), reads.send("ax2", within=1), reads.send("ax3")]
    await iterations(1)
    reads.clock.advance(2)
    tasks += [reads.send("ax4", within=2), reads.send("ax5", within=3), reads.send("ay1", within=1)]
    results = await asyncio.gather(*tasks, return_exceptions=True)
    assert [type(error) for error in results if error] == [DeadlineError, PlacementError]
    assert sorted(reads.started) == ["ax1", "ax3", "ax5", "ay1"]


async def test_the_end_of_a_long_burst_refuses_nothing():
    reads = Reads()
    tasks = [reads.send("ax") for _ in range(10)]
    await tasks[7]
    reads.clock.advance(5)
    await asyncio.gather(reads.send("ax-last", within=1), *tasks)
    assert reads.started[-1] == "ax-last"


async def test_blocked_reads_keep_only_their_own_caller_in_line():
    reads, gate = Reads(), asyncio.Event()
    tasks = [reads.send("ax", work=gate.wait) for _ in range(MOST_RUNNING + 5)]
    await until(lambda: len(reads.started) == MOST_RUNNING, "the first reads start")
    await reads.send("bx")
    await iterations(20)
    assert reads.throttle.waiting == 5
    gate.set()
    await asyncio.gather(*tasks)


async def test_a_wait_that_nobody_foresaw_ends_with_a_refusal():
    reads, gate = Reads(), asyncio.Event()
    tasks = [reads.send("ax", work=gate.wait) for _ in range(MOST_RUNNING)]
    await until(lambda: len(reads.started) == MOST_RUNNING, "the first reads start")
    with pytest.raises(PlacementError, match="too many reads wait"):
        await reads.send("ax", within=0.01)
    assert reads.throttle.waiting == 0
    gate.set()
    await asyncio.gather(*tasks)


@pytest.mark.parametrize("after", range(10))
async def test_a_cancelled_read_blocks_nobody(after):
    reads = Reads()
    tasks = [reads.send(name) for name in ("ax1", "ax2", "ax3")]
    await iterations(after)
    tasks[1].cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    assert (reads.started[-1], reads.throttle.waiting) == ("ax3", 0)


async def test_long_reads_take_turns():
    """However many there are, an iteration stays short. A read that is cancelled holds up no other."""
    reads, steps = Reads(), [0]

    async def work():
        async for _ in ShortSteps(reads.clock).each(range(10)):
            steps[-1] += 1
            reads.clock.advance(2 * STEP_SECONDS)

    tasks = [reads.send("ax", work=work) for _ in range(50)]
    while not all(task.done() for task in tasks):
        await iterations(1)
        steps.append(0)
        if len(reads.started) > 20 and len(tasks) > 40:
            tasks.pop(0).cancel()
    assert [task.result() for task in tasks] == [None] * 40
    assert sum(steps) >= 400
    assert max(steps) <= 2


@pytest.mark.parametrize(
    ("verb", "fields", "want"),
    [
        pytest.param("filter", {}, True, id="filter"),
        pytest.param("score", {}, True, id="score"),
        pytest.param("plan", {"dry_run": True}, True, id="dry run"),
        pytest.param("plan", {}, False, id="plan"),
        pytest.param("bind", {}, False, id="bind"),
    ],
)
def test_the_same_calls_are_reads_on_a_stream(verb, fields, want):
    message = DriveCall(**{verb: fields})
    assert Call(message, 0.0, 1.0).is_read is want
    assert is_read(f"/berth.v1.PlacementService/{verb.title()}", getattr(message, verb).SerializeToString()) is want
