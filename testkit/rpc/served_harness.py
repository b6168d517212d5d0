"""Serves a harness, which is the real placement service, on a port."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from prometheus_client import CollectorRegistry

import berth
from berth_server.observability.metrics import Metrics
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.server import RpcServer, build_server
from testkit.harness import Harness, Json, new_metrics
from testkit.rpc.rig import ANY_PORT


@asynccontextmanager
async def served(*objects: Json, **options: Any) -> AsyncIterator[tuple[Harness, RpcServer]]:
    """Serve a cluster of `objects` on a port."""
    harness = await Harness(*objects, **options).start()
    service = harness.service
    deadlines = CallDeadlines(clock=harness.clock)
    server = build_server([ANY_PORT], service, harness.inspector, Metrics(CollectorRegistry()), deadlines=deadlines)
    await server.start()
    try:
        yield harness, server
    finally:
        await server.stop(0)


@asynccontextmanager
async def connected(harness: Harness, channel: type[berth.Client] = berth.Client) -> AsyncIterator[berth.Client]:
    """Serve the harness on a port and yield a connected client."""
    deadlines = CallDeadlines(clock=harness.clock)
    server = build_server(
        [ANY_PORT], harness.service, harness.inspector, new_metrics(), deadlines=deadlines, audit=harness.log
    )
    await server.start()
    try:
        async with channel(str(server.addresses[0]), deadline=60) as client:
            yield client
    finally:
        await server.stop(0)
