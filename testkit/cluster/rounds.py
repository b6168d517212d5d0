"""Leader failures under load. A round lasts from one fault to the next leader's first bind.

`testkit.soaks.leader` runs many rounds of each fault.
"""

import asyncio
import json
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from math import ceil
from pathlib import Path
from random import Random
from typing import Final

from berth_server.objects.lease_timing import Timing
from testkit.cluster.berth import until
from testkit.cluster.binaries import Binaries
from testkit.cluster.faults import failing, hanging
from testkit.cluster.observer import JSON_STORAGE
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.cluster.replicas import Pair
from testkit.cluster.skewed import HOUR
from testkit.cluster.tenant import SCHEDULER, Tenant, tenant_on

CANDIDATES: Final = 10
RATES: Final = {"Run": 50.0, "Pod": 20.0}
"""Items per second. There are slots for two seconds' worth, so the backlog of a failover fills every candidate."""
IN_FLIGHT: Final = 256
"""More writes than a leader has in flight under this load."""
AWAY_SECONDS: Final = 4.0
WITHIN: Final = {"kill -9": 20.0, "SIGTERM": 3.0, "lease requests hang": 20.0, "lease requests refused": 20.0}
"""The time limit for the next leader's first bind, in seconds."""


@dataclass
class Outcome:
    """`seconds`: from the fault to the first bind after it. `late`: writes of the old leader after its fence time."""

    fault: str
    seconds: float
    late: int = 0
    overcommits: int = 0

    @property
    def is_in_time(self) -> bool:
        """Whether binding resumed within the time limit."""
        return self.seconds <= WITHIN.get(self.fault, 60.0)


@dataclass
class Scene:
    """The cluster, replicas and load on which the rounds run."""

    cluster: Cluster
    pair: Pair
    tenant: Tenant
    random: Random
    outcomes: list[Outcome] = field(default_factory=list)

    async def play(self, fault: str) -> Outcome:
        """Run one round. Only writes in flight at a SIGSTOP may be late or overcommit; overcommits must be counted."""
        follower = self.pair.follower
        counted = await asyncio.to_thread(follower.metric, "berth_overcommits_total")
        outcome = await FAULTS[fault](self)
        await asyncio.gather(*map(self.tenant.next_bind, RATES))
        outcome.overcommits = len(self.tenant.ledger.overcommits) - sum(each.overcommits for each in self.outcomes)
        self.outcomes.append(outcome)
        assert outcome.overcommits <= outcome.late <= (IN_FLIGHT if fault.startswith("freeze") else 0), outcome
        if outcome.overcommits:
            want = counted + outcome.overcommits
            await until(lambda: follower.metric("berth_overcommits_total") >= want, "each overcommit is counted")
        return outcome


async def kill(scene: Scene) -> Outcome:
    """Kill the leader with SIGKILL."""
    began = time.monotonic()
    scene.pair.leader.process.signal(signal.SIGKILL)
    bound = await _taken_over(scene)
    return await _outcome(scene, "kill -9", bound - began)


async def end(scene: Scene) -> Outcome:
    """Send SIGTERM to the leader, which must shut down cleanly."""
    began = time.monotonic()
    scene.pair.leader.process.signal(signal.SIGTERM)
    bound = await _taken_over(scene)
    assert await scene.pair.leader.exit_code() == 0, scene.pair.leader.last_words()
    return await _outcome(scene, "SIGTERM", bound - began)


async def freeze(scene: Scene) -> Outcome:
    """Stop the leader with SIGSTOP for longer than its lease, and then resume it."""
    return await _frozen(scene, scene.random.uniform(18, 40))


async def freeze_shortly(scene: Scene) -> Outcome:
    """Stop the leader for 5 to 18 seconds, after which it may or may not still hold the Lease."""
    return await _frozen(scene, scene.random.uniform(5, 18))


async def hang(scene: Scene) -> Outcome:
    """Make the leader's Lease requests hang. Its other requests still work."""
    began = time.monotonic()
    scene.pair.leader.lease_fault = hanging
    return await _lost(scene, "lease requests hang", began)


async def refuse(scene: Scene) -> Outcome:
    """Fail the leader's Lease requests with status 500."""
    began = time.monotonic()
    scene.pair.leader.lease_fault = failing(500)
    return await _lost(scene, "lease requests refused", began)


async def restart(scene: Scene) -> Outcome:
    """Take the API server down briefly. Either replica may lead afterwards."""
    began = time.monotonic()
    scene.cluster.apiserver.kill()
    await asyncio.sleep(AWAY_SECONDS)
    scene.cluster.apiserver.start()
    await asyncio.to_thread(scene.cluster.wait_ready)
    seconds = await scene.tenant.next_bind() - began
    if await scene.pair.leader.leads_on():
        assert not scene.pair.follower.writes
        return Outcome("API server restarted, leads on", seconds, scene.pair.leader.take_late())
    await scene.pair.follower_leads()
    return await _outcome(scene, "API server restarted", seconds)


