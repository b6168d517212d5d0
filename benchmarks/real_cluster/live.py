"""Shared setup for the benchmarks on a real API server: the server, and a Berth process connected to it."""

import asyncio
import sys
import tempfile
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import uvloop

from benchmarks.support.measure import Figure
from berth_server.observability.log_setup import log_loop_error
from testkit.cluster.binaries import MISSING, find
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.e2e.process import ANY_PORT, process


def on_api_server(measure: Callable[[Cluster], Coroutine[Any, Any, list[Figure]]], *flags: str) -> list[Figure]:
    """Run `measure` on a new API server. If its binaries are missing, print a message and return no figures."""
    binaries = find()
    if binaries is None:
        print(MISSING, file=sys.stderr)
        return []
    with tempfile.TemporaryDirectory() as folder, running(binaries, Path(folder), CRDS, flags=flags) as cluster:
        return uvloop.run(_quietly(measure(cluster)))


async def _quietly(measuring: Coroutine[Any, Any, list[Figure]]) -> list[Figure]:
    """Keep uvloop's tracebacks for closed connections out of the table, as the server keeps them out of its log."""
    asyncio.get_running_loop().set_exception_handler(log_loop_error)
    return await measuring


@contextmanager
def berth_server(cluster: Cluster, *flags: str) -> Iterator[str]:
    """Run `berth-server serve` as the only replica, and yield its address once it serves."""
    source = ("--cluster", "kubernetes", "--kubeconfig", str(cluster.kubeconfig()), "--leader-elect", "off")
    with process(*source, "--listen", ANY_PORT, "--metrics-listen", "off", *flags) as server:
        yield server.until_serving()
