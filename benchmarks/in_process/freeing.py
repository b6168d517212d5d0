"""The cost of freeing one slot that many Runs wait for, until it is reassigned and the queue is idle."""

import asyncio
import gc
import time
from collections import deque
from collections.abc import Iterator

from benchmarks.support.measure import Figure, without_drift
from benchmarks.support.services import Silent, service_of
from benchmarks.support.worlds import SCHEME, pods, runs
from berth_server.api.ports import ObjectRef
from berth_server.driver.loop import Driver
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.objects.item import Item
from berth_server.placement.context.updates import Update
from testkit.fakes.clock import FakeClock

WAITING = (10, 1_000, 100_000)
"""How many Runs still wait after the last turn."""
PODS, SLOTS = 2, 8
TURNS, FREED = 12, 10
SHARES = 1_000


def freeing() -> Iterator[Figure]:
    """Yield all figures of this module."""
    for name, rate in asyncio.run(_measure()).items():
        yield Figure(name, rate, f"{1e6 / rate:,.0f} us")


async def _measure() -> dict[str, float]:
    """Return each case's freed slots per CPU second. The cases take turns, because the machine's speed drifts."""
    pools = {f"one slot freed, {waiting:,} Runs wait for it": _FullPool(waiting) for waiting in WAITING}
    pools[f"the same in {SHARES:,} shares"] = _FullPool(WAITING[-1], share_by="team")
    for pool in pools.values():
        await pool.fill()
    gc.collect()
    gc.freeze()
    turns = [[await pool.free_slots() for pool in pools.values()] for _ in range(TURNS)]
    gc.unfreeze()
    for pool in pools.values():
        await pool.service.stop()
    return dict(zip(pools, without_drift(turns), strict=True))


class _FullPool:
    """A service with more Runs than slots, whose Runs end in the order of their assignment."""

    def __init__(self, waiting: int, share_by: str = "") -> None:
        all_runs = list(runs(PODS * SLOTS + TURNS * FREED + waiting))
        for number, run in enumerate(all_runs):
            run["metadata"]["labels"]["team"] = f"team-{number % SHARES}"
        self._store = EmbeddedStore(SCHEME, history=4 * (len(all_runs) + PODS * SLOTS))
        self._store.load([*pods(PODS, SLOTS), *all_runs])
        # The clock stands still, which leaves out the work on the status messages of the waiting Runs. On the real
        # clock, a message that falls due while a slot is being filled can add a step of 10 ms, in some turns only.
        self.service = service_of(self._store, Kinds([run_kind(share_by=share_by)]), clock=FakeClock())
        self._driver = Driver(self.service, Silent())
        self._assigned = deque[Item]()

    async def fill(self) -> None:
        """Start the service, and assign a Run to each slot."""
        await self.service.start()
        self.service.ingest.subscribe(self._note_if_assigned)
        await self._drive()

    def _note_if_assigned(self, change: Update) -> None:
        if change.after is not None and change.after.uses_capacity:
            self._assigned.append(change.after)

    async def free_slots(self) -> float:
        """End FREED Runs, and return how many others are assigned instead, per CPU second."""
        waiting_before = len(self.service.queue)
        began = time.process_time()
        for _ in range(FREED):
            await self._end(self._assigned.popleft())
            await self._drive()
        return (waiting_before - len(self.service.queue)) / (time.process_time() - began)

    async def _end(self, item: Item) -> None:
        """Mark an assigned Run as Succeeded."""
        items = self.service.state.items
        ref = ObjectRef("Run", item.namespace, item.name, item.uid)
        await self._store.patch_status(ref, {"phase": "Succeeded"}, version=items[item.uid].version)
        while items[item.uid].uses_capacity:  # noqa: ASYNC110 -- polls for the watch event
            await asyncio.sleep(0)

    async def _drive(self) -> None:
        """Run the driver until the queue is idle and the watch has confirmed every bind."""
        service = self.service
        while await self._driver.step(wait=0) or service.queue.ready(service.clock.monotonic()):
            await self._driver.wait_for_attempts()
        while len(service.reservations):  # noqa: ASYNC110 -- polls until the watch confirms the last bind
            await asyncio.sleep(0)
