"""Compares `berth-server drive` over the stream with the in-process driver, for 2,000 Runs on a real API server.

The API server, etcd, Berth and the remote driver share the cores, so the stream's CPU use slows the writes. Machine
speed drifts, so the two drivers alternate and the median round is reported.
"""

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from statistics import median
from typing import Final

from benchmarks.real_cluster.live import berth_server, on_api_server
from benchmarks.support.measure import Figure
from testkit.cluster.api import admin
from testkit.cluster.kruntimes import beating
from testkit.cluster.observer import observing, until_phase
from testkit.cluster.processes import Cluster
from testkit.cluster.rate import RUNS, TENANTS, create_pods, create_runs
from testkit.e2e.process import process

ROUNDS: Final = 7
"""The API server's CPU time for the same writes differs by up to 40 % between two turns."""


def remote_driving() -> Iterator[Figure]:
    """Yield all figures of this module; none without an API server."""
    yield from on_api_server(_measure)


async def _measure(cluster: Cluster) -> list[Figure]:
    rounds = [(await _rate(cluster, berth_server), await _rate(cluster, _remote)) for _ in range(ROUNDS)]
    share = median(remote / inside for inside, remote in rounds)
    return [Figure("remote driver, share of the driver inside", share, f"{share:.0%}")]


async def _rate(cluster: Cluster, driver: Callable[[Cluster], AbstractContextManager[object]]) -> float:
    """Return assignments per second, timed from the first observed assignment to the last."""
    async with admin(cluster) as api:
        namespaces = [await api.new_namespace() for _ in range(TENANTS)]
        await create_runs(api, namespaces, RUNS)
        pods = await create_pods(api, namespaces)
        async with beating(api, pods), observing(cluster) as witness:
            witness.knows(*pods)
            with ExitStack() as stack:
                # In a thread, so that heartbeats go on while the processes start.
                await asyncio.to_thread(stack.enter_context, driver(cluster))
                await until_phase(witness, "Scheduled", 1)
                before, started = witness.count("Scheduled"), time.monotonic()
                await until_phase(witness, "Scheduled", RUNS)
                rate = (RUNS - before) / (time.monotonic() - started)
        assert witness.judge().total() == RUNS
        for namespace in namespaces:
            await api.clear(namespace)
    return rate


@contextmanager
def _remote(cluster: Cluster) -> Iterator[None]:
    with berth_server(cluster, "--driver", "off") as address, process("--target", address, verb="drive"):
        yield
