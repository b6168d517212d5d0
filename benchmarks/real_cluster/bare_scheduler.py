"""A minimal scheduler that watches for new Runs and patches each one, without making any decision.

`python -m benchmarks.real_cluster.bare_scheduler KUBECONFIG NAMESPACE` is the baseline of `latency`.
"""

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import uvloop

from berth_server.kube.client.connection import JSON_TYPE
from testkit.cluster.api import JSON, Api, connected, path_of
from testkit.cluster.berth import PATIENCE
from testkit.cluster.rate import assign


@asynccontextmanager
async def run_events(api: Api, namespace: str) -> AsyncIterator[AsyncIterator[JSON]]:
    """Watch the Runs of a namespace."""
    path = path_of("Run", namespace)
    async with api.connection.stream(path, params={"watch": "1"}, accept=JSON_TYPE, silence=PATIENCE) as response:
        yield (msgspec.json.decode(line) async for line in response.content)


async def _schedule(kubeconfig: Path, namespace: str) -> None:
    async with connected(kubeconfig) as api, run_events(api, namespace) as events:
        async for event in events:
            if event["type"] == "ADDED":
                await assign(api, event["object"])


if __name__ == "__main__":
    uvloop.run(_schedule(Path(sys.argv[1]), sys.argv[2]))
