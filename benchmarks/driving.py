"""In-process driver throughput on the embedded store, from Pop until the watch confirms the bind."""

import asyncio
import time
from collections.abc import Iterator
from datetime import UTC, datetime

from prometheus_client import CollectorRegistry

from benchmarks.measure import Figure
from benchmarks.worlds import KINDS, POOL, SCHEME, STAMP, pods, runs
from berth_server.api.ports import ObjectRef, Outgoing
from berth_server.app.dump_records import RECORDS
from berth_server.app.wiring import engines_of, metrics_of
from berth_server.config.file import Config
from berth_server.driver.loop import Driver
from berth_server.framework.kinds import Kinds
from berth_server.inspection.inspector import Inspector
from berth_server.kinds.run.kind import run_kind
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.writer import StatusWriter
from berth_server.objects.candidate import Candidate
from berth_server.objects.clock import SystemClock
from berth_server.objects.decode import version_of
from berth_server.objects.timestamps import micros
from berth_server.placement.context.reader import Replica
from berth_server.placement.service import Dependencies, PlacementService

PODS, RUNS = 100, 5_000
NOW = datetime(2026, 1, 1, tzinfo=UTC)


class Silent:
    """A logger that discards everything."""

    def warning(self, event: str, **values: object) -> None:
        """See Log."""

    exception = warning


def driving() -> Iterator[Figure]:
    """Yield all figures of this module."""
    bare = asyncio.run(_bare_writes())
    yield Figure("status writes alone, embedded store", bare, f"{bare:,.0f}/s")
    placed = asyncio.run(_placements())
    yield Figure("driver in process, placements", placed, f"{placed:,.0f}/s")


def inspector_of(service: PlacementService) -> Inspector:
    """Build the read-only tools of a service."""
    return Inspector(service, Config(), None, RECORDS)


def service_of(store: EmbeddedStore, kinds: Kinds = KINDS, *, standing: bool = True) -> PlacementService:
    """Build a service on `store`, wired as in the server. With `standing`, heartbeats do not expire."""
    engines = engines_of(Config(), kinds)
    return PlacementService(
        Dependencies(
            store=store,
            writer=StatusWriter(store, lambda: NOW),
            kinds=kinds,
            engines=engines,
            clock=SystemClock(),
            metrics=metrics_of(CollectorRegistry(), kinds, engines),
            log=Silent(),
            jitter=lambda: 0.0,
            replica=Replica("bench"),
            standing_at=micros(STAMP) if standing else None,
        )
    )


async def _bare_writes() -> float:
    """Return the rate of the same status writes without decisions or watches."""
    store = EmbeddedStore(SCHEME, history=4 * RUNS)
    store.load(runs(RUNS))
    pages = [page async for page in store.list("Run")]
    writer = StatusWriter(store, lambda: NOW)
    starts = [
        Outgoing(ObjectRef("Run", "bench", run.metadata.name, run.metadata.uid), version_of(run), b"")
        for page in pages
        for run in page.resources
    ]
    start = time.perf_counter()
    assignment = run_kind().writes.assignment(Candidate("pod-0", "Pod", POOL, "python-00000", 1, {}))
    for each in starts:
        await writer.write(each, assignment)
    return RUNS / (time.perf_counter() - start)


async def _placements() -> float:
    store = EmbeddedStore(SCHEME, history=4 * RUNS)
    store.load([*pods(PODS), *runs(RUNS)])
    service = service_of(store)
    await service.start()
    driver = Driver(service, Silent())
    start = time.perf_counter()
    taken = 0
    while taken < RUNS:
        taken += await driver.step(wait=1.0)
    await driver.settle()
    while len(service.reservations):  # noqa: ASYNC110 -- polls until the watch confirms the last bind
        await asyncio.sleep(0)
    took = time.perf_counter() - start
    await service.stop()
    return RUNS / took
