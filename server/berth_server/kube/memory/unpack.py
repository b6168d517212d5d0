"""Converts documents to objects: flattens lists, validates metadata, and normalizes objects for the store.

An error names the file, the object and the field. Specs are validated later, by the adapters in the `kinds` package.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from berth.manifests.documents import Document
from berth.manifests.exact import InexactError, plain
from berth.manifests.faults import shown
from berth.manifests.metadata import no_texts, with_texts
from berth_server.kube.memory.documents import ManifestError
from berth_server.kube.scheme import Scheme
from berth_server.objects.decode import DecodeError
from berth_server.objects.followed import Api
from berth_server.objects.resources import Resource
from berth_server.objects.timestamps import parse_time

JSON = dict[str, Any]
_DEFAULT_NAMESPACE: Final = "default"


@dataclass(frozen=True, slots=True)
class Found:
    """An object from a manifest."""

    place: str
    """The file and document, for messages."""
    kind: str
    """The kind, as `Scheme.store_name` returns it."""
    namespace: str
    name: str
    raw: JSON
    """The JSON, with the default namespace filled in."""
    resource: Resource | None
    """The decoded object, or None for a kind that Berth does not decode."""

    @property
    def title(self) -> str:
        """The kind, namespace and name, for messages."""
        return _title(self.kind, self.namespace, self.name)

    def fault(self, problem: str) -> ManifestError:
        """Return an error about this object."""
        return ManifestError(f"{self.place}: {self.title}: {problem}")


def unpack(document: Document, scheme: Scheme) -> Iterator[Found]:
    """Yield the object in a document, or the items of a List such as `kubectl get` prints. Raises ManifestError."""
    try:
        yield from _unpack(document.where, document.value, scheme)
    except RecursionError:
        raise ManifestError(f"{document.where}: is nested too deeply, or contains itself") from None


def _unpack(where: str, value: Any, scheme: Scheme) -> Iterator[Found]:
    if not isinstance(value, dict):
        raise ManifestError(f"{where}: {_type(value)} is not a Kubernetes object")
    kind = _text(value, "kind", where)
    if not kind:
        raise ManifestError(f"{where}: kind is missing")
    if kind != "List" and not (kind.endswith("List") and "items" in value):
        yield _found(where, kind, value, scheme)
        return
    items = value.get("items")
    if items is None:
        return
    if not isinstance(items, list):
        raise ManifestError(f"{where}: {kind}: items must be a list, not {_type(items)}")
    # The items of a typed list from the API server omit apiVersion and kind.
    implied = {} if kind == "List" else {"apiVersion": value.get("apiVersion"), "kind": kind.removesuffix("List")}
    for index, item in enumerate(items):
        whole = {**implied, **item} if isinstance(item, dict) else item
        yield from _unpack(f"{where}, items[{index}]", whole, scheme)


def _found(where: str, kind: str, value: JSON, scheme: Scheme) -> Found:
    metadata = value.get("metadata")
    name = _text(metadata, "name", f"{where}: {kind}: metadata") if isinstance(metadata, dict) else ""
    if not name or not isinstance(metadata, dict):
        raise ManifestError(f"{where}: {kind}: metadata.name is missing")
    _text(value, "apiVersion", f"{where}: {_title(kind, '', name)}")
    kind = scheme.store_name(value)
    if kind not in scheme.followed:
        for known in scheme.followed.values():
            if kind.strip().lower() in (known.kind.lower(), known.api.plural):
                raise ManifestError(f"{where}: {_title(kind, '', name)}: kind must be written {known.kind}")
    namespace = _namespace(where, scheme.api(kind), name, metadata)
    title = _title(kind, namespace, name)
    _text(metadata, "uid", f"{where}: {title}: metadata")
    created = _text(metadata, "creationTimestamp", f"{where}: {title}: metadata")
    if created and parse_time(created) is None:
        raise ManifestError(f"{where}: {title}: metadata.creationTimestamp {created!r} is not an RFC 3339 time")
    try:
        raw = plain({**value, "metadata": _completed(metadata, namespace)})
    except InexactError as error:
        raise ManifestError(f"{where}: {title}: {shown(str(error))}") from None
    return Found(where, kind, namespace, name, raw, _decoded(where, title, kind, raw, scheme))


def _completed(metadata: JSON, namespace: str) -> JSON:
    return with_texts({**metadata, "namespace": namespace} if namespace else metadata)


def _namespace(where: str, api: Api, name: str, metadata: JSON) -> str:
    kind = api.name
    namespace = _text(metadata, "namespace", f"{where}: {_title(kind, '', name)}: metadata")
    if api.namespaced:
        return namespace or _DEFAULT_NAMESPACE
    if namespace:
        raise ManifestError(
            f"{where}: {_title(kind, '', name)}: metadata.namespace must be empty, a {kind} is cluster-scoped"
        )
    return ""


def _decoded(where: str, title: str, kind: str, raw: JSON, scheme: Scheme) -> Resource | None:
    if kind not in scheme.decoder:
        return None
    for field, value in no_texts(raw["metadata"]):
        raise ManifestError(f"{where}: {title}: metadata.{shown(field)} must be a string, not {_type(value)}")
    try:
        return scheme.decoder.decode(kind, msgspec.json.encode(raw))
    except DecodeError as error:
        raise ManifestError(f"{where}: {shown(str(error))}") from None


def _text(mapping: JSON, field: str, path: str) -> str:
    """Return a string field, or an empty string if it is absent or null. Raises ManifestError for other types."""
    value = mapping.get(field)
    if value is None or isinstance(value, str):
        return value or ""
    separator = "." if path.endswith("metadata") else ": "
    raise ManifestError(f"{path}{separator}{field} must be a string, not {_type(value)}")


def _title(kind: str, namespace: str, name: str) -> str:
    return shown(f"{kind} {namespace}/{name}" if namespace else f"{kind} {name}")


def _type(value: Any) -> str:
    match value:
        case dict():
            return "a mapping"
        case list():
            return "a list"
        case str():
            return "a string"
        case bool():
            return "a boolean"
        case int() | float():
            return "a number"
    return f"a {type(value).__name__}"
