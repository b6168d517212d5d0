"""The CPU cost of the heartbeats of 10,000 Runtime Pods, beside that of reading the same watch without decoding it.

A server in another process sends them over HTTPS at the real rate. The bare reader runs before and after Berth,
because machine speed drifts.
"""

import asyncio
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import aiohttp
import trustme
import uvloop

from benchmarks.processes.canned import PERIOD_SECONDS, PODS
from benchmarks.support.measure import Figure
from berth_server.kube.client.exchange import abort
from berth_server.state.heartbeats import TRUST_SECONDS
from testkit.cluster.berth import serving

SETTLE_SECONDS: Final = TRUST_SECONDS + 3
"""The timers of the first heartbeats must have become due."""
MEASURED_SECONDS: Final = 10.0


def watching() -> Iterator[Figure]:
    """Yield all figures of this module."""
    bare, ours = uvloop.run(_measure())
    yield Figure("heartbeats of 10,000 Pods, only read, share of a core", bare, f"{bare:.1%}")
    yield Figure("heartbeats of 10,000 Pods, share of a core", ours, f"{ours:.1%}")


async def _measure() -> tuple[float, float]:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        async with _canned_server(folder) as url:
            before = await _only_read(url)
            async with serving(_kubeconfig(folder, url)) as berth:
                await asyncio.sleep(SETTLE_SECONDS)
                ours = await _share(lambda: berth.service.ingest.watch_caches["Pod"].version, MEASURED_SECONDS)
            return (before + await _only_read(url)) / 2, ours


@asynccontextmanager
async def _canned_server(folder: Path) -> AsyncIterator[str]:
    pem = folder / "pem"
    trustme.CA().issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    server = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "benchmarks.processes.canned", pem, pem, stdout=subprocess.PIPE
    )
    try:
        assert server.stdout is not None
        yield f"https://127.0.0.1:{int(await server.stdout.readline())}"
    finally:
        server.kill()
        await server.wait()


async def _share(events: Callable[[], int], seconds: float) -> float:
    """Return the share of a core that this process needs at the full rate, even if the server falls behind."""
    cpu, before = time.process_time(), events()
    await asyncio.sleep(seconds)
    return (time.process_time() - cpu) / (events() - before) * PODS / PERIOD_SECONDS


async def _only_read(url: str) -> float:
    """Return the share of a core that it takes to read the watch and cut it into lines."""
    lines = 0

    async def read(response: aiohttp.ClientResponse) -> None:
        nonlocal lines
        while chunk := await response.content.readany():
            lines += len(chunk.split(b"\n")) - 1

    async with (
        aiohttp.ClientSession() as session,
        session.get(f"{url}/api/v1/pods?watch=1", ssl=False) as response,
    ):
        reading = asyncio.create_task(read(response))
        share = await _share(lambda: lines, MEASURED_SECONDS / 2)
        reading.cancel()
        abort(response.connection)
        return share


def _kubeconfig(folder: Path, url: str) -> Path:
    cluster = {"server": url, "insecure-skip-tls-verify": True}
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "bench",
        "clusters": [{"name": "bench", "cluster": cluster}],
        "users": [{"name": "bench", "user": {"token": "bench"}}],
        "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
    }
    path = folder / "kubeconfig"
    path.write_text(json.dumps(content))
    return path
