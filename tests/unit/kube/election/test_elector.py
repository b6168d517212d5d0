"""Leader election between real electors, with an in-memory Lease and a fake clock."""

import asyncio
from contextlib import suppress

import pytest

from berth_server.api.ports import ConflictError, KubeError, NotFoundError, RefusedError
from berth_server.kube.client.errors import write_failure
from berth_server.kube.election.election import Election, LeaderState, LeaseRecord
from berth_server.kube.election.elector import Elector
from berth_server.objects.lease_timing import Timing
from testkit.fakes.clock import FakeClock, rest
from testkit.fakes.lease import FakeLease, LeaseWay
from testkit.fakes.log import NullLog


class Replica:
    """A running elector and its connection to the Lease."""

    def __init__(self, name: str, lease: FakeLease, clock: FakeClock, timing=None, *, candidate: bool = True) -> None:
        self.clock = clock
        self.way: LeaseWay = lease.way(clock.sleep)
        self.log = NullLog()
        self.election = Election(name, timing, candidate=candidate)
        self.elector = Elector(self.way, self.election, clock, self.log, sleep=clock.sleep)
        self.elector.address = f"{name}:1"
        self.task = asyncio.create_task(self.elector.run())

    @property
    def leads(self) -> bool:
        """Whether this replica believes that it leads."""
        return self.election.state is LeaderState.LEADING

    async def kill(self) -> None:
        """Stop the elector without releasing the Lease."""
        self.task.cancel()
        await asyncio.gather(self.task, return_exceptions=True)


@pytest.mark.costly
async def test_the_next_one_leads_after_a_crash() -> None:
    """The leader keeps renewing. After it crashes, the other replica leads within 17 s but not before 13 s."""
    lease, clock = FakeLease(), FakeClock()
    first = Replica("a", lease, clock)
    await clock.run_for(1)
    second = Replica("b", lease, clock)
    await clock.run_for(3600)
    assert (first.leads, second.leads) == (True, False)
    assert ("another replica leads", {"lease": str(second.way), "holder": "a"}) in second.log.lines
    await first.kill()
    await clock.run_for(12.9)
    assert not second.leads
    await clock.run_for(4.1)
    assert second.leads
    assert lease.record is not None
    assert (lease.record.holder, lease.record.address, lease.record.transitions) == ("b", "b:1", 1)
    await second.kill()


WEBHOOK_FAILED = b'{"message": "Internal error occurred: failed calling webhook \\"a\\": context deadline exceeded"}'


@pytest.mark.parametrize(
    ("took", "error", "crash_after", "want_led_after"),
    [
        pytest.param(30, None, 4.5, 48, id="in flight"),
        pytest.param(1, None, 4.5, 19, id="applied"),
        pytest.param(1, write_failure(403, b""), 4.5, 19, id="refused"),
        pytest.param(1, write_failure(500, WEBHOOK_FAILED), 4.5, 19, id="ended by admission"),
        pytest.param(1, write_failure(502, b""), 4.5, 39, id="a proxy has given up"),
        pytest.param(1, asyncio.CancelledError(), 4.5, 39, id="cancelled"),
        pytest.param(1, write_failure(502, b""), 40.5, 55, id="after its timeout"),
    ],
)
async def test_the_lease_is_long_while_a_long_write_may_land(took, error, crash_after, want_led_after) -> None:
    """The write may take 38 s, and a quick one runs beside it. Times count from the write."""
    lease, clock = FakeLease(), FakeClock()
    first = Replica("a", lease, clock)
    await clock.run_for(1)
    second = Replica("b", lease, clock)
    assert not first.election.admit_write(clock.monotonic(), 29)

    async def write(seconds, failure):
        with suppress(KubeError, asyncio.CancelledError):
            async with first.elector.extended_by(29) as extra:
                assert (extra, first.election.admit_write(clock.monotonic(), extra)) == (29, True)
                await clock.sleep(seconds)
                if failure:
                    raise failure

    writes = asyncio.gather(write(took, error), write(1.5, None))
    await clock.run_for(crash_after)
    await first.kill()
    await clock.run_for(want_led_after - crash_after - 0.1)
    assert not second.leads
    await clock.run_for(1.2)
    assert second.leads
    await second.kill()
    await writes


