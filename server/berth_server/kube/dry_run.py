"""Asks an API server what it would store for a write of any kind of object.

`berth simulate --helm` uses this to try the objects of a release. The response to a dry run shows the object after
defaults and admission webhooks, or says why the API server would refuse the object.
"""

import re
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

import msgspec

from berth_server.kube.client.connection import (
    JSON_TYPE,
    MERGE_PATCH,
    METADATA_LIST,
    METADATA_ONLY,
    STRATEGIC_PATCH,
    Connection,
    decode_json_response,
)
from berth_server.kube.client.exchange import Response
from berth_server.kube.patches import JSON, StrategicPatcher, merge_patch

_APPLY_PATCH: Final = "application/apply-patch+yaml"
_WARNING: Final = re.compile(r'\d{3} \S+ "((?:[^"\\]|\\.)*)"')
"""A warning in a header: a code, an agent and a quoted text, such as `299 - "unknown field"`. The group is the text."""
_BACKSLASH_ESCAPE: Final = re.compile(r"\\(.)")


class DryRunClient:
    """Sends every write with `dryRun=All`, so that nothing is stored. Its methods raise KubeError."""

    def __init__(self, connection: Connection, manager: str) -> None:
        """`manager` is the field manager of the writes, such as `helm`."""
        self._connection = connection
        self._manager = manager
        self._documents: dict[str, JSON] = {}
        """The discovery and OpenAPI documents that were read so far, by path."""
        self._lists: dict[tuple[str, str], list[JSON] | None] = {}
        """The results of `list_like`, by path and media type."""

    async def get(self, path: str, *, only_metadata: bool = False) -> JSON:
        """Return the object at `path`, or an empty dict if there is none."""
        answer = await self._connection.request("GET", path, accept=METADATA_ONLY if only_metadata else JSON_TYPE)
        return _body_or_empty(answer)

    async def list_metadata(self, path: str, **params: str) -> JSON:
        """Return a list of objects without their contents."""
        return _body_or_empty(await self._connection.request("GET", path, params=params, accept=METADATA_LIST))

    async def list_if_allowed(self, path: str, **params: str) -> JSON | None:
        """Return a list of objects: an empty dict if their kind is not served, and None without the right to list."""
        answer = await self._connection.request("GET", path, params=params, accept=JSON_TYPE)
        return None if answer.code == HTTPStatus.FORBIDDEN else _body_or_empty(answer)

    async def list_like(self, example: JSON, namespace: str, *, only_metadata: bool = False) -> list[JSON] | None:
        """Return the objects with the apiVersion and kind of `example`, or None without the right. Lists only once."""
        type_fields = {"apiVersion": example["apiVersion"], "kind": example["kind"]}
        path = await self.path_of(type_fields | {"metadata": {}}, namespace)
        if not path:
            return []
        accept = METADATA_LIST if only_metadata else JSON_TYPE
        if (path, accept) not in self._lists:
            answer = await self._connection.request("GET", path.rstrip("/"), accept=accept)
            self._lists[path, accept] = None
            if answer.code != HTTPStatus.FORBIDDEN:
                self._lists[path, accept] = [item | type_fields for item in _body_or_empty(answer).get("items") or ()]
        return self._lists[path, accept]

    async def exists(self, path: str) -> bool | None:
        """Whether an object exists; None without the right to know. Only the metadata is read."""
        answer = await self._connection.request("GET", path, accept=METADATA_ONLY)
        return None if answer.code == HTTPStatus.FORBIDDEN else bool(_body_or_empty(answer))

    async def path_of(self, manifest: JSON, namespace: str) -> str:
        """Return the URL path of a manifest's object, or "" if its kind is not served.

        If the manifest has no name, the path ends with a slash.
        """
        root = _api_root(manifest)
        name = str(manifest["metadata"].get("name") or "")
        resource = await self._find_resource(root, manifest)
        if resource is None:
            return ""
        scope = f"/namespaces/{_quote_segment(namespace)}" if resource["namespaced"] else ""
        return f"{root}{scope}/{resource['name']}/{_quote_segment(name)}"

    async def _find_resource(self, root: str, manifest: JSON) -> JSON | None:
        """Return the entry for the manifest's kind in the discovery document at `root`."""
        discovery = await self._cached_document(root)
        resources: list[JSON] = discovery.get("resources") or []
        for resource in resources:
            # Discovery also lists subresources, such as `pods/status`, with the kind of their resource.
            if resource["kind"] == manifest["kind"] and "/" not in resource["name"]:
                return resource
        return None

    async def create(self, path: str, manifest: JSON) -> Response:
        """Try to create the object."""
        collection_path, _, _name = path.rpartition("/")
        return await self._send("POST", collection_path, manifest, JSON_TYPE)

    async def apply(self, path: str, manifest: JSON, *, force: bool) -> Response:
        """Try a server-side apply."""
        return await self._send("PATCH", path, manifest, _APPLY_PATCH, force=str(force).lower())

    async def patch(self, path: str, old: JSON, new: JSON, live: JSON) -> Response:
        """Try a client-side apply. Raises NullEntryError too.

        `old` is the previous manifest, `new` the next manifest, and `live` the object as the cluster has it.
        """
        openapi = await self._cached_document(f"/openapi/v3{_api_root(new)}")
        schemas = openapi.get("components", {}).get("schemas", {})
        strategic_patch = StrategicPatcher(schemas).patch(old, new, live)
        answer = await self._send("PATCH", path, strategic_patch, STRATEGIC_PATCH)
        if answer.code == HTTPStatus.UNSUPPORTED_MEDIA_TYPE:  # a custom resource takes no strategic merge patch
            return await self._send("PATCH", path, merge_patch(old, new), MERGE_PATCH)
        return answer

    async def _cached_document(self, path: str) -> JSON:
        if path not in self._documents:
            self._documents[path] = await self.get(path)
        return self._documents[path]

    async def _send(self, method: str, path: str, body: JSON, content_type: str, **params: str) -> Response:
        # A dry run stores nothing, so it skips the check for leadership (the fence).
        params |= {"dryRun": "All", "fieldManager": self._manager}
        return await self._connection.request(
            method, path, params=params, body=msgspec.json.encode(body), content_type=content_type, fenced=False
        )


def warnings_of(answer: Response) -> list[str]:
    """Return the texts of the Warning headers."""
    escaped_texts = []
    for header in answer.warnings:
        escaped_texts += _WARNING.findall(header)
    return [_BACKSLASH_ESCAPE.sub(r"\1", text) for text in escaped_texts]


def _body_or_empty(answer: Response) -> JSON:
    """Return the body of a response, or an empty dict for a 404."""
    return {} if answer.code == HTTPStatus.NOT_FOUND else decode_json_response(answer)


def _api_root(manifest: JSON) -> str:
    """Return the URL path of the manifest's API group and version, such as `/apis/apps/v1`."""
    group, _, version = manifest["apiVersion"].rpartition("/")
    if not group:
        return f"/api/{_quote_segment(version)}"
    return f"/apis/{_quote_segment(group)}/{_quote_segment(version)}"


def _quote_segment(text: str) -> str:
    """Quote text for one segment of a URL path, including any slash in it."""
    return quote(text, safe="")
