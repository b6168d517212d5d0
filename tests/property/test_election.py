"""Whatever the network, the clocks and the scheduler do: no write of an old leader is under way when a new one leads.

Replicas are real electors over one Lease. Each has its own monotonic clock; requests and answers take any time, are
refused, or land long after anybody waits for them; a process stands still and goes on without knowing. What can't be
excluded, a process that is stopped between its last look at the clock and the write itself, is not part of this world.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from berth_server.api.ports import KubeError
from berth_server.kube.election.election import Election, LeaderState, LeaseRecord
from berth_server.kube.election.elector import Elector
from berth_server.objects.clock import Timer
from testkit.fakes.clock import FakeClock
from testkit.fakes.lease import FakeLease, LeaseWay
from testkit.fakes.log import NullLog

WRITE_SECONDS = 9.0
TICK = 0.25


@dataclass(eq=False)
class OwnClock:
    """A machine's clock: another start, and a wall clock that is anywhere."""

    true: FakeClock
    offset: float
    skew: int = 0

    def monotonic(self) -> float:
        """See Clock."""
        return self.true.monotonic() + self.offset

    def wall(self) -> int:
        """See Clock."""
        return self.true.wall() + self.skew

    def call_at(self, when: float, call: Callable[[], object]) -> Timer:
        """See Clock; nobody here asks for it."""
        raise NotImplementedError


@dataclass(eq=False)
class Replica:
    """One process. `stopped`: it stands still until then, in true time."""

    name: str
    clock: OwnClock
    way: LeaseWay
    stopped: float = 0.0
    election: Election = field(init=False)
    task: asyncio.Task[None] = field(init=False)

    def __post_init__(self) -> None:
        """Begin."""
        self.election = Election(self.name)
        self.task = asyncio.create_task(Elector(self, self.election, self.clock, NullLog(), sleep=self.sleep).run())

    async def sleep(self, seconds: float) -> None:
        """Sleep, and oversleep while the process stands still."""
        true = self.clock.true
        await true.sleep(seconds)
        while true.monotonic() < self.stopped:
            await true.sleep(self.stopped - true.monotonic())

    async def read(self, seconds: float) -> LeaseRecord | None:
        """See elector.Lease; the answer is taken when the process goes on."""
        try:
            found = await self.way.read(seconds)
        except KubeError:
            await self.sleep(0.001)
            raise
        await self.sleep(0.001)
        return found

    async def write(self, record: LeaseRecord, version: str, seconds: float) -> LeaseRecord:
        """See elector.Lease."""
        try:
            written = await self.way.write(record, version, seconds)
        except KubeError:
            await self.sleep(0.001)
            raise
        await self.sleep(0.001)
        return written

    @property
    def awake(self) -> bool:
        """Whether it runs now."""
        return self.clock.true.monotonic() >= self.stopped and not self.task.done()


class World:
    """Some replicas, their Lease, and what they wrote."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.true = FakeClock()
        self.lease = FakeLease()
        self.replicas: list[Replica] = []
        self.born = 0
        self.last_write: tuple[str, float] = ("", -1e9)
        """Who wrote last, and when that write is over."""
        self.terms: list[str] = []

    def start(self) -> None:
        """Start one more process."""
        self.born += 1
        clock = OwnClock(self.true, self.random.uniform(-500, 500), self.random.randrange(-(10**10), 10**10))
        self.replicas.append(Replica(f"r{self.born}", clock, self.lease.way(self.true.sleep)))

    def disturb(self) -> None:
        """Do something to one of them."""
        random = self.random
        victim = random.choice(self.replicas)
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
        """Let whoever may write do so, and check that nobody else's write is under way when one leads."""
        now = self.true.monotonic()
        for replica in self.replicas:
            if not replica.awake:
                continue
            if replica.election.state is LeaderState.LEADING and replica.election.may_write(replica.clock.monotonic()):
                by, over = self.last_write
                assert by == replica.name or over <= now, f"{replica.name} leads while a write of {by} is under way"
                self.last_write = (replica.name, now + WRITE_SECONDS)
                if self.terms[-1:] != [replica.name]:
                    self.terms.append(replica.name)

    async def close(self) -> None:
        """End all of them."""
        for replica in self.replicas:
            replica.task.cancel()
        await asyncio.gather(*(replica.task for replica in self.replicas), return_exceptions=True)


async def live(seed: int, *, seconds: float = 200.0) -> World:
    """Let a world live for so long, with something happening every few seconds."""
    world = World(seed)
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


@pytest.mark.parametrize("seed", range(3))
async def test_somebody_leads_in_these_worlds(seed: int) -> None:
    """They are not so bad that nothing ever happens: leadership moves."""
    assert len((await live(seed)).terms) >= 2


@settings(max_examples=25)
@given(seed=st.integers(0, 2**32))
def test_no_write_of_an_old_leader_is_under_way_when_a_new_one_leads(seed: int) -> None:
    """Checked four times a second, whenever anybody may write."""
    asyncio.run(live(seed))
