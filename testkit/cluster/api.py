"""An API server client with which tests create, replace, delete and patch objects, as other components would."""

import json
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

from berth_server.api.ports import ObjectRef
from berth_server.kube.client.connection import MERGE_PATCH, Connection
from berth_server.kube.client.credentials import Source
from berth_server.kube.client.errors import write_failure
from berth_server.kube.cluster import KubernetesStore
from berth_server.objects.clock import SystemClock
from testkit.builders import SCHEME
from testkit.cluster.processes import Cluster
from testkit.fakes.log import NullLog
from testkit.harness import new_metrics

JSON = dict[str, Any]
_SERVED = {"Namespace": "namespaces", "ConfigMap": "configmaps"}


def path_of(kind: str, namespace: str = "", name: str = "") -> str:
    """Return the path of an object or a collection, also of kinds that Berth never asks for."""
    known = SCHEME.api(kind)
    if not known.plural:
        known = replace(known, plural=_SERVED[kind], namespaced=kind != "Namespace")
    return known.path(namespace, name)


class Api:
    """Sends raw requests. Raises KubeError if one fails."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection

    async def send(self, method: str, path: str, body: Any = None, *, content_type: str = "application/json") -> JSON:
        """Send one request and return the object that came back."""
        data = None if body is None else msgspec.json.encode(body)
        # A fenced write gets only two seconds to connect, which is too little on a busy machine.
        answer = await self.connection.request(method, path, body=data, content_type=content_type, fenced=False)
        if answer.code not in {200, 201, 202}:
            raise write_failure(answer.code, answer.body, answer.retry_after)
        try:
            return msgspec.json.decode(answer.body)
        except (UnicodeDecodeError, msgspec.DecodeError):
            # A claim's opaque parameters come back as they were sent, also if they are not valid Unicode.
            return json.loads(answer.body.decode(errors="surrogateescape"))

    async def create(self, raw: JSON) -> JSON:
        """POST an object; return it as stored."""
        return await self.send("POST", path_of(raw["kind"], raw["metadata"].get("namespace", "")), raw)

    async def update(self, raw: JSON) -> JSON:
        """PUT an object; return it as stored."""
        metadata = raw["metadata"]
        return await self.send("PUT", path_of(raw["kind"], metadata.get("namespace", ""), metadata["name"]), raw)

    async def delete(self, ref: ObjectRef) -> None:
        """DELETE an object at once."""
        await self.send("DELETE", path_of(ref.kind, ref.namespace, ref.name), {"gracePeriodSeconds": 0})

    async def get(self, kind: str, namespace: str, name: str) -> JSON:
        """GET an object whole."""
        return await self.send("GET", path_of(kind, namespace, name))

    async def patch(self, kind: str, namespace: str, name: str, body: JSON, *, status: bool = True) -> JSON:
        """Merge a patch into an object, or into its status subresource."""
        path = path_of(kind, namespace, name) + ("/status" if status else "")
        return await self.send("PATCH", path, body, content_type=MERGE_PATCH)

    async def clear(self, namespace: str) -> None:
        """Delete every Run and Pod of a namespace, so that they do not affect other tests."""
        for kind in ("Run", "Pod"):
            await self.send("DELETE", path_of(kind, namespace), {"gracePeriodSeconds": 0})

    async def new_namespace(self) -> str:
        """Create a namespace with a random name, and return the name."""
        name = f"t-{secrets.token_hex(4)}"
        await self.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
        return name


class WritableKubernetesStore(KubernetesStore):
    """The store under test, plus the writes that other components make."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection, SCHEME, new_metrics(), NullLog(), SystemClock())
        self.api = Api(connection)

    async def create(self, raw: JSON) -> JSON:
        return await self.api.create(raw)

    async def update(self, raw: JSON) -> JSON:
        return await self.api.update(raw)

    async def delete(self, ref: ObjectRef) -> None:
        await self.api.delete(ref)


@asynccontextmanager
async def connected(kubeconfig: Path) -> AsyncIterator[Api]:
    async with Connection(Source(str(kubeconfig)), "berth-tests") as connection:
        yield Api(connection)


@asynccontextmanager
async def admin(cluster: Cluster) -> AsyncIterator[Api]:
    """Connect to a test cluster with every right."""
    async with connected(cluster.kubeconfig()) as api:
        yield api