@pytest.mark.parametrize(("fault", "want_extra"), [(("there", 3.3), 29), (("refusing", True), 0)], ids=["slow", "away"])
async def test_a_write_gets_the_extra_time_that_the_lease_can_be_given(fault, want_extra):
    lease, clock = FakeLease(), FakeClock()
    leader = Replica("a", lease, clock)
    await clock.run_for(1)
    setattr(leader.way, *fault)
    await clock.run_for(1.5)

    async def extra_seconds():
        async with leader.elector.extended_by(29) as extra:
            return extra

    asking = asyncio.create_task(extra_seconds())
    await clock.run_for(7)
    assert asking.result() == want_extra
    await leader.kill()


@pytest.mark.parametrize("latency", [2.6, 3.3, 4.5])
async def test_a_slow_renewal_lets_the_cache_of_the_api_server_catch_up(latency):
    """An update that meets a stale cache needs etcd twice."""
    lease, clock = FakeLease(), FakeClock()
    leader = Replica("a", lease, clock)
    await clock.run_for(1)
    write, stale_until = leader.way.write, 0.0

    async def through_cache(*arguments):
        nonlocal stale_until
        leader.way.there = 2 * latency if clock.monotonic() < stale_until else latency
        written = await write(*arguments)
        stale_until = clock.monotonic() + 0.2
        return written

    leader.way.write = through_cache
    await clock.run_for(60)
    assert leader.leads
    await leader.kill()


async def test_a_lease_that_is_released_is_taken_at_once() -> None:
    """After a graceful release, the next replica leads within a second."""
    lease, clock = FakeLease(), FakeClock()
    first = Replica("a", lease, clock)
    await clock.run_for(1)
    second = Replica("b", lease, clock)
    await clock.run_for(10)
    await first.kill()
    await first.elector.release()
    assert not first.election.admit_write(clock.monotonic())
    await clock.run_for(1)
    assert second.leads
    await first.elector.release()
    assert lease.record is not None
    assert lease.record.holder == "b"
    await second.kill()


async def test_requests_that_hang_do_not_keep_a_leader_from_giving_up() -> None:
    """The leader gives up after 10 s without a response, before the other replica takes over."""
    lease, clock = FakeLease(), FakeClock()
    first = Replica("a", lease, clock)
    await clock.run_for(1)
    second = Replica("b", lease, clock)
    await clock.run_for(20)
    first.way.there = 3600.0
    await clock.run_for(10)
    await rest()
    assert first.task.done()
    assert first.election.state is LeaderState.LOST
    assert not second.leads
    await clock.run_for(10)
    assert second.leads
    await second.kill()


async def test_lost_answers_are_no_lost_leadership() -> None:
    """Renewals are applied but their responses are lost. The leader confirms them by reading the Lease."""
    lease, clock = FakeLease(), FakeClock()
    first = Replica("a", lease, clock)
    await clock.run_for(3)
    for _ in range(20):
        first.way.back = 3600.0
        await clock.run_for(2.5)
        first.way.back = 0.0
        await clock.run_for(6)
    assert first.leads
    await first.kill()


async def test_a_suspended_leader_gives_up_without_another_request():
    timers, since_boot = FakeClock(), FakeClock()
    way = FakeLease().way(timers.sleep)
    elector = Elector(way, Election("a"), since_boot, NullLog(), sleep=timers.sleep)
    running = asyncio.create_task(elector.run())
    await rest()
    way.refusing = True
    await timers.run_for(3)  # after a failure, the next step would read the Lease
    way.refusing, way.there = False, 3600.0
    assert elector.leads()
    since_boot.advance(60)
    assert not elector.leads()
    await rest()
    assert running.done()


async def test_refusals_pass() -> None:
    """A 7 s API server outage does not end leadership, and is logged once."""
    lease, clock = FakeLease(), FakeClock()
    first = Replica("a", lease, clock)
    await clock.run_for(2.5)
    first.way.refusing = True
    await clock.run_for(7)
    first.way.refusing = False
    await clock.run_for(60)
    assert first.leads
    assert [line for line, _ in first.log.lines] == ["the API server is unavailable", "the API server answers again"]
    await first.kill()


@pytest.mark.parametrize("error", [NotFoundError("no such namespace"), ConflictError("says a webhook")])
async def test_a_lease_that_can_never_be_written_is_not_asked_for_in_a_loop(error: KubeError) -> None:
    """If every write fails, as in a missing namespace, the elector retries twice a second and logs once."""
    lease, clock = FakeLease(), FakeClock()
    lease.refuses = error
    first = Replica("a", lease, clock)
    await clock.run_for(10)
    assert not first.leads
    assert 15 <= lease.writes <= 25
    assert first.log.lines == [("cannot read or write the lease", {"lease": str(first.way), "reason": str(error)})]
    lease.refuses = None
    await clock.run_for(1)
    assert first.leads
    await first.kill()


