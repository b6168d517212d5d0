"""The memory use of a large cluster's state, and the time for the initial list and for a relist.

It runs in a separate process. The ingest reads from a store that returns pages as raw bytes, like an API server, so the
informer's decoding is included.
"""

import asyncio
import gc
import json
import re
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import IO, cast

import structlog
import uvloop

from benchmarks.support import node_worlds, worlds
from benchmarks.support.measure import Figure, timed
from benchmarks.support.services import service_of
from benchmarks.support.worlds import Json, runs
from berth_server.api.ports import Listing, WatchEvent
from berth_server.framework.kinds import Kinds
from berth_server.kube.client.exchange import Response
from berth_server.kube.informer.endpoint import PAGE
from berth_server.kube.informer.pages import listings_of, page_of
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.observability.collector import PERIOD_SECONDS, Collector, reading_much
from berth_server.placement.context.ingest import Ingest

RUNS, RUNTIME_PODS = 100_000, 10_000
PODS, NODES = 150_000, 5_000


def memory() -> Iterator[Figure]:
    """Yield all figures of this module."""
    yield from _figures("runs", "100,000 Runs and 10,000 Runtime Pods")
    yield from _figures("pods", "150,000 Pods on 5,000 Nodes")


def _figures(world: str, what: str) -> Iterator[Figure]:
    command = [sys.executable, "-m", "benchmarks.in_process.memory", world]
    result = subprocess.run(command, check=True, capture_output=True, text=True)  # noqa: S603 -- our own module
    measured = json.loads(result.stdout)
    size, seconds, listed = measured["mib"], measured["seconds"], measured["listed"]
    yield Figure(f"JSON of {what}", listed, f"{listed:,.0f} MiB")
    yield Figure(f"memory, {what}", size, f"{size:,.0f} MiB")
    yield Figure(f"first read of {what}", seconds, f"{seconds:.1f} s")
    pause = measured["pause"]
    yield Figure(f"longest step of both, {what}", pause, f"{pause * 1e3:.0f} ms")
    for name, key in (("longest collection while all is replaced", "collection"), ("whole heap collected", "whole")):
        yield Figure(f"{name}, {what}", measured[key], f"{measured[key] * 1e3:.0f} ms")


@dataclass(frozen=True, slots=True)
class _World:
    """The objects in a store, by kind. `again` is the kind to relist."""

    kinds: Kinds
    scheme: Scheme
    objects: Mapping[str, Iterable[Json]]
    again: str


class _Paged(EmbeddedStore):
    """A store that serves lists from files with one page per line, and sends no watch events."""

    def __init__(self, scheme: Scheme, pages: Mapping[str, IO[bytes]]) -> None:
        super().__init__(scheme)
        self._decoder = scheme.decoder
        self._pages = pages

    async def list(self, kind: str) -> AsyncIterator[Listing]:
        """See Store."""
        file = self._pages.get(kind)
        if file is None:
            yield Listing(kind, 1, ())
            return
        file.seek(0)
        first = True
        while line := file.readline():
            for listing in listings_of(page_of(Response(200, line)), kind, self._decoder, first=first):
                yield listing
            first = False

    async def watch(self, kind: str, since: int) -> AsyncIterator[WatchEvent]:  # type: ignore[override]
        """See Store."""
        await asyncio.Event().wait()
        yield cast("WatchEvent", (kind, since))


async def _read(world: _World, pages: Mapping[str, IO[bytes]]) -> dict[str, float]:
    ingest = service_of(_Paged(world.scheme, pages), world.kinds).ingest
    with reading_much():
        seconds, first = await timed(ingest.start())
    listed = sum(file.tell() for file in pages.values()) / 2**20
    mib = _most_resident() / 1024
    _, second = await timed(ingest.relist(world.again))
    collections = await _collections(ingest, world.again)
    await ingest.stop()
    return {"mib": mib, "seconds": seconds, "listed": listed, "pause": max(first, second), **collections}


async def _collections(ingest: Ingest, kind: str) -> dict[str, float]:
    """Return the CPU seconds of the longest GC pause while all objects of a kind are replaced, and of a full GC."""
    view = ingest.watch_caches[kind]
    ingest.replace(Listing(kind, view.version, ()))
    collector, edges = Collector(time.monotonic, structlog.get_logger()), list[float]()
    gc.callbacks.append(lambda *_: edges.append(time.thread_time()))
    listing, due = asyncio.create_task(ingest.relist(kind)), 0.0
    while not listing.done():
        await asyncio.sleep(0)
        # Use CPU time, so that a busy machine does not reduce the work between collections.
        if time.thread_time() >= due:
            collector.collect()
            due = time.thread_time() + PERIOD_SECONDS
    await listing
    gc.unfreeze()
    gc.collect()
    *pauses, whole = (stop - start for start, stop in zip(edges[::2], edges[1::2], strict=True))
    return {"collection": max(pauses), "whole": whole}


def _mixed_runs() -> Iterator[Json]:
    """Yield the Runs of a busy cluster: half of them are running."""
    for number, run in enumerate(runs(RUNS)):
        if number % 2:
            on = number % RUNTIME_PODS
            run["status"].update(phase="Running", assignedPod=f"python-{on:05d}", assignedPodUID=f"pod-{on}")
        yield run


def _written(kind: str, things: Iterable[Json]) -> IO[bytes]:
    """Write list responses, one page per line, to a temporary file that is deleted when it is closed."""
    file = tempfile.TemporaryFile()  # noqa: SIM115 -- it outlives this function
    left = iter(things)
    page = [*islice(left, PAGE)]
    while page:
        following = [*islice(left, PAGE)]
        metadata = {"resourceVersion": "1", "continue": "more" if following else ""}
        file.write(json.dumps({"kind": f"{kind}List", "metadata": metadata, "items": page}).encode() + b"\n")
        page = following
    return file


def _world(name: str) -> _World:
    if name == "runs":
        return _World(worlds.KINDS, worlds.SCHEME, {"Pod": worlds.pods(RUNTIME_PODS), "Run": _mixed_runs()}, "Run")
    objects = {"Node": node_worlds.nodes(NODES), "Pod": node_worlds.pods(PODS, NODES)}
    return _World(node_worlds.KINDS, node_worlds.SCHEME, objects, "Pod")


def _most_resident() -> int:
    """Return this process's peak RSS in KiB. Prefer /proc, since getrusage reports the parent's peak if larger."""
    status = Path("/proc/self/status")
    if status.exists():
        return int(re.findall(r"VmHWM:\s+(\d+) kB", status.read_text())[0])
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss


if __name__ == "__main__":
    chosen = _world(sys.argv[1])
    files = {kind: _written(kind, things) for kind, things in chosen.objects.items()}
    print(json.dumps(uvloop.run(_read(chosen, files))))