async def step_clocks(scene: Scene, hours: int) -> Outcome:
    """Step the replicas' wall clocks in opposite directions for over a lease. The leader must stay and bind Pods.

    Runs wait, since every heartbeat is an hour off. The time is measured from resetting the clocks to the first Run.
    """
    pair, tenant = scene.pair, scene.tenant
    there, back = (signal.SIGUSR1, signal.SIGUSR2)[::hours]
    path = f"/apis/coordination.k8s.io/v1/namespaces/{tenant.namespace}/leases/berth"
    before = (await tenant.api.send("GET", path))["spec"]
    pair.leader.process.signal(there)
    pair.follower.process.signal(back)
    await asyncio.sleep(Timing().lease + 1)
    await tenant.next_bind("Pod")
    lease = (await tenant.api.send("GET", path))["spec"]
    for each in (pair.leader, pair.follower):
        assert each.process.popen.poll() is None, each.last_words()
    assert [round(await asyncio.to_thread(each.skew) / HOUR) for each in (pair.leader, pair.follower)] == [
        hours,
        -hours,
    ]
    assert (lease["holderIdentity"], pair.follower.writes) == (before["holderIdentity"], [])
    began = time.monotonic()
    pair.leader.process.signal(back)
    pair.follower.process.signal(there)
    return Outcome(f"wall clock {hours:+} h", await tenant.next_bind("Run") - began)


FAULTS: Final[Mapping[str, Callable[[Scene], Awaitable[Outcome]]]] = {
    "kill": kill,
    "end": end,
    "freeze": freeze,
    "freeze-shortly": freeze_shortly,
    "hang": hang,
    "refuse": refuse,
    "restart": restart,
    "clock-ahead": partial(step_clocks, hours=1),
    "clock-behind": partial(step_clocks, hours=-1),
}


async def _frozen(scene: Scene, seconds: float) -> Outcome:
    old = scene.pair.leader
    began = time.monotonic()
    old.process.signal(signal.SIGSTOP)
    taken = asyncio.create_task(_taken_over(scene))
    await asyncio.sleep(seconds)
    old.process.signal(signal.SIGCONT)
    bound = await scene.tenant.next_bind()
    if await old.leads_on():
        taken.cancel()
        assert seconds < Timing().renew + Timing().retry, "a leader that missed its renewals must give up"
        assert not scene.pair.follower.writes
        return Outcome("SIGSTOP, leads on", bound - began, old.take_late())
    bound = await taken
    assert await old.exit_code() == 1, old.last_words()
    return await _outcome(scene, "SIGSTOP", bound - began)


async def _lost(scene: Scene, fault: str, began: float) -> Outcome:
    bound = await _taken_over(scene)
    assert await scene.pair.leader.exit_code() == 1, "a leader that can't renew ends by itself"
    return await _outcome(scene, fault, bound - began)


async def _taken_over(scene: Scene) -> float:
    """Wait for the next leader; return when the first bind after that was seen."""
    await until(lambda: bool(scene.pair.follower.writes), "the follower writes")
    return await scene.tenant.next_bind()


async def _outcome(scene: Scene, fault: str, seconds: float) -> Outcome:
    """Replace the old leader with a new replica, and return the outcome."""
    old, new = scene.pair.leader, scene.pair.follower
    # A released Lease ends before the fence time, so also count writes after the new leader's first.
    overlapping = sum(at > new.writes[0][0] for at, _ in old.writes) if new.writes else 0
    await scene.pair.replace()
    return Outcome(fault, seconds, max(old.take_late(), overlapping))


@asynccontextmanager
async def scene_on(binaries: Binaries, folder: Path, *, load: float, seed: int = 0) -> AsyncIterator[Scene]:
    """Start an API server, candidates, an observer and two replicas. `load` scales RATES."""
    rates = {kind: rate * load for kind, rate in RATES.items()}
    slots = {kind: [ceil(2 * rate / CANDIDATES)] * CANDIDATES for kind, rate in rates.items()}
    config = folder / "berth.yaml"
    config.write_text(json.dumps({"kinds": {"pod": {"mode": "schedule", "schedulerNames": [SCHEDULER]}}}))
    with running(binaries, folder, CRDS, flags=JSON_STORAGE) as cluster:
        async with (
            tenant_on(cluster, slots) as tenant,
            Pair(
                cluster, "--config", str(config), "--lease-namespace", tenant.namespace, "--lease-name", "berth"
            ) as pair,
            tenant.loaded(rates),
        ):
            await tenant.next_bind()
            yield Scene(cluster, pair, tenant, Random(seed))