async def test_a_wall_clock_that_jumps_changes_nothing() -> None:
    """When the wall clock jumps by an hour in either direction, the leader keeps leading and the other waits."""
    lease, clock = FakeLease(), FakeClock()
    first = Replica("a", lease, clock)
    await clock.run_for(1)
    second = Replica("b", lease, clock)
    for step in (3600.0, -7200.0, 3600.0):
        clock.step_wall(step)
        await clock.run_for(60)
        assert (first.leads, second.leads) == (True, False)
    await first.kill()
    await second.kill()


async def test_a_lease_of_somebody_else_is_waited_for() -> None:
    """Another scheduler with the same Lease leads for as long as it renews."""
    lease, clock = FakeLease(), FakeClock()
    lease.put(LeaseRecord("kruntimes-scheduler-0", 15.0, "0"), "")
    waiting = Replica("a", lease, clock)
    for renewal in range(20):
        assert lease.record is not None
        lease.put(LeaseRecord("kruntimes-scheduler-0", 15.0, str(renewal + 1)), lease.record.version)
        await clock.run_for(9)
        assert not waiting.leads
    await clock.run_for(8)
    assert waiting.leads
    await waiting.kill()


@pytest.mark.parametrize(
    ("timing", "latency", "want_duration"),
    [
        pytest.param(Timing(), 2.0, 15, id="within the configured duration"),
        pytest.param(Timing(), 3.3, 20, id="slow"),
        pytest.param(Timing(), 4.9, 20, id="nearly half of the renew deadline"),
        pytest.param(Timing(12, 8, 2), 0.5, 18, id="the shortest lease"),
        pytest.param(Timing(137, 107, 26), 50.0, 137, id="long times"),
    ],
)
async def test_a_leader_keeps_writing_while_every_answer_is_slow(timing, latency, want_duration):
    lease, clock = FakeLease(), FakeClock()
    leader = Replica("a", lease, clock, timing)
    await clock.run_for(1)
    leader.way.there = latency
    await clock.run_for(2 * timing.renew)
    for _ in range(100):
        await clock.run_for(timing.renew / 37)
        assert leader.election.admit_write(clock.monotonic())
    assert lease.record.duration == want_duration
    leader.way.there = 0.0
    await clock.run_for(2 * timing.renew)
    assert lease.record.duration == timing.lease
    await leader.kill()


@pytest.mark.one_in(3)
@pytest.mark.parametrize("fault", [("refusing", True), ("there", 3600.0)], ids=["refused", "hanging"])
@pytest.mark.parametrize(
    ("timing", "outage", "want_leads"),
    [
        pytest.param(Timing(), 5, True, id="short"),
        pytest.param(Timing(), 25, False, id="beyond the default deadline"),
        pytest.param(Timing(137, 107, 26), 75, True, id="within a long deadline"),
        pytest.param(Timing(137, 107, 26), 107, False, id="beyond a long deadline"),
    ],
)
async def test_the_renew_deadline_decides_which_outage_ends_a_leader(timing, outage, want_leads, fault):
    """The standby has the default times, and waits for the duration that the leader states."""
    lease, clock = FakeLease(), FakeClock()
    first = Replica("a", lease, clock, timing)
    await clock.run_for(1)
    second = Replica("b", lease, clock)
    setattr(first.way, *fault)
    await clock.run_for(outage)
    first.way.refusing, first.way.there = False, 0.0
    await clock.run_for(timing.lease)
    assert (first.leads, second.leads) == (want_leads, not want_leads)
    await first.kill()
    await second.kill()


@pytest.mark.parametrize("latency", [0.01, 0.2])
async def test_a_refused_leader_logs_no_outage_when_its_last_try_runs_out_of_time(latency):
    lease, clock = FakeLease(), FakeClock()
    first = Replica("a", lease, clock)
    await clock.run_for(1)
    first.way.there = latency
    lease.refuses = RefusedError("Unauthorized (401)", code=401, reason="Unauthorized")
    await clock.run_for(20)
    assert not first.leads
    assert [event for event, _ in first.log.lines] == ["cannot read or write the lease"]
    await first.kill()
