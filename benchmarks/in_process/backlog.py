"""The CPU time of a freed place, from the end of an item to the next bind, by how the waiting items differ."""

import asyncio
import gc
import time
from collections.abc import Iterator
from random import Random
from statistics import median

from benchmarks.support.measure import Figure
from berth_server.objects.item import Item
from berth_server.observability.collector import reading_much
from berth_server.placement.context.updates import Update
from testkit.harness import Harness
from testkit.pods import stage
from testkit.queueing.backlogs import PODS, RUNS, backlog

WAITING = (300, 3_000)
FREED = 30
ROUNDS = 7


def backlogs() -> Iterator[Figure]:
    """Yield all figures of this module."""
    for name, seconds in asyncio.run(_measure()).items():
        yield Figure(name, seconds, f"{seconds * 1e3:.1f} ms a place")


async def _measure() -> dict[str, float]:
    """Return each case's median round. The cases take turns, because the machine's speed drifts."""
    pools = {}
    for shape in (*RUNS, *PODS):
        for waiting in WAITING:
            with reading_much():  # sets the garbage collector up as in a server, whichever suite ran before
                harness = await stage(*backlog(shape, waiting + ROUNDS * FREED))
                pools[f"backlog of {waiting:,}, {shape}"] = _FullPool(harness)
                await harness.drive()
    rounds = [{name: await pool.free_places() for name, pool in pools.items()} for _ in range(ROUNDS)]
    gc.unfreeze()
    return {name: median(costs[name] for costs in rounds) for name in pools}


class _FullPool:
    """Ends the running items of a service in random order."""

    def __init__(self, harness: Harness) -> None:
        self._harness = harness
        self._random = Random(1)
        self._running = list[Item]()
        harness.service.ingest.subscribe(self._note_if_assigned)

    def _note_if_assigned(self, change: Update) -> None:
        if change.after and change.after.assigned:
            self._running.append(change.after)

    async def free_places(self) -> float:
        """End FREED items, and return the CPU seconds for each item that is placed instead."""
        harness = self._harness
        waiting_before = len(harness.service.queue)
        began = time.process_time()
        for _ in range(FREED):
            ended = self._running.pop(self._random.randrange(len(self._running)))
            await harness.delete(ended.kind, ended.name)
            await harness.drive()
        return (time.process_time() - began) / (waiting_before - len(harness.service.queue))
