"""How long one small Pod waits for its binding: on an idle queue, and right behind a gang that fits nowhere.

The gang has 64 members that each need a Node of their own in one rack, and the 50 racks have 20 Nodes each.
"""

import asyncio
import time
from collections.abc import Iterator
from statistics import median
from typing import Final

from benchmarks.live import on_api_server
from benchmarks.measure import Figure
from benchmarks.peers import timing
from benchmarks.peers.case import RACK, World, gang, nodes, pod
from benchmarks.peers.pods import apart
from benchmarks.peers.schedulers import berth
from testkit.cluster.api import admin
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.processes import Cluster

ROUNDS: Final = 9
MEMBERS: Final = 64


def hopeless_gang() -> Iterator[Figure]:
    """Yield all figures of this module; none without an API server."""
    yield from on_api_server(_measure, *timing.API_SERVER_FLAGS)


async def _measure(cluster: Cluster) -> list[Figure]:
    await timing.create(cluster, World(nodes(), ()))
    idle, behind = [], []
    async with admin(cluster) as api, timing.watching_bindings(api) as bindings:

        async def wait_of(small: str) -> float:
            began = time.monotonic()
            await timing.create_object(api, pod(small, 0))
            await timing.until_bound(bindings, {f"{small}-0"}, {})
            return time.monotonic() - began

        with berth(cluster, {}):
            await timing.until_bound(bindings, {timing.MARKER}, {})
            for name in (f"g{number}" for number in range(ROUNDS)):
                spec = apart({"matchLabels": {"app": name}}) | {"schedulingGroup": {"podGroupName": name}}
                *members, last = (pod(name, number, **spec) for number in range(MEMBERS))
                await in_parallel(timing.create_object(api, each) for each in (gang(name, MEMBERS, RACK), *members))
                await asyncio.sleep(2)
                idle.append(await wait_of(f"before-{name}"))
                await timing.create_object(api, last)
                behind.append(await wait_of(f"behind-{name}"))
                await api.send("DELETE", f"{timing.PODS}?labelSelector=app={name}", {"gracePeriodSeconds": 0})
    waits = {"one Pod on an idle queue": median(idle), "one Pod behind a hopeless gang of 64": median(behind)}
    return [Figure(name, seconds, f"{seconds * 1000:.1f} ms") for name, seconds in waits.items()]
