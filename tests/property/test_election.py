"""Leader election is safe: no write of an old leader is in flight when a new one leads.

Replicas are real electors that share one Lease, each with its own monotonic clock. Requests and responses are delayed,
refused, or applied long after the caller timed out, and processes are paused without noticing. One case cannot be
prevented and is not modeled: a process that is paused between its last clock check and the write itself.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from berth_server.api.ports import KubeError
from berth_server.kube.election.election import Election, LeaseRecord
from berth_server.kube.election.elector import Elector
from berth_server.objects.clock import Timer
from berth_server.objects.lease_timing import Timing
from testkit.fakes.clock import FakeClock
from testkit.fakes.lease import FakeLease, LeaseWay
from testkit.fakes.log import NullLog

WRITE_SECONDS = 9.0
TICK = 0.25
DEFAULTS = (Timing(),)


@dataclass(eq=False)
class OwnClock:
    """A machine's clock, with its own monotonic offset and wall-clock skew."""

    true: FakeClock
    offset: float
    skew: int = 0

    def monotonic(self) -> float:
        return self.true.monotonic() + self.offset

    def wall(self) -> int:
        return self.true.wall() + self.skew

    def call_at(self, when: float, call: Callable[[], object]) -> Timer:
        """Not used in these tests."""
        raise NotImplementedError


@dataclass(eq=False)
class Replica:
    """One process. It is paused until the true clock reaches `stopped`."""

    name: str
    clock: OwnClock
    way: LeaseWay
    timing: Timing
    stopped: float = 0.0
    election: Election = field(init=False)
    extra: float = 0.0
    """The extra seconds that its writes want."""
    long_write_until: float = -1e9
    lands_until: float = -1e9
    """Until when its open long writes, and its other writes, may be applied."""
    task: asyncio.Task[None] = field(init=False)

    def __post_init__(self) -> None:
        self.election = Election(self.name, self.timing)
        elector = Elector(self, self.election, self.clock, NullLog(), sleep=self.sleep)
        self.task = asyncio.create_task(elector.run())

    async def sleep(self, seconds: float) -> None:
        """Sleep, and keep sleeping while the process is paused."""
        true = self.clock.true
        # With the offset, a rounding error can be left to wait that is too small to move the true clock.
        await true.sleep(max(seconds, 1e-6))
        while true.monotonic() < self.stopped:
            await true.sleep(self.stopped - true.monotonic())

    async def read(self, seconds: float) -> LeaseRecord | None:
        """Read the Lease. A paused process gets the response only when it resumes."""
        try:
            found = await self.way.read(seconds)
        except KubeError:
            await self.sleep(0.001)
            raise
        await self.sleep(0.001)
        return found

    async def write(self, record: LeaseRecord, version: str, seconds: float) -> LeaseRecord:
        try:
            written = await self.way.write(record, version, seconds)
        except KubeError:
            await self.sleep(0.001)
            raise
        await self.sleep(0.001)
        return written

    def want(self, extra: float, *, may_land: bool) -> None:
        """End the open long writes, and ask for `extra` seconds for the next."""
        if self.extra:
            self.election.end_long_write(self.extra, may_land=may_land)
        if may_land:
            self.lands_until = max(self.lands_until, self.long_write_until)
        self.long_write_until = -1e9
        self.extra = extra
        if extra:
            self.election.begin_long_write(extra)

    def may_write(self, extra: float) -> bool:
        return self.election.admit_write(self.clock.monotonic(), extra)

    @property
    def awake(self) -> bool:
        """Whether the process is alive and not paused."""
        return self.clock.true.monotonic() >= self.stopped and not self.task.done()


