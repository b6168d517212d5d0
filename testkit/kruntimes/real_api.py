"""Runs the played kruntimes on a real API server, that of a test or that of the test node."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus
from typing import Final

import aiohttp
import msgspec

from berth_server.api.ports import KubeError
from testkit.cluster import api as raw
from testkit.cluster.processes import CRDS, Cluster, install
from testkit.kruntimes.controller import GROUP_VERSION, JSON, KINDS, Change, name_of
from testkit.kruntimes.played import Kruntimes

CONTROLLER_CRDS: Final = CRDS / "controllers"
"""The kinds that Berth does not watch, and that most tests therefore do without."""
_ROOTS: Final = {"Pod": "/api/v1", "Deployment": "/apis/apps/v1"}
_STEP_SECONDS: Final = 0.05
_RECONNECT_SECONDS: Final = 0.5
_SILENCE_SECONDS: Final = 600


def install_controller_crds(cluster: Cluster) -> None:
    for path in sorted(CONTROLLER_CRDS.glob("*.yaml")):
        install(cluster, path)


@asynccontextmanager
async def playing(api: raw.Api, namespace: str) -> AsyncIterator[Kruntimes]:
    """Play kruntimes in the background. A kind whose CRD is missing has no objects."""
    real = RealApi(api, namespace)
    kruntimes = Kruntimes(real)
    tasks = [asyncio.create_task(real.watch(kind)) for kind in KINDS]
    tasks.append(asyncio.create_task(_keep_stepping(kruntimes)))
    try:
        yield kruntimes
    finally:
        for task in tasks:
            task.cancel()
        for task in tasks:
            with suppress(asyncio.CancelledError):
                await task


async def _keep_stepping(kruntimes: Kruntimes) -> None:
    while True:
        await kruntimes.step()
        await asyncio.sleep(_STEP_SECONDS)


class RealApi:
    """Implements `controller.Api`. Run `watch` for each kind."""

    def __init__(self, api: raw.Api, namespace: str) -> None:
        self.namespace = namespace
        self.raw = api
        self._changes: list[Change] = []

    def now(self) -> float:
        return time.time()

    def take_changes(self) -> list[Change]:
        changes = self._changes
        self._changes = []
        return changes

    async def watch(self, kind: str) -> None:
        """A watch without a version starts with the present objects."""
        params = {"watch": "1"} | ({"labelSelector": "runtime"} if kind == "Pod" else {})
        while True:
            with suppress(KubeError, aiohttp.ClientError, TimeoutError):
                await self._read_events(kind, params)
            await asyncio.sleep(_RECONNECT_SECONDS)

    async def _read_events(self, kind: str, params: dict[str, str]) -> None:
        """Keep the version to resume from in `params`."""
        stream = self.raw.connection.stream
        async with stream(self.path(kind), params=params, accept="application/json", silence=_SILENCE_SECONDS) as body:
            if body.status != HTTPStatus.OK:
                return
            async for line in body.content:
                event = msgspec.json.decode(line)
                if event["type"] == "ERROR":
                    params.pop("resourceVersion", None)
                    return
                params["resourceVersion"] = event["object"]["metadata"]["resourceVersion"]
                self._changes.append(Change(kind, event["object"], is_gone=event["type"] == "DELETED"))

    async def create(self, thing: JSON) -> JSON:
        return await self.raw.send("POST", f"{self.path(thing['kind'])}?fieldValidation=Strict", thing)

    async def update(self, thing: JSON) -> JSON:
        return await self.raw.send("PUT", self.path(thing["kind"], name_of(thing)), thing)

    async def update_status(self, thing: JSON) -> JSON:
        return await self.raw.send("PUT", f"{self.path(thing['kind'], name_of(thing))}/status", thing)

    async def delete(self, kind: str, name: str) -> None:
        await self.raw.send("DELETE", self.path(kind, name))

    def path(self, kind: str, name: str = "") -> str:
        root = _ROOTS.get(kind, f"/apis/{GROUP_VERSION}")
        return f"{root}/namespaces/{self.namespace}/{kind.lower()}s/{name}".removesuffix("/")
