"""One thing that goes wrong with a leader under load, from its beginning to the first bind of the next one.

`soak_leader` does many rounds of each.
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

from berth_server.kube.client.connection import CONNECTIONS
from berth_server.kube.election.election import Timing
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
"""Items a second. There are slots for two seconds of them, so the backlog of a failover fills every candidate."""
AWAY_SECONDS: Final = 4.0
WITHIN: Final = {"kill -9": 20.0, "SIGTERM": 3.0, "lease requests hang": 20.0, "lease requests refused": 20.0}
"""Seconds to the first bind of the next leader."""


@dataclass
class Outcome:
    """`seconds`: from the fault to the first bind after it. `late`: writes of the old leader after its fence time."""

    fault: str
    seconds: float
    late: int = 0
    overcommits: int = 0

    @property
    def is_in_time(self) -> bool:
        """Whether work went on as soon as it must."""
        return self.seconds <= WITHIN.get(self.fault, 60.0)


@dataclass
class Scene:
    """What goes on while leaders fail."""

    cluster: Cluster
    pair: Pair
    tenant: Tenant
    random: Random
    outcomes: list[Outcome] = field(default_factory=list)

    async def play(self, fault: str) -> Outcome:
        """Do one round. Only writes in flight at a stop may be late or overcommit, and the next leader counts that."""
        follower = self.pair.follower
        counted = await asyncio.to_thread(follower.metric, "berth_overcommits_total")
        outcome = await FAULTS[fault](self)
        await asyncio.gather(*map(self.tenant.next_bind, RATES))
        outcome.overcommits = len(self.tenant.ledger.overcommits) - sum(each.overcommits for each in self.outcomes)
        self.outcomes.append(outcome)
        assert outcome.overcommits <= outcome.late <= (CONNECTIONS if fault.startswith("freeze") else 0), outcome
        if outcome.overcommits:
            want = counted + outcome.overcommits
            await until(lambda: follower.metric("berth_overcommits_total") >= want, "each overcommit is counted")
        return outcome


async def kill(scene: Scene) -> Outcome:
    """The process is gone between two instructions."""
    began = time.monotonic()
    scene.pair.leader.process.signal(signal.SIGKILL)
    bound = await _taken_over(scene)
    return await _outcome(scene, "kill -9", bound - began)


async def end(scene: Scene) -> Outcome:
    """It is told to end, and ends in order."""
    began = time.monotonic()
    scene.pair.leader.process.signal(signal.SIGTERM)
    bound = await _taken_over(scene)
    assert await scene.pair.leader.exit_code() == 0, scene.pair.leader.last_words()
    return await _outcome(scene, "SIGTERM", bound - began)


async def freeze(scene: Scene) -> Outcome:
    """It stands still for longer than its lease, and goes on without knowing."""
    return await _frozen(scene, scene.random.uniform(18, 40))


async def freeze_shortly(scene: Scene) -> Outcome:
    """It stands still, and whether it still leads afterwards is for the lease to say."""
    return await _frozen(scene, scene.random.uniform(5, 18))


async def hang(scene: Scene) -> Outcome:
    """Its requests about the Lease get no answer any more; everything else does."""
    began = time.monotonic()
    scene.pair.leader.lease_fault = hanging
    return await _lost(scene, "lease requests hang", began)


async def refuse(scene: Scene) -> Outcome:
    """Its requests about the Lease are refused."""
    began = time.monotonic()
    scene.pair.leader.lease_fault = failing(500)
    return await _lost(scene, "lease requests refused", began)


async def restart(scene: Scene) -> Outcome:
    """The API server is away for a moment; whoever leads then goes on."""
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
    """Its wall clock jumps, and the follower's the other way, for longer than a lease. It leads on and binds Pods.

    Runs wait, since every heartbeat is an hour off. The time is from setting the clocks right to the first Run.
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
    """Tell how it went, and put another replica in the place of the one that ended."""
    old, new = scene.pair.leader, scene.pair.follower
    # A lease that is released ends before its fence time.
    overlapping = sum(at > new.writes[0][0] for at, _ in old.writes) if new.writes else 0
    await scene.pair.replace()
    return Outcome(fault, seconds, max(old.take_late(), overlapping))


@asynccontextmanager
async def scene_on(binaries: Binaries, folder: Path, *, load: float, seed: int = 0) -> AsyncIterator[Scene]:
    """Start an API server, candidates, a witness and two replicas. `load`: the share of RATES that arrives."""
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