class World:
    """Some replicas, their Lease, and what they wrote."""

    def __init__(self, seed: int, timings) -> None:
        self.timings = timings
        self.random = Random(seed)
        self.true = FakeClock()
        self.lease = FakeLease()
        self.replicas: list[Replica] = []
        self.born = 0
        self.writers: set[Replica] = set()
        self.terms: list[str] = []

    def start(self) -> None:
        """Start one more process."""
        self.born += 1
        clock = OwnClock(self.true, self.random.uniform(-500, 500), self.random.randrange(-(10**10), 10**10))
        timing = self.timings[self.born % len(self.timings)]
        self.replicas.append(Replica(f"r{self.born}", clock, self.lease.way(self.true.sleep), timing))

    def disturb(self) -> None:
        """Inject a random fault into one replica, or repair its network."""
        random = self.random
        victim = random.choice(self.replicas)
        extra = random.choice([0.0, 0.0, 11.0, 29.0])
        random.choice(self.replicas).want(extra, may_land=random.random() < 0.5)
        match random.randrange(8):
            case 0:
                victim.way.there = random.choice([0.0, 0.5, 2.9, 8.0, 30.0])
            case 1:
                victim.way.back = random.choice([0.0, 0.5, 2.9, 8.0, 30.0])
            case 2:
                victim.way.refusing = not victim.way.refusing
            case 3:
                victim.stopped = self.true.monotonic() + random.uniform(0.5, 40)
            case 4:
                victim.clock.skew += random.randrange(-(10**10), 10**10)
            case 5:
                victim.task.cancel()
            case _:
                victim.way.there = victim.way.back = 0.0
                victim.way.refusing = False

    def look(self) -> None:
        """Start a write on each replica that may write, and assert that no other replica's write is in flight."""
        now = self.true.monotonic()
        for replica in self.replicas:
            if not replica.awake:
                continue
            # Ask for the extra time even if the Lease does not cover it, as after a pause. The fence must refuse that.
            allowed = [extra for extra in (0.0, replica.extra) if replica.may_write(extra)]
            if allowed:
                for other in self.writers - {replica}:
                    over = max(other.lands_until, other.long_write_until)
                    assert over <= now, f"{replica.name} leads while a write of {other.name} is under way"
                self.writers.add(replica)
                replica.lands_until = max(replica.lands_until, now + WRITE_SECONDS)
                if max(allowed):
                    replica.long_write_until = now + WRITE_SECONDS + max(allowed)
                if self.terms[-1:] != [replica.name]:
                    self.terms.append(replica.name)

    async def close(self) -> None:
        for replica in self.replicas:
            replica.task.cancel()
        await asyncio.gather(*(replica.task for replica in self.replicas), return_exceptions=True)


async def live(seed: int, timings=DEFAULTS, *, seconds: float = 200.0) -> World:
    """Simulate a world for `seconds`, with a random fault every few seconds."""
    world = World(seed, timings)
    for _ in range(2):
        world.start()
    end, quiet_until = world.true.monotonic() + seconds, 0.0
    while world.true.monotonic() < end:
        await world.true.run_for(TICK)
        world.look()
        if world.true.monotonic() >= quiet_until:
            world.disturb()
            quiet_until = world.true.monotonic() + world.random.uniform(0, 8)
        world.replicas = [each for each in world.replicas if not each.task.done()]
        while len(world.replicas) < 2:
            world.start()
    await world.close()
    return world


@pytest.mark.one_in(3)
@pytest.mark.parametrize("seed", range(3))
async def test_somebody_leads_in_these_worlds(seed: int) -> None:
    """Leadership changes at least once, so the safety test is not vacuous."""
    assert len((await live(seed)).terms) >= 2


@pytest.mark.slow
@settings(max_examples=25)
@given(seed=st.integers(0, 2**32))
def test_no_write_of_an_old_leader_is_under_way_when_a_new_one_leads(seed: int) -> None:
    """The invariant is checked four times per simulated second."""
    asyncio.run(live(seed))


@st.composite
def accepted_timings(draw):
    retry = draw(st.floats(0.5, 26))
    renew = retry + draw(st.floats(0.1, 60))
    timing = Timing(max(renew, retry + WRITE_SECONDS) + draw(st.floats(0.01, 30)), renew, retry)
    assume(not list(timing.faults()))
    return timing


@pytest.mark.slow
@settings(max_examples=25)
@given(seed=st.integers(0, 2**32), timings=st.lists(accepted_timings(), min_size=1, max_size=2))
def test_the_fence_holds_for_all_accepted_times(seed, timings):
    """Replicas may differ in their times, as they do while a change rolls out."""
    asyncio.run(live(seed, timings, seconds=400.0))
