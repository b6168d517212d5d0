"""The CPU cost of heartbeats in watch streams of Runtime Pods and of Nodes.

Two cases feed prebuilt bytes to the state, which covers splitting, decoding, applying events and updating timers. The
third runs end to end over HTTPS, at the real heartbeat rate, from a server in another process.
"""

import asyncio
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

import trustme
import uvloop

from benchmarks import node_worlds
from benchmarks.driving import service_of
from benchmarks.measure import Figure
from benchmarks.worlds import MANAGED_FIELDS, SCHEME, Json, pods
from berth_server.kube.informer.watchlines import LineSplitter, event_of
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.objects.decode import Decoder
from berth_server.objects.timestamps import format_time
from berth_server.placement.service import PlacementService
from testkit.cluster.berth import serving

PODS, NODES = 10_000, 5_000
PERIOD_SECONDS: Final = 5.0
ROUNDS: Final = 3
SETTLE_SECONDS: Final = 18.0
MEASURED_SECONDS: Final = 10.0
CHUNK_BYTES: Final = 65_536
"""The approximate maximum size of one socket read."""
Beating = Callable[[datetime, int], Iterator[Json]]
"""Yields objects with the given heartbeat time, and resource versions that start at the given number."""


def watching() -> Iterator[Figure]:
    """Yield all figures of this module."""
    service = service_of(EmbeddedStore(SCHEME), standing=False)
    best = _best(service, SCHEME.decoder, "Pod", PODS, _beating_pods)
    yield Figure("heartbeats of 10,000 Pods, events a CPU second", best, f"{best:,.0f}/s")
    service = service_of(EmbeddedStore(node_worlds.SCHEME), node_worlds.KINDS)
    best = _best(service, node_worlds.SCHEME.decoder, "Node", NODES, _beating_nodes)
    yield Figure("heartbeats of 5,000 Nodes, events a CPU second", best, f"{best:,.0f}/s")
    share = uvloop.run(_followed())
    yield Figure("heartbeats of 10,000 Pods every 5 s over HTTPS, share of a core", share, f"{share:.1%}")


async def _followed() -> float:
    """Return the share of a core that an otherwise idle Berth uses to watch the canned API server."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        leaf = trustme.CA().issue_cert("127.0.0.1")
        leaf.private_key_and_cert_chain_pem.write_to_path(folder / "pem")
        command = (sys.executable, "-m", "benchmarks.canned", str(folder / "pem"), str(folder / "pem"))
        server = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE)
        try:
            assert server.stdout is not None
            port = int(await server.stdout.readline())
            async with serving(_kubeconfig(folder, port)) as berth:
                await asyncio.sleep(SETTLE_SECONDS)
                view = berth.service.ingest.views["Pod"]
                cpu, began, version = time.process_time(), time.monotonic(), view.version
                await asyncio.sleep(MEASURED_SECONDS)
                cpu, took, events = time.process_time() - cpu, time.monotonic() - began, view.version - version
        finally:
            server.kill()
            await server.wait()
    # If the server fell behind, extrapolate to the full event rate.
    return cpu / events * PODS / PERIOD_SECONDS if events < took * PODS / PERIOD_SECONDS else cpu / took


def _kubeconfig(folder: Path, port: int) -> Path:
    cluster = {"server": f"https://127.0.0.1:{port}", "insecure-skip-tls-verify": True}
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


def _best(service: PlacementService, decoder: Decoder, kind: str, count: int, beating: Beating) -> float:
    """Return the heartbeats processed per CPU second, in the best of several rounds."""
    start = datetime.now(UTC).replace(microsecond=0)
    _feed(service, decoder, kind, _stream("ADDED", beating(start, 1)))
    best = 0.0
    for turn in range(1, ROUNDS + 1):
        # Each round needs new timestamps. One that is a few seconds in the future still counts as fresh.
        stamp = start + timedelta(seconds=turn * PERIOD_SECONDS)
        data = _stream("MODIFIED", beating(stamp, 1 + turn * count))
        began = time.thread_time()
        _feed(service, decoder, kind, data)
        best = max(best, count / (time.thread_time() - began))
    return best


def _beating_pods(stamp: datetime, version: int) -> Iterator[Json]:
    for number, pod in enumerate(pods(PODS)):
        yield as_served(pod, format_time(stamp), str(version + number))


def _beating_nodes(stamp: datetime, version: int) -> Iterator[Json]:
    for number in range(NODES):
        yield node_worlds.node(number, version=version + number, stamp=format_time(stamp))


def _feed(service: PlacementService, decoder: Decoder, kind: str, stream: list[bytes]) -> None:
    splitter, ingest = LineSplitter(), service.ingest
    for chunk in stream:
        for line in splitter.feed(chunk):
            ingest.apply(event_of(kind, line, decoder))
        service.run_due_timers()


def _stream(event: str, objects: Iterator[Json]) -> list[bytes]:
    data = b"\n".join(json.dumps({"type": event, "object": each}).encode() for each in objects) + b"\n"
    return [data[at : at + CHUNK_BYTES] for at in range(0, len(data), CHUNK_BYTES)]


def as_served(pod: Json, stamp: str, version: str) -> Json:
    """Return a Pod of about 4 KiB, with the fields that a real one has and Berth ignores."""
    metadata = {**pod["metadata"], "resourceVersion": version, "managedFields": MANAGED_FIELDS}
    container = {
        "name": "runtimed",
        "image": "registry.example.com/kruntimes/runtimed:1.0.0",
        "env": [{"name": f"SETTING_{number}", "value": "x" * 40} for number in range(12)],
        "volumeMounts": [{"name": "work", "mountPath": "/work"}, {"name": "token", "mountPath": "/token"}],
    }
    spec = {**pod["spec"], "containers": [container], "tolerations": [{"operator": "Exists"}]}
    ready, runtimed = pod["status"]["conditions"]
    conditions = [ready, {**runtimed, "lastProbeTime": stamp}]
    return {**pod, "metadata": metadata, "spec": spec, "status": {**pod["status"], "conditions": conditions}}
