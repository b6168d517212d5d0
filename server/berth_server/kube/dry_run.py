"""Asks an API server what it would store for a write of any kind of object.

`berth simulate --helm` uses this to try the objects of a release. The response to a dry run shows the object after
defaults and admission webhooks, or says why the API server would refuse the object.
"""

import re
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

import msgspec

from berth_server.kube.client.about import json_object
from berth_server.kube.client.connection import (
    JSON_TYPE,
    MERGE_PATCH,
    METADATA_LIST,
    METADATA_ONLY,
    STRATEGIC_PATCH,
    Connection,
)
from berth_server.kube.client.exchange import Response
from berth_server.kube.patches import JSON, StrategicPatcher, merge_patch

_APPLY_PATCH: Final = "application/apply-patch+yaml"


class DryRunClient:
    """Sends every write with `dryRun=All`, so that nothing is stored. Its methods raise KubeError."""

    def __init__(self, connection: Connection, manager: str) -> None:
        """`manager` is the field manager of the writes, such as `helm`."""
        self._connection = connection
        self._manager = manager
        self._descriptions: dict[str, JSON] = {}
        """The discovery and OpenAPI documents that were read so far, by path."""

    async def get(self, path: str, *, only_metadata: bool = False) -> JSON:
        """Return the object at `path`, or an empty dict if there is none."""
        answer = await self._connection.request("GET", path, accept=METADATA_ONLY if only_metadata else JSON_TYPE)
        return _found(answer)

    async def list_metadata(self, path: str, **params: str) -> JSON:
        """Return a list of objects without their contents."""
        return _found(await self._connection.request("GET", path, params=params, accept=METADATA_LIST))

    async def list_if_allowed(self, path: str, **params: str) -> JSON | None:
        """Return a list of objects: an empty dict if their kind is not served, and None without the right to list."""
        answer = await self._connection.request("GET", path, params=params, accept=JSON_TYPE)
        return None if answer.code == HTTPStatus.FORBIDDEN else _found(answer)

    async def exists(self, path: str) -> bool | None:
        """Whether an object exists; None without the right to know. Only the metadata is read."""
        answer = await self._connection.request("GET", path, accept=METADATA_ONLY)
        return None if answer.code == HTTPStatus.FORBIDDEN else bool(_found(answer))

    async def path_of(self, manifest: JSON, namespace: str) -> str:
        """Return the URL path of a manifest's object, or "" if its kind is not served.

        If the manifest has no name, the path ends with a slash.
        """
        root = _root(manifest)
        name = quote(str(manifest["metadata"].get("name") or ""), safe="")
        for resource in (await self._description(root)).get("resources") or ():
            # Discovery also lists subresources, such as `pods/status`, with the kind of their resource.
            if resource["kind"] == manifest["kind"] and "/" not in resource["name"]:
                scope = f"/namespaces/{quote(namespace, safe='')}" if resource["namespaced"] else ""
                return f"{root}{scope}/{resource['name']}/{name}"
        return ""

    async def create(self, path: str, manifest: JSON) -> Response:
        """Try to create the object."""
        # A create goes to the collection, so cut the object's name off the path.
        return await self._send("POST", path.rpartition("/")[0], manifest, JSON_TYPE)

    async def apply(self, path: str, manifest: JSON, *, force: bool) -> Response:
        """Try a server-side apply."""
        return await self._send("PATCH", path, manifest, _APPLY_PATCH, force=str(force).lower())

    async def patch(self, path: str, old: JSON, new: JSON, live: JSON) -> Response:
        """Try a client-side apply. Raises NullEntryError too.

        `old` is the previous manifest, `new` the next manifest, and `live` the object as the cluster has it.
        """
        schemas = (await self._description(f"/openapi/v3{_root(new)}")).get("components", {}).get("schemas", {})
        answer = await self._send("PATCH", path, StrategicPatcher(schemas).patch(old, new, live), STRATEGIC_PATCH)
        if answer.code == HTTPStatus.UNSUPPORTED_MEDIA_TYPE:  # a custom resource takes no strategic merge patch
            return await self._send("PATCH", path, merge_patch(old, new), MERGE_PATCH)
        return answer

    async def _description(self, path: str) -> JSON:
        if path not in self._descriptions:
            self._descriptions[path] = await self.get(path)
        return self._descriptions[path]

    async def _send(self, method: str, path: str, body: JSON, content_type: str, **params: str) -> Response:
        # A dry run stores nothing, so it skips the check for leadership (the fence).
        params |= {"dryRun": "All", "fieldManager": self._manager}
        return await self._connection.request(
            method, path, params=params, body=msgspec.json.encode(body), content_type=content_type, fenced=False
        )


def warnings_of(answer: Response) -> list[str]:
    """Return the texts of the Warning headers, each of which has a code, an agent and a quoted text."""
    quoted = [text for header in answer.warnings for text in re.findall(r'\d{3} \S+ "((?:[^"\\]|\\.)*)"', header)]
    # Undo the backslash escapes of the quoted text.
    return [re.sub(r"\\(.)", r"\1", text) for text in quoted]


def _found(answer: Response) -> JSON:
    """Return the body of a response, or an empty dict for a 404."""
    return {} if answer.code == HTTPStatus.NOT_FOUND else json_object(answer)


def _root(manifest: JSON) -> str:
    """Return the URL path of the manifest's API group and version, such as `/apis/apps/v1`."""
    group, _, version = (quote(part, safe="") for part in manifest["apiVersion"].rpartition("/"))
    return f"/apis/{group}/{version}" if group else f"/api/{version}"
