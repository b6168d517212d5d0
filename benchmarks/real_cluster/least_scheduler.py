"""A scheduler of Runs that decides nothing: it watches what Berth watches, and assigns each new Run to one name.

A Run's wait under it is the limit for any scheduler in Python. Its argument is a kubeconfig with a token.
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
from testkit.cluster.rate import assignment_of

_API: Final = "/apis/kruntimes.io/v1alpha1"


async def _schedule(kubeconfig: JSON) -> None:
    session = aiohttp.ClientSession(
        kubeconfig["clusters"][0]["cluster"]["server"],
        headers={"Authorization": f"Bearer {kubeconfig['users'][0]['user']['token']}"},
        connector=aiohttp.TCPConnector(ssl=False),
        timeout=aiohttp.ClientTimeout(),
    )
    async with session, asyncio.TaskGroup() as tasks:
        tasks.create_task(_read_heartbeats(session))
        async for event in _events(session, f"{_API}/runs"):
            if event["type"] == "ADDED":
                tasks.create_task(_assign(session, event["object"]))


async def _read_heartbeats(session: aiohttp.ClientSession) -> None:
    async for _ in _events(session, "/api/v1/pods"):
        pass


async def _events(session: aiohttp.ClientSession, path: str) -> AsyncIterator[JSON]:
    async with session.get(path, params={"watch": "1", "resourceVersion": "0"}) as response:
        async for line in response.content:
            yield msgspec.json.decode(line)


async def _assign(session: aiohttp.ClientSession, run: JSON) -> None:
    path = f"{_API}/namespaces/{run['metadata']['namespace']}/runs/{run['metadata']['name']}/status"
    headers = {"Content-Type": "application/merge-patch+json"}
    async with session.patch(path, data=msgspec.json.encode(assignment_of(run)), headers=headers) as response:
        response.raise_for_status()
        await response.read()


if __name__ == "__main__":
    uvloop.run(_schedule(yaml.safe_load(Path(sys.argv[1]).read_text())))
