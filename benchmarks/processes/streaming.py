"""Plans on one stream of QueueService.Drive, in prebuilt messages, against a real server process on loopback.

The figure is their rate as a share of that of decisions and reservations in process. The two alternate, because machine
speed drifts, and the median round is reported.
"""

import asyncio
import tempfile
import time
from collections.abc import Iterator, Sequence
from itertools import count
from pathlib import Path
from statistics import median
from typing import Any

import grpc.aio

from benchmarks.in_process.decisions import reserving
from benchmarks.processes.serving import BATCH, HOLD, PODS, run, server
from benchmarks.support.measure import Figure, rate
from benchmarks.support.worlds import write_manifests
from berth.v1 import placement_service_pb2 as pb
from berth.v1 import queue_service_pb2 as queue_pb
from berth.v1.queue_service_pb2_grpc import QueueServiceStub

ROUNDS = 9
MESSAGES = 20
RUNS = ROUNDS * MESSAGES * BATCH


def streaming() -> Iterator[Figure]:
    """Yield all figures of this module."""
    yield from asyncio.run(_measure())


async def _measure() -> list[Figure]:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "cluster.json"
        write_manifests(path, PODS, RUNS, runs_a_pod=-(-RUNS // PODS))
        async with server(path) as target:
            numbers, in_process = count(), reserving()
            async with grpc.aio.insecure_channel(target) as channel:
                rounds = [(await _messages(channel, numbers), rate(in_process, rounds=1)) for _ in range(ROUNDS)]
    share = median(streamed / direct for streamed, direct in rounds)
    speed = median(streamed for streamed, _ in rounds)
    return [Figure(f"plans on a stream, {BATCH} a message", share, f"{speed:,.0f}/s")]


async def _messages(channel: grpc.aio.Channel, numbers: Iterator[int]) -> float:
    """Return reserving plans per second, timed from the first request to the last response."""
    requests = [_request([next(numbers) for _ in range(BATCH)]) for _ in range(MESSAGES)]
    call: Any = QueueServiceStub(channel).Drive()

    async def write() -> None:
        for request in requests:
            await call.write(request)

    start = time.perf_counter()
    writing, answered = asyncio.create_task(write()), 0
    while answered < MESSAGES * BATCH:
        response = await call.read()
        assert all(each.plan.HasField("reserved") for each in response.answers)
        answered += len(response.answers)
    took = time.perf_counter() - start
    await writing
    call.cancel()
    return answered / took


def _request(numbers: Sequence[int]) -> queue_pb.DriveRequest:
    calls = (queue_pb.DriveCall(id=number, plan=pb.PlanRequest(item=run(number), hold=HOLD)) for number in numbers)
    return queue_pb.DriveRequest(calls=calls)
