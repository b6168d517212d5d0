"""The cost of the decision history per placement, and the event loop cost of dumping a large cluster."""

import asyncio
import time
import timeit
from collections.abc import Iterator

from benchmarks.in_process.memory import RUNS, RUNTIME_PODS
from benchmarks.support.measure import Figure, timed
from benchmarks.support.services import Silent, inspector_of, service_of
from benchmarks.support.worlds import SCHEME, pods, runs
from berth_server.driver.loop import Driver
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.observability.collector import reading_much
from berth_server.placement.context import decisions
from berth_server.placement.cycle.diagnosis import EMPTY_DIAGNOSIS
from berth_server.placement.service import PlacementService
from berth_server.state import journal

PLACED = journal.CAPACITY // 3 + 1
"""Enough Runs to fill the undo log. Each adds three entries: reservation, observed assignment and handover."""
ROUNDS = 20_000


def history() -> Iterator[Figure]:
    """Yield all figures of this module."""
    yield from asyncio.run(_recording())
    yield from asyncio.run(_dumping())


async def _started(pod_count: int, run_count: int) -> PlacementService:
    store = EmbeddedStore(SCHEME)
    service = service_of(store)
    with reading_much():
        store.load([*pods(pod_count), *runs(run_count)])
        await service.start()
    return service


async def _place_all(service: PlacementService) -> None:
    driver = Driver(service, Silent())
    while len(service.queue):
        await driver.step(wait=0.01)
    await driver.wait_for_attempts()


async def _recording() -> list[Figure]:
    service = await _started(100, PLACED)
    seconds, _ = await timed(_place_all(service))
    cycle = service.reader.new_cycle(next(iter(service.state.items.values())))

    def record() -> None:
        service.decisions.record(cycle.item, decisions.of_cycle(cycle, 0, EMPTY_DIAGNOSIS), "driver", "default")
        for _ in range(3):
            service.state.journal.record((service.state.generation, journal.Table.ITEMS, cycle.item.uid, cycle.item))

    whole, part = seconds / PLACED, timeit.timeit(record, timer=time.thread_time, number=ROUNDS) / ROUNDS
    await service.stop()
    return [
        Figure("one placement, with its history", whole, f"{whole * 1e6:.0f} µs CPU"),
        Figure("the history of one placement", part, f"{part * 1e6:.1f} µs CPU"),
    ]


async def _dumping() -> list[Figure]:
    service = await _started(RUNTIME_PODS, RUNS)
    sizes = []

    async def dump() -> None:
        sizes.extend([len(chunk) async for chunk in await inspector_of(service).dump(redact=True)])

    seconds, longest = await timed(dump())
    await service.stop()
    return [
        Figure("dump of 100,000 waiting Runs", seconds, f"{seconds:.1f} s CPU, {sum(sizes) / 2**20:.0f} MiB"),
        Figure("longest step of that dump", longest, f"{longest * 1e3:.0f} ms"),
    ]
