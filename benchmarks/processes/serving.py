"""Latency and throughput of gRPC calls to a real server process on loopback.

Client and server share the machine's cores, so the throughput with many callers reflects the CPU use of both. The floor
is an empty call to a server without Berth's code, which `python -m benchmarks.processes.serving` starts.
"""

import asyncio
import contextlib
import re
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from itertools import count
from pathlib import Path
from statistics import median

import grpc
import grpc.aio
import uvloop
from google.protobuf.duration_pb2 import Duration
from typing_extensions import override

from benchmarks.support.measure import Figure, without_drift
from benchmarks.support.worlds import write_manifests
from berth.v1 import placement_service_pb2 as pb
from berth.v1 import resources_pb2 as resources
from berth.v1.placement_service_pb2_grpc import (
    PlacementServiceServicer,
    PlacementServiceStub,
    add_PlacementServiceServicer_to_server,
)

PODS, RUNS = 200, 8_000
TURNS, CALLS_A_TURN = 40, 25
CALLERS, BATCH = 32, 64
PLAN_TURNS, PLANS_A_TURN = 10, 6 * BATCH
HOLD = Duration(seconds=120)
Call = Callable[[], Awaitable[object]]


def serving() -> Iterator[Figure]:
    """Yield all figures of this module."""
    yield from asyncio.run(_measure())


async def _measure() -> list[Figure]:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "cluster.json"
        write_manifests(path, PODS, RUNS)
        async with (
            server(path) as target,
            _process("benchmarks.processes.serving") as bare_target,
            grpc.aio.insecure_channel(target) as channel,
            grpc.aio.insecure_channel(bare_target) as bare_channel,
        ):
            stub, bare = PlacementServiceStub(channel), PlacementServiceStub(bare_channel)
            request = pb.ScoreRequest(item=run(0))
            empty, score = await _latencies(lambda: bare.Score(pb.ScoreRequest()), lambda: stub.Score(request))
            unary, batched = without_drift([(await _plans(stub), await _batches(stub)) for _ in range(PLAN_TURNS)])
            return [
                Figure("empty gRPC call, p50", empty, f"{empty * 1e3:.2f} ms"),
                Figure("Score, p50", score, f"{score * 1e3:.2f} ms"),
                Figure(f"Plan with reserve, unary, {CALLERS} callers", unary, f"{unary:,.0f}/s"),
                Figure(f"PlanBatch of {BATCH}, plans", batched, f"{batched:,.0f}/s"),
            ]


def server(cluster: Path) -> contextlib.AbstractAsyncContextManager[str]:
    """Serve a cluster from a file, with the driver off, and yield its address."""
    flags = ("--driver", "off", "--listen", "127.0.0.1:0", "--metrics-listen", "off", "--log-format", "json")
    return _process("berth_server", "serve", "--cluster", str(cluster), *flags)


@contextlib.asynccontextmanager
async def _process(*words: str) -> AsyncIterator[str]:
    """Run a module, and yield the address that it prints."""
    process = await asyncio.create_subprocess_exec(sys.executable, "-m", *words, stdout=asyncio.subprocess.PIPE)
    assert process.stdout is not None
    line = (await process.stdout.readline()).decode()
    if '"starting"' in line:
        line = (await process.stdout.readline()).decode()
    found = re.search(r"127\.0\.0\.1:[0-9]+", line)
    assert found, f"the server did not start: {line}"
    # The server logs every write, and would block on a full pipe.
    emptying = asyncio.create_task(_empty(process.stdout))
    try:
        yield found.group()
    finally:
        process.terminate()
        await process.wait()
        await emptying


async def _empty(stream: asyncio.StreamReader) -> None:
    while await stream.read(2**16):
        pass


def run(number: int) -> resources.Item:
    """Return a reference to a Run of the cluster."""
    key = resources.ObjectKey(namespace="bench", name=f"run-{number:06d}", uid=f"run-{number}")
    return resources.Item(run=key)


_numbers = count()


async def _latencies(*calls: Call) -> list[float]:
    """Return the median seconds of each call, with one caller. The calls take turns, because machine speed drifts."""
    samples: list[list[float]] = [[] for _ in calls]
    for _ in range(TURNS):
        for call, seconds in zip(calls, samples, strict=True):
            for _ in range(CALLS_A_TURN):
                start = time.perf_counter()
                await call()
                seconds.append(time.perf_counter() - start)
    return [median(seconds) for seconds in samples]


async def _plans(stub: PlacementServiceStub) -> float:
    """Return the total reserving plans per second of many callers, each with one call in flight."""
    requests = iter([pb.PlanRequest(item=run(next(_numbers)), hold=HOLD) for _ in range(PLANS_A_TURN)])

    async def caller() -> None:
        for request in requests:
            await stub.Plan(request)

    start = time.perf_counter()
    await asyncio.gather(*(caller() for _ in range(CALLERS)))
    return PLANS_A_TURN / (time.perf_counter() - start)


async def _batches(stub: PlacementServiceStub) -> float:
    """Return the reserving plans per second of one caller of PlanBatch."""
    requests = [
        pb.PlanBatchRequest(plans=[pb.PlanRequest(item=run(next(_numbers)), hold=HOLD) for _ in range(BATCH)])
        for _ in range(PLANS_A_TURN // BATCH)
    ]
    start = time.perf_counter()
    for request in requests:
        response = await stub.PlanBatch(request)
        assert all(each.response.HasField("reserved") for each in response.results)
    return PLANS_A_TURN / (time.perf_counter() - start)


class _Empty(PlacementServiceServicer):
    @override
    async def Score(self, request: pb.ScoreRequest, context: object) -> pb.ScoreResponse:
        return pb.ScoreResponse()


async def _serve_empty() -> None:
    bare = grpc.aio.server()
    add_PlacementServiceServicer_to_server(_Empty(), bare)
    port = bare.add_insecure_port("127.0.0.1:0")
    await bare.start()
    print(f"127.0.0.1:{port}", flush=True)
    await bare.wait_for_termination()


if __name__ == "__main__":
    uvloop.run(_serve_empty())
