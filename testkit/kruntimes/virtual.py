"""Runs Berth and the played kruntimes side by side on the virtual clock."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from random import Random
from typing import Any, Final

from berth_server.app.upkeep import upkeep
from berth_server.config.file import Config
from berth_server.framework.kinds import Kinds
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.objects.timestamps import instant
from testkit.builders import KINDS, runtime_pod
from testkit.fakes.clock import FakeClock
from testkit.fakes.gated_store import GatedStore
from testkit.harness import Harness
from testkit.kruntimes.embedded_api import EmbeddedApi
from testkit.kruntimes.played import Kruntimes

_MOST_ROUNDS: Final = 1000


def seeded_store(clock: FakeClock, seed: int, kinds: Kinds = KINDS) -> GatedStore:
    """Return a store whose UIDs follow from the seed, because they decide where kruntimes binds a workspace."""
    rng = Random(f"UIDs {seed}")
    scheme = Scheme(kinds.followed, kinds.decoder)
    api = EmbeddedStore(scheme, now=lambda: instant(clock.wall()), new_uid=lambda: f"{rng.getrandbits(64):016x}")
    return GatedStore(api)


async def start_berth(clock: FakeClock, store: GatedStore, config: Config | None = None, **options: Any) -> Harness:
    """Start a server with the periodic work of a real one, such as rescues. `Harness.kill` ends all of it."""
    config = config or Config()
    berth = Harness(config=config, queue=config.queue, standing=False, clock=clock, store=store, **options)
    await berth.start()
    service = berth.service
    service.scheduler.queueing.pop_and_done.has_driver = True
    berth.run_in_background(service.scheduler.binding.resolver.run())
    berth.run_in_background(upkeep(service, config.queue, sleep=clock.sleep))
    return berth


@asynccontextmanager
async def virtual_cluster(
    pods: int = 0, slots: int = 2, *, config: Config | None = None, seed: int = 0, **options: Any
) -> AsyncIterator["VirtualCluster"]:
    """Start Berth with its defaults, and the Runtime Pods p1, p2 and so on. `options` go to the Harness."""
    clock = FakeClock()
    berth = await start_berth(clock, seeded_store(clock, seed, options.get("kinds", KINDS)), config, **options)
    cluster = VirtualCluster(berth)
    try:
        for number in range(1, pods + 1):
            berth.put(runtime_pod(f"p{number}", capacity={"runs": slots}))
        await cluster.settle()
        yield cluster
    finally:
        cluster.berth.kill()


class VirtualCluster:
    """No watch lags here, and every write lands at once."""

    def __init__(self, berth: Harness) -> None:
        self.berth = berth
        self.api = EmbeddedApi(berth.api, berth.clock)
        self.kruntimes = Kruntimes(self.api)
        self.is_berth_down = False

    async def stop_berth(self) -> None:
        """Let kruntimes go on alone. `berth` still writes to the API server for the test."""
        self.is_berth_down = True
        self.berth.kill()
        await self.berth.driver.cancel_attempts()

    async def restart_berth(self, config: Config | None = None, **options: Any) -> None:
        """Start a new server after `stop_berth`."""
        self.berth = await start_berth(self.berth.clock, self.berth.store, config, **options)
        self.is_berth_down = False

    async def run_for(self, seconds: int) -> None:
        await self.settle()
        for _ in range(seconds):
            await (self.berth.clock.run_for(1) if self.is_berth_down else self.berth.advance(1))
            await self.settle()

    async def run_until(self, condition: Callable[[], object], most_seconds: int) -> None:
        """Stop at the limit without an error, so that the test can say what is wrong."""
        await self.settle()
        for _ in range(most_seconds):
            if condition():
                return
            await self.run_for(1)

    async def settle(self) -> None:
        """Let both sides work until neither has anything to do at this instant."""
        berth = self.berth
        for _ in range(_MOST_ROUNDS):
            while await self.kruntimes.step():
                pass
            if self.is_berth_down:
                return
            version = berth.api.version
            berth.pump()
            taken = await berth.driver.step(wait=0)
            await berth.driver.wait_for_attempts()
            # Not `drain`: a bind may wait for the watch, which only the next round delivers.
            await berth.rest()
            if not taken and berth.api.version == version:
                return
        raise AssertionError("Berth and kruntimes do not come to rest")
