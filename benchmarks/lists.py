"""The longest time for which listing 100,000 Runs, or as many queue keys, blocks the event loop."""

import asyncio
import gc
import time
from collections.abc import Awaitable, Iterator

import uvloop

from benchmarks.driving import inspector_of, service_of
from benchmarks.measure import Figure
from benchmarks.worlds import SCHEME, pods, runs
from berth_server.api import paging
from berth_server.api.paging import ListQuery
from berth_server.kube.memory.store import EmbeddedStore

RUNS, PODS = 100_000, 10


def lists() -> Iterator[Figure]:
    """Yield all figures of this module."""
    yield from uvloop.run(_measure())


async def _measure() -> list[Figure]:
    store = EmbeddedStore(SCHEME, history=10)
    store.load([*pods(PODS), *runs(RUNS)])
    service = service_of(store)
    await service.start()
    inspector, last = inspector_of(service), paging.encode("pending/", str(RUNS - 10))
    calls = {
        "ListRuns, first page": inspector.list_items(ListQuery(kind="Run", page_size=1000)),
        "ListPending, first page": inspector.list_pending(ListQuery(page_size=1000)),
        "ListPending, last page": inspector.list_pending(ListQuery(page_size=1000, page_token=last)),
    }
    figures = []
    for name, call in calls.items():
        gc.collect()
        gc.freeze()
        longest = await _longest_step(call)
        figures.append(Figure(f"{name} of 100,000, longest step", longest, f"{longest * 1e3:.0f} ms"))
    await service.stop()
    return figures


async def _longest_step(call: Awaitable[object]) -> float:
    """Return the longest event loop step while `call` runs, in seconds."""
    longest, last = 0.0, time.perf_counter()
    task = asyncio.ensure_future(call)
    while not task.done():
        await asyncio.sleep(0)
        now = time.perf_counter()
        longest, last = max(longest, now - last), now
    await task
    return longest
