"""The CPU time of a freed place, from the end of an item to the next bind, by how the waiting items differ."""

import asyncio
import gc
import time
from collections.abc import Iterator
from random import Random

from benchmarks.support.measure import Figure
from testkit.pods import stage
from testkit.queueing.backlogs import PODS, RUNS, backlog

WAITING = (300, 3_000)
FREED = 60
ROUNDS = 3


def backlogs() -> Iterator[Figure]:
    """Yield all figures of this module."""
    for shape in (*RUNS, *PODS):
        for waiting in WAITING:
            seconds = asyncio.run(_measure(shape, waiting))
            yield Figure(f"backlog of {waiting:,}, {shape}", seconds, f"{seconds * 1e3:.1f} ms a place")


async def _measure(shape: str, waiting: int) -> float:
    """Return the CPU seconds for each placed item, in the median round. Items end in random order."""
    harness = await stage(*backlog(shape, waiting + ROUNDS * FREED))
    running = []
    harness.service.ingest.subscribe(
        lambda change: change.after and change.after.assigned and running.append(change.after)
    )
    await harness.drive()
    rng = Random(1)
    gc.collect()
    gc.freeze()
    costs = []
    for _ in range(ROUNDS):
        waiting_before = len(harness.service.queue)
        began = time.process_time()
        for _ in range(FREED):
            ended = running.pop(rng.randrange(len(running)))
            await harness.delete(ended.kind, ended.name)
            await harness.drive()
        costs.append((time.process_time() - began) / (waiting_before - len(harness.service.queue)))
    gc.unfreeze()
    return sorted(costs)[ROUNDS // 2]
