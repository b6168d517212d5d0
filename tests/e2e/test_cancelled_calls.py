"""Calls and streams that their caller abandons leak nothing, in the client or in the server."""

import asyncio
import multiprocessing
import os
from concurrent.futures import ProcessPoolExecutor

import pytest

import berth
from testkit.e2e.process import resident_bytes, serving

WARM_UP, MEASURED, AT_ONCE = 2_000, 8_000, 20
LIMIT_BYTES = 1000
NEVER = berth.run("train-llm", namespace="data", min_resource_version=str(10**15))


async def _cancel_some(client: berth.Client) -> None:
    """Start calls and streams, then cancel, close or drop them."""
    calls: list[asyncio.Future[object]] = [
        asyncio.ensure_future(client.plan(NEVER, dry_run=True)) for _ in range(AT_ONCE // 2)
    ]
    for number in range(AT_ONCE // 2):
        stream = client.watch_queue_stats()
        await anext(stream)
        if number % 3 == 0:
            await stream.aclose()
        elif number % 3 == 1:
            calls.append(asyncio.ensure_future(anext(stream)))
    for call in calls:
        call.cancel()
    await asyncio.wait(calls)
    assert [call for call in calls if not call.cancelled()] == []


def growth(address: str, server: int) -> dict[str, int]:
    """Return the memory growth of this process and of the server after the warm-up, in bytes per call."""
    processes = {"client": os.getpid(), "server": server}

    async def after(client: berth.Client, count: int) -> dict[str, int]:
        for _ in range(count // AT_ONCE):
            await _cancel_some(client)
        return {name: resident_bytes(pid) for name, pid in processes.items()}

    async def measure() -> dict[str, int]:
        async with berth.Client(address, deadline=120) as client:
            before, end = await after(client, WARM_UP), await after(client, MEASURED)
        return {name: (end[name] - before[name]) // MEASURED for name in processes}

    return asyncio.run(measure())


@pytest.mark.slow
def test_ten_thousand_cancelled_calls_leak_nothing() -> None:
    """The client is a fresh process, because memory that other tests have freed would hide a leak."""
    with (
        serving("--driver", "off") as (server, address),
        ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as fresh,
    ):
        found = fresh.submit(growth, address, server.popen.pid).result()
    print(f"bytes for each of the last {MEASURED} calls: {found}")  # noqa: T201 - shown with -s
    assert max(found.values()) < LIMIT_BYTES
