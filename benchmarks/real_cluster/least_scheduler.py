"""A scheduler of Runs that decides nothing: it watches what Berth watches, and assigns each new Run to one name.

Its rate and its waits show what the API server and aiohttp allow. Its argument is a kubeconfig with a token.
"""

import asyncio
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

import aiohttp
import msgspec
import uvloop
import yaml

from testkit.cluster.api import JSON
from testkit.cluster.rate import AT_ONCE, assignment_of

_API: Final = "/apis/kruntimes.io/v1alpha1"
_WATCHES: Final = 2


async def _schedule(kubeconfig: Path) -> None:
    async with session_for(kubeconfig) as session, asyncio.TaskGroup() as tasks:
        tasks.create_task(_read_heartbeats(session))
        async for event in _events(session, f"{_API}/runs"):
            if event["type"] == "ADDED":
                tasks.create_task(_assign(session, event["object"]))


def session_for(kubeconfig: Path) -> aiohttp.ClientSession:
    """Return a plain session for a test cluster, so that a baseline does not depend on Berth's own client."""
    config = yaml.safe_load(kubeconfig.read_bytes())
    return aiohttp.ClientSession(
        config["clusters"][0]["cluster"]["server"],
        headers={"Authorization": f"Bearer {config['users'][0]['user']['token']}"},
        connector=aiohttp.TCPConnector(ssl=False, limit=AT_ONCE + _WATCHES),
        timeout=aiohttp.ClientTimeout(),
    )


async def _read_heartbeats(session: aiohttp.ClientSession) -> None:
    async for _ in _events(session, "/api/v1/pods"):
        pass


async def _events(session: aiohttp.ClientSession, path: str) -> AsyncIterator[JSON]:
    # List first, as Berth does. A watch would still send the old Runs after the first assignment starts the clock.
    async with session.get(path, raise_for_status=True) as response:
        listed = msgspec.json.decode(await response.read())
    for each in listed["items"]:
        yield {"type": "ADDED", "object": each}

    query = {"watch": "1", "resourceVersion": listed["metadata"]["resourceVersion"]}
    async with session.get(path, params=query, read_bufsize=2**22) as response:
        async for line in response.content:
            yield msgspec.json.decode(line)


async def _assign(session: aiohttp.ClientSession, run: JSON) -> None:
    path = f"{_API}/namespaces/{run['metadata']['namespace']}/runs/{run['metadata']['name']}/status"
    headers = {"Content-Type": "application/merge-patch+json"}
    async with session.patch(path, data=msgspec.json.encode(assignment_of(run)), headers=headers) as response:
        response.raise_for_status()
        await response.read()


if __name__ == "__main__":
    uvloop.run(_schedule(Path(sys.argv[1])))
