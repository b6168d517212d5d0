"""The cost of freeing one slot that many Runs wait for, until it is reassigned and the queue is idle."""

import asyncio
import gc
import time
from collections import deque
from collections.abc import Iterator

from benchmarks.support.measure import Figure
from benchmarks.support.services import Silent, service_of
from benchmarks.support.worlds import SCHEME, pods, runs
from berth_server.api.ports import ObjectRef
from berth_server.driver.loop import Driver
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.objects.item import Item
from berth_server.placement.service import PlacementService

WAITING = (10, 1_000, 100_000)
PODS, SLOTS = 2, 8
FREED = 40
ROUNDS = 3
SHARES = 1_000


def freeing() -> Iterator[Figure]:
    """Yield all figures of this module."""
    for waiting in WAITING:
        seconds = asyncio.run(_measure(waiting))
        yield Figure(f"one slot freed, {waiting:,} Runs wait for it", 1 / seconds, f"{seconds * 1e6:,.0f} us")
    seconds = asyncio.run(_measure(WAITING[-1], share_by="team"))
    yield Figure(f"the same in {SHARES:,} shares", 1 / seconds, f"{seconds * 1e6:,.0f} us")


async def _measure(waiting: int, share_by: str = "") -> float:
    """Return the CPU seconds per freed slot, in the best of several rounds."""
    store = EmbeddedStore(SCHEME, history=4 * (waiting + 2 * PODS * SLOTS + ROUNDS * FREED))
    all_runs = list(runs(PODS * SLOTS + ROUNDS * FREED + waiting))
    for number, run in enumerate(all_runs):
        run["metadata"]["labels"]["team"] = f"team-{number % SHARES}"
    store.load([*pods(PODS, SLOTS), *all_runs])
    service = service_of(store, Kinds([run_kind(share_by=share_by)]))
    await service.start()
    driver = Driver(service, Silent())
    assigned: deque[Item] = deque()
    service.ingest.subscribe(
        lambda change: (
            assigned.append(change.after) if change.after is not None and change.after.uses_capacity else None
        )
    )
    await _quiet(service, driver)
    gc.collect()
    gc.freeze()
    best = float("inf")
    for _ in range(ROUNDS):
        began = time.process_time()
        for _ in range(FREED):
            await _free(assigned.popleft(), service, store)
            await _quiet(service, driver)
        best = min(best, (time.process_time() - began) / FREED)
    gc.unfreeze()
    await service.stop()
    return best


async def _free(item: Item, service: PlacementService, store: EmbeddedStore) -> None:
    """Mark an assigned Run as Succeeded."""
    ref = ObjectRef("Run", item.namespace, item.name, item.uid)
    await store.patch_status(ref, {"phase": "Succeeded"}, version=service.state.items[item.uid].version)
    while service.state.items[item.uid].uses_capacity:  # noqa: ASYNC110 -- polls for the watch event
        await asyncio.sleep(0)


async def _quiet(service: PlacementService, driver: Driver) -> None:
    """Run the driver until the queue is idle and the watch has confirmed every bind."""
    while await driver.step(wait=0) or service.queue.ready(service.clock.monotonic()):
        await driver.settle()
    while len(service.reservations):  # noqa: ASYNC110 -- polls until the watch confirms the last bind
        await asyncio.sleep(0)
