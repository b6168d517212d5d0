"""Asks an API server what it would store for a write of any kind of object."""

from http import HTTPStatus
from typing import Final
from urllib.parse import quote

import msgspec

from berth_server.kube.client.about import json_object
from berth_server.kube.client.connection import JSON_TYPE, MERGE_PATCH, STRATEGIC_PATCH, Connection
from berth_server.kube.client.exchange import Response
from berth_server.kube.patches import JSON, StrategicPatcher, merge_patch

_APPLY_PATCH: Final = "application/apply-patch+yaml"


class DryRunClient:
    """Sends every write with `dryRun=All`, so that nothing is stored. Its methods raise KubeError."""

    def __init__(self, connection: Connection, manager: str) -> None:
        self._connection = connection
        self._manager = manager
        self._descriptions: dict[str, JSON] = {}

    async def get(self, path: str, **params: str) -> JSON:
        """Return an object or a list. It is empty if there is none."""
        answer = await self._connection.request("GET", path, params=params)
        return {} if answer.code == HTTPStatus.NOT_FOUND else json_object(answer)

    async def path_of(self, manifest: JSON, namespace: str) -> str:
        """Return the path of an object, or "" if its kind is not served. Without a name, it ends with a slash."""
        root = _root(manifest)
        name = quote(str(manifest["metadata"].get("name") or ""), safe="")
        for resource in (await self._description(root)).get("resources") or ():
            if resource["kind"] == manifest["kind"] and "/" not in resource["name"]:
                scope = f"/namespaces/{quote(namespace, safe='')}" if resource["namespaced"] else ""
                return f"{root}{scope}/{resource['name']}/{name}"
        return ""

    async def create(self, path: str, manifest: JSON) -> Response:
        """Try to create the object."""
        return await self._send("POST", path.rpartition("/")[0], manifest, JSON_TYPE)

    async def apply(self, path: str, manifest: JSON, *, force: bool) -> Response:
        """Try a server-side apply."""
        return await self._send("PATCH", path, manifest, _APPLY_PATCH, force=str(force).lower())

    async def patch(self, path: str, old: JSON, new: JSON, live: JSON) -> Response:
        """Try a client-side apply of the manifest `new`, which follows `old`. Raises NullEntryError too."""
        schemas = (await self._description(f"/openapi/v3{_root(new)}")).get("components", {}).get("schemas", {})
        answer = await self._send("PATCH", path, StrategicPatcher(schemas).patch(old, new, live), STRATEGIC_PATCH)
        if answer.code == HTTPStatus.UNSUPPORTED_MEDIA_TYPE:  # a custom resource
            return await self._send("PATCH", path, merge_patch(old, new), MERGE_PATCH)
        return answer

    async def _description(self, path: str) -> JSON:
        if path not in self._descriptions:
            self._descriptions[path] = await self.get(path)
        return self._descriptions[path]

    async def _send(self, method: str, path: str, body: JSON, content_type: str, **params: str) -> Response:
        params |= {"dryRun": "All", "fieldManager": self._manager}
        return await self._connection.request(
            method, path, params=params, body=msgspec.json.encode(body), content_type=content_type, fenced=False
        )


def _root(manifest: JSON) -> str:
    group, _, version = (quote(part, safe="") for part in manifest["apiVersion"].rpartition("/"))
    return f"/apis/{group}/{version}" if group else f"/api/{version}"
