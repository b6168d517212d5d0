"""How long a Reserve takes beside callers that ask Score without a pause, and how many answers those callers get.

The server and the askers are processes of their own. The two cases alternate, because machine speed drifts.
"""

import asyncio
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import Final

import berth
from benchmarks.processes.serving import PODS, run, server
from benchmarks.support.measure import Figure
from benchmarks.support.worlds import write_manifests

CASES: Final = {"one asker": 1, "200 askers": 200}
ROUNDS: Final = 3
SECONDS: Final = 4.0


def asking() -> Iterator[Figure]:
    """Yield all figures of this module."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "cluster.json"
        write_manifests(path, PODS, 1)
        rounds = asyncio.run(_measure(path))
    for case, results in zip(CASES, zip(*rounds, strict=True), strict=True):
        seconds, rate = map(median, zip(*results, strict=True))
        yield Figure(f"Reserve beside {case}", seconds, f"{seconds * 1e3:.1f} ms")
        yield Figure(f"Scores of {case}", rate, f"{rate:,.0f}/s")


async def _measure(cluster: Path) -> list[list[tuple[float, float]]]:
    async with server(cluster) as target, berth.Client(target) as client:
        return [[await _reserve_beside(client, askers) for askers in CASES.values()] for _ in range(ROUNDS)]


async def _reserve_beside(client: berth.Client, askers: int) -> tuple[float, float]:
    """Return the median seconds of a Reserve, and the Scores a second."""
    scored = await client.score(run(0))
    command = [sys.executable, "-m", __name__, client.target, str(askers)]
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    assert process.stdout is not None
    await process.stdout.readline()

    samples = []
    end = time.perf_counter() + SECONDS
    while (began := time.perf_counter()) < end:
        reserved = await client.reserve(scored)
        samples.append(time.perf_counter() - began)
        await client.release(reserved)
        await asyncio.sleep(0.05)
    rate, _ = await process.communicate()
    return median(samples), float(rate)


async def _ask(target: str, askers: int) -> None:
    async def count_answers() -> int:
        answers = 0
        while time.perf_counter() < began + SECONDS:
            await client.score(run(0))
            answers += 1
        return answers

    async with berth.Client(target) as client:
        print("asking", flush=True)
        began = time.perf_counter()
        counts = await asyncio.gather(*(count_answers() for _ in range(askers)))
        print(sum(counts) / (time.perf_counter() - began))


if __name__ == "__main__":
    asyncio.run(_ask(sys.argv[1], int(sys.argv[2])))
