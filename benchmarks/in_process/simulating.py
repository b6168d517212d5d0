"""The CPU time of Simulate on 5,000 Nodes with 100,000 Pods, and its longest event loop step."""

import asyncio
import gc
import time
from collections.abc import Iterator

from benchmarks.support.measure import Figure
from benchmarks.support.node_worlds import nodes, pod, pods
from berth import whatif
from testkit.calls.simulating import simulate
from testkit.pods import stage

NODES, PODS = 5_000, 100_000


def simulating() -> Iterator[Figure]:
    """Yield all figures of this module."""
    yield from asyncio.run(_measure())


async def _measure() -> list[Figure]:
    harness = await stage(*nodes(NODES), *pods(PODS, NODES))
    harness.clock.monotonic = time.thread_time  # type: ignore[method-assign]  # this clock limits each step
    await simulate(harness, pod("warm-up"))
    gc.collect()
    gc.freeze()
    figures, longest = [], 0.0
    for count in (1, 10_000):
        call = asyncio.create_task(simulate(harness, whatif.step(pod("new", app=5), count)))
        began = last = time.thread_time()
        while not call.done():
            await asyncio.sleep(0)
            longest, last = max(longest, time.thread_time() - last), time.thread_time()
        assert call.result()[0].fits
        figures.append(Figure(f"Simulate {count:,}, among 100,000 Pods", last - began, f"{last - began:.2f} s"))
    return [*figures, Figure("Simulate, longest step", longest, f"{longest * 1e3:.0f} ms")]
