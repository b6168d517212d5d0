"""The driver's throughput and the event loop's lag while many clients call Score continuously.

It uses a real API server, whose latency leaves idle time on the loop for the clients to use. The clients run in a
separate process. The driver and the gRPC server share one event loop, as in `berth-server serve`.
"""

import asyncio
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from statistics import median
from typing import Final

import grpc.aio
import uvloop
from google.protobuf import json_format, struct_pb2

from benchmarks.support.measure import Figure
from berth.v1 import placement_service_pb2 as pb
from berth.v1 import resources_pb2 as resources
from berth.v1.placement_service_pb2_grpc import PlacementServiceStub
from berth_server.config.addresses import TcpAddress
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.server import build_server
from testkit.cluster.api import Api, admin
from testkit.cluster.berth import Berth, serving
from testkit.cluster.binaries import MISSING, find
from testkit.cluster.kruntimes import beating, run_manifest
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.cluster.rate import RUNS, TENANTS, create_pods, create_runs, placing_rate

CALLERS: Final = 32
ROUNDS: Final = 3
TICK: Final = 0.001
Round = tuple[float, float, float, float]
"""The driver's rate and loop lag in seconds without clients, and the same with clients."""


def crowding() -> Iterator[Figure]:
    """Yield all figures of this module; none without an API server."""
    binaries = find()
    if binaries is None:
        print(MISSING, file=sys.stderr)
        return
    with tempfile.TemporaryDirectory() as folder, running(binaries, Path(folder), CRDS) as apiserver:
        rounds = uvloop.run(_measure(apiserver))
    alone, usual, beside, lag = (median(each) for each in zip(*rounds, strict=True))
    yield Figure("driver behind a server that nobody calls, placements", alone, f"{alone:,.0f}/s")
    yield Figure("driver beside 32 callers of Score, placements", beside, f"{beside:,.0f}/s")
    yield Figure("loop lag of the driver alone, p99", 1 / usual, f"{usual * 1e3:.0f} ms")
    yield Figure("loop lag beside 32 callers of Score, p99", 1 / lag, f"{lag * 1e3:.0f} ms")


async def _measure(apiserver: Cluster) -> list[Round]:
    rounds = []
    async with admin(apiserver) as api:
        for _ in range(ROUNDS):
            alone, lag = await _placements(apiserver, api, callers=0)
            rounds.append((alone, lag, *await _placements(apiserver, api, callers=CALLERS)))
    return rounds


async def _placements(apiserver: Cluster, api: Api, *, callers: int) -> tuple[float, float]:
    """Return placements per second, and the p99 of event loop lag."""
    namespaces = [await api.new_namespace() for _ in range(TENANTS)]
    async with beating(api, await create_pods(api, namespaces)):
        await create_runs(api, namespaces, RUNS)
        async with (
            serving(apiserver.kubeconfig(), driven=False) as berth,
            _listening(berth) as target,
            _crowd(target, namespaces[0], callers),
        ):
            late: list[float] = []
            watching = asyncio.create_task(_watch(late))
            rate = await placing_rate(berth)
            watching.cancel()
    for namespace in namespaces:
        await api.clear(namespace)
    return rate, sorted(late)[int(len(late) * 0.99)]


@asynccontextmanager
async def _listening(berth: Berth) -> AsyncIterator[str]:
    server = build_server(
        [TcpAddress("127.0.0.1", 0)],
        berth.service,
        berth.inspector,
        berth.parts.metrics,
        deadlines=CallDeadlines(clock=berth.service.clock),
    )
    await server.start()
    await server.set_synced(synced=True)
    yield str(server.addresses[0])
    await server.stop(0)


async def _watch(late: list[float]) -> None:
    while True:
        due = time.perf_counter() + TICK
        await asyncio.sleep(TICK)
        late.append(max(time.perf_counter() - due, 0.0))


@asynccontextmanager
async def _crowd(target: str, namespace: str, callers: int) -> AsyncIterator[None]:
    """Run the clients in another process while the context is open. Enter it once their first call has succeeded."""
    if not callers:
        yield
        return
    command = [sys.executable, "-m", "benchmarks.processes.crowding", target, namespace, str(callers)]
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    assert process.stdout is not None
    await process.stdout.readline()
    try:
        yield
    finally:
        process.kill()
        await process.wait()


async def _ask(target: str, namespace: str, callers: int) -> None:
    """Call Score continuously from `callers` tasks. A task pauses briefly after an error."""
    # This Run does not exist in the cluster, so the driver cannot place it.
    manifest = json_format.ParseDict(run_manifest(namespace, "asked"), struct_pb2.Struct())
    request = pb.ScoreRequest(item=resources.Item(manifest=manifest))
    async with grpc.aio.insecure_channel(target) as channel:
        stub = PlacementServiceStub(channel)
        await stub.Score(request)
        print("asking", flush=True)

        async def caller() -> None:
            while True:
                try:
                    await stub.Score(request)
                except grpc.aio.AioRpcError:
                    await asyncio.sleep(0.05)

        await asyncio.gather(*(caller() for _ in range(callers)))


if __name__ == "__main__":
    asyncio.run(_ask(sys.argv[1], sys.argv[2], int(sys.argv[3])))
