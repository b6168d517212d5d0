"""How long one small Pod waits for its binding: on an idle queue, and right behind a gang that fits nowhere.

The gang has 64 members that each need a Node of their own in one rack, and the 50 racks have 20 Nodes each.

Berth is suspended while the gang's last member and the small Pod are created, and the clock starts when it resumes. So
the wait includes the whole evaluation of the gang, and not the time that the API server takes to create a Pod.
"""

import asyncio
import os
import signal
import time
from collections.abc import Iterator
from statistics import median
from typing import Final

from benchmarks.peers import timing
from benchmarks.peers.case import NAMESPACE, RACK, World, gang, member, nodes, pod, with_system_pods
from benchmarks.peers.pods import apart
from benchmarks.peers.schedulers import berth
from benchmarks.real_cluster.live import on_api_server
from benchmarks.support.measure import Figure
from testkit.cluster.api import JSON, Api, admin
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.processes import Cluster

ROUNDS: Final = 9
NODES: Final = 1_000
MEMBERS: Final = 64


def hopeless_gang() -> Iterator[Figure]:
    """Yield all figures of this module; none without an API server."""
    yield from on_api_server(_measure, *scheduling_flags())


async def _measure(cluster: Cluster) -> list[Figure]:
    await timing.create(cluster, with_system_pods(World(nodes(NODES), ())))
    idle, behind = [], []
    async with admin(cluster) as api, timing.watching_bindings(api) as bindings:

        async def wait_of(small: str, *ahead: JSON) -> float:
            await asyncio.sleep(0.2)  # a watch that has just had an event would batch the next ones
            os.kill(pid, signal.SIGSTOP)
            for each in (*ahead, pod(small, 0)):
                await timing.create_object(api, each)
            await asyncio.sleep(0.02)  # the watch events reach Berth's socket
            began = time.monotonic()
            os.kill(pid, signal.SIGCONT)
            await timing.until_bound(bindings, {f"{small}-0"}, {})
            return time.monotonic() - began

        with berth(cluster, {}) as (pid,):
            await timing.until_bound(bindings, {timing.MARKER}, {})
            for name in (f"g{number}" for number in range(ROUNDS)):
                spec = apart({"matchLabels": {"app": name}})
                *members, last = (member(name, number, **spec) for number in range(MEMBERS))
                await in_parallel(timing.create_object(api, each) for each in (gang(name, MEMBERS, RACK), *members))
                await asyncio.sleep(2)
                await wait_of(f"warm-{name}")
                idle.append(await wait_of(f"before-{name}"))
                behind.append(await wait_of(f"behind-{name}", last))
                await _until_refused(api, name)
                await api.send("DELETE", f"{timing.PODS}?labelSelector=app={name}", {"gracePeriodSeconds": 0})
    waits = {"one Pod on an idle queue": median(idle), "one Pod behind a hopeless gang of 64": median(behind)}
    return [Figure(name, seconds, f"{seconds * 1000:.1f} ms") for name, seconds in waits.items()]


async def _until_refused(api: Api, name: str) -> None:
    """Wait for the PodGroup's status to show that the gang was evaluated and fits in no rack."""
    path = f"/apis/scheduling.k8s.io/v1beta1/namespaces/{NAMESPACE}/podgroups/{name}"
    for _ in range(300):
        if "0/50 placements" in str(await api.send("GET", path)):
            return
        await asyncio.sleep(0.1)
    raise AssertionError(f"gang {name} was not evaluated")
