"""Finds the objects in a document, which may be one object, a list such as a PodList, or an array of objects.

A large cluster has many thousands of objects, so there are two paths. The fast path decodes raw JSON straight into the
struct that Berth needs, and keeps the bytes. An object that fails there, or that is parsed already, takes the slow
path, `validate_object`, whose errors name the field.

Two arguments recur:

- `where` is the file and document for messages, such as `pods.yaml: document 1, items[3]`.
- `implied` has the apiVersion and kind for objects that omit them, as the items of a PodList do. It may be empty.

A *store name* is the kind under which the store keeps an object. A *usual* type is one that may take the fast path.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec

from berth.manifests.documents import documents
from berth.manifests.exact import InexactError, plain
from berth.manifests.faults import Fault, shown
from berth.manifests.metadata import with_nulls_as_empty_strings
from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.manifest_object import DEFAULT_NAMESPACE, JSON, ManifestObject, Verbatim, object_title
from berth_server.kube.memory.misspellings import fix_for_misspelled_type, may_need_type
from berth_server.kube.scheme import Scheme
from berth_server.objects.decode import DecodeError
from berth_server.objects.followed import Api
from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import Resource
from berth_server.objects.timestamps import parse_time

_TYPE_FIRST: Final = re.compile(rb'\{\s*"apiVersion": ?"([\w./-]+)",\s*"kind": ?"(\w+)"')
"""kubectl prints these fields first, which saves a pass over the object."""
_LARGE_FLOAT: Final = re.compile(rb":\s*-?(?:\d[\d.]*[eE]|\d{16,}\.)")
"""A number that a float may not hold exactly. Its object takes the slow path, which checks that."""
_UNUSUAL_TIME: Final = re.compile(
    rb'Time(?:stamp)?"\s*:\s*"(?![12]\d{3}-(?!02-29|02-3|0[469]-31|11-31)(?:0[1-9]|1[0-2])-(?:0[1-9]|[12]\d|3[01])'
    rb'T(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:\.\d{1,9})?Z")'
)
"""A time that is not surely valid. Its object takes the slow path too."""
_TIME_FIELDS: Final = ("lastProbeTime", "lastTransitionTime", "startTime", "allocationTimestamp")
"""The times in a status on which a placement can depend."""
_resources: Final = msgspec.json.Decoder(Resource)


class _Type(msgspec.Struct, rename="camel", gc=False):
    api_version: str | None = None
    kind: str | None = None


_types: Final = msgspec.json.Decoder(_Type)


class _UsualType(Frozen):
    """A type whose objects may take the fast path."""

    store_name: str
    type_meta: JSON
    """The fields `apiVersion` and `kind`."""
    is_namespaced: bool


class Unpacker:
    """Finds the objects in the documents of one cluster."""

    def __init__(self, scheme: Scheme, skip: Callable[[str], None]) -> None:
        """`skip` is called with the problem of each damaged object that Berth does not need."""
        self._scheme = scheme
        self._skip = skip
        self.listed_kinds: set[str] = set()
        """The kinds of which a typed list was read. If such a list is empty, the cluster has no such objects."""
        self._usual_types: dict[tuple[str, str], _UsualType | None] = {}
        """The results of `_classify_type`, by apiVersion and kind."""

    def unpack(self, where: str, document: Any, implied: JSON) -> Iterator[ManifestObject]:
        """Yield the object in a document, or the items of a List or an array. Raises ManifestError."""
        try:
            if _is_array_of_mappings(document):
                yield from self._unpack_value(where, {"kind": "List", "items": document}, implied)
            else:
                yield from self._unpack_value(where, document, implied)
        except RecursionError:
            raise ManifestError(f"{where}: is nested too deeply, or contains itself") from None

    def _unpack_value(self, where: str, value: Any, implied: JSON) -> Iterator[ManifestObject]:
        if not isinstance(value, msgspec.Raw):
            yield from self._unpack_parsed(where, value, implied)
        elif manifest := self._try_fast_path(where, value, implied):
            yield manifest
        else:
            yield from self._unpack_parsed(where, _parse_json(where, value), implied)

    # --- the slow path --------------------------------------------------------------------------------------------

    def _unpack_parsed(self, where: str, value: Any, implied: JSON) -> Iterator[ManifestObject]:
        if not isinstance(value, dict):
            raise ManifestError(f"{where}: {describe_type(value)} is not a Kubernetes object")
        manifest = _with_implied_type(value, implied)
        kind = read_text(manifest, "kind", where)
        if not kind:
            raise ManifestError(f"{where}: kind is missing")

        if kind == "List" or (kind.endswith("List") and "items" in manifest):
            yield from self._unpack_list(where, kind, manifest, implied)
            return

        try:
            yield validate_object(where, kind, manifest, self._scheme)
        except ManifestError as error:
            api_version = str(manifest.get("apiVersion") or "")
            if may_need_type(self._scheme, api_version, kind):
                raise
            self._skip(str(error))

    def _unpack_list(self, where: str, kind: str, manifest: JSON, implied: JSON) -> Iterator[ManifestObject]:
        item_type = implied
        if kind != "List":
            item_type = {"apiVersion": manifest.get("apiVersion"), "kind": kind.removesuffix("List")}
        if item_type:
            self.listed_kinds.add(self._scheme.store_name(item_type))

        items = manifest.get("items")
        if not isinstance(items, list | None):
            raise ManifestError(f"{where}: {kind}: items must be a list, not {describe_type(items)}")
        for index, item in enumerate(items or ()):
            yield from self._unpack_value(f"{where}, items[{index}]", item, item_type)

    # --- the fast path --------------------------------------------------------------------------------------------

    def _try_fast_path(self, where: str, source: msgspec.Raw, implied: JSON) -> ManifestObject | None:
        """Decode an object without building its JSON. Return None if anything about the object is unusual."""
        scheme = self._scheme
        try:
            usual_type = self._usual_type_of(source, implied)
            if usual_type is None:
                return None
            kind = usual_type.store_name
            has_own_struct = kind in scheme.decoder  # of any other kind, only the metadata is decoded
            resource = scheme.decoder.decode(kind, source) if has_own_struct else _resources.decode(source)
        except (ValueError, msgspec.DecodeError, RecursionError):
            return None

        metadata = resource.metadata
        name = metadata.name
        uid = metadata.uid
        created = metadata.creation_timestamp or ""
        version = metadata.resource_version
        if not name or (metadata.namespace and not usual_type.is_namespaced):
            return None
        # An API server has checked an object that has a version.
        if not version and _LARGE_FLOAT.search(source):
            return None
        # People edit the times even of such an object, to make a heartbeat fresh.
        if _UNUSUAL_TIME.search(source):
            return None

        namespace = ""
        if usual_type.is_namespaced:
            namespace = metadata.namespace or DEFAULT_NAMESPACE
        verbatim = Verbatim(kind, usual_type.type_meta, source, namespace, name, uid, created)
        heartbeat = ""
        if has_own_struct:
            verbatim.decoded = resource
            heartbeat = scheme.followed[kind].heartbeat(resource) or ""
        return ManifestObject(where, kind, namespace, name, uid, created, version, verbatim, heartbeat)

    def _usual_type_of(self, source: msgspec.Raw, implied: JSON) -> _UsualType | None:
        """Read the type of an object. Return None if objects of that type need the slow path."""
        if leading_fields := _TYPE_FIRST.match(source):
            api_version = leading_fields[1].decode()
            kind = leading_fields[2].decode()
        else:
            stated = _types.decode(source)
            api_version = stated.api_version or implied.get("apiVersion", "")
            kind = stated.kind or implied.get("kind", "")

        key = (api_version, kind)
        if key not in self._usual_types:
            self._usual_types[key] = self._classify_type(api_version, kind)
        return self._usual_types[key]

    def _classify_type(self, api_version: str, kind: str) -> _UsualType | None:
        """Return None if the kind is missing, is that of a list, or is misspelled."""
        type_meta = {"apiVersion": api_version, "kind": kind} if api_version else {"kind": kind}
        store_name = self._scheme.store_name(type_meta)
        if not kind or kind.endswith("List") or fix_for_misspelled_type(self._scheme, type_meta):
            return None
        return _UsualType(store_name, type_meta, self._scheme.api(store_name).namespaced)


def _is_array_of_mappings(document: Any) -> bool:
    return isinstance(document, list) and all(isinstance(entry, dict) for entry in document)


def _parse_json(where: str, source: msgspec.Raw) -> Any:
    document = next(documents("", bytes(source), json_only=True, unique_keys=False), None)
    if isinstance(document, Fault):
        raise ManifestError(f"{where}: {document.problem}")
    return None if document is None else document.value


def _with_implied_type(manifest: JSON, implied: JSON) -> JSON:
    """Fill in the kind and apiVersion that the enclosing list or the file's name implies."""
    completed = dict(manifest)
    # A document without a kind, but with items, is a list of the implied kind.
    if implied and not completed.get("kind") and "items" in completed:
        completed["kind"] = "List"

    own_kind = completed.get("kind")
    if own_kind and own_kind != implied.get("kind"):
        return completed
    for field, implied_value in implied.items():
        if implied_value and not completed.get(field):
            completed[field] = implied_value
    return completed


# --- checking a parsed object field by field --------------------------------------------------------------------------


def validate_object(where: str, kind: str, manifest: JSON, scheme: Scheme) -> ManifestObject:
    """Check a parsed object whose field `kind` has that value, and return it in the form that the store needs.

    Only the type, the metadata and the shape of the object are checked. Specs are validated later, by the adapters in
    the `kinds` package. Raises ManifestError.

    In the functions below, `subject` is `where` with the object, as in `pods.yaml: document 1: Pod data/train`.
    """
    name = _read_name(f"{where}: {kind}", manifest)
    _check_type(f"{where}: {object_title(kind, '', name)}", manifest, scheme)

    store_name = scheme.store_name(manifest)
    metadata = manifest["metadata"]
    namespace = _read_namespace(where, scheme.api(store_name), name, metadata)
    subject = f"{where}: {object_title(store_name, namespace, name)}"
    uid = read_text(metadata, "uid", f"{subject}: metadata")
    created = _read_creation_time(subject, metadata)

    raw = _normalize(subject, manifest, namespace)
    if store_name in scheme.decoder:
        _check_time(subject, "metadata.deletionTimestamp", metadata.get("deletionTimestamp"))
        _check_times_of_status(subject, raw.get("status"))
    version = str(metadata.get("resourceVersion") or "")
    heartbeat = _decode_for_heartbeat(where, store_name, raw, scheme)
    return ManifestObject(
        location=where,
        kind=store_name,
        namespace=namespace,
        name=name,
        uid=uid,
        created=created,
        version=version,
        raw=raw,
        heartbeat=heartbeat,
    )


def _read_name(subject: str, manifest: JSON) -> str:
    metadata = manifest.get("metadata")
    name = read_text(metadata, "name", f"{subject}: metadata") if isinstance(metadata, dict) else ""
    if not name:
        raise ManifestError(f"{subject}: metadata.name is missing")
    return name


def _check_type(subject: str, manifest: JSON, scheme: Scheme) -> None:
    read_text(manifest, "apiVersion", subject)  # this only checks that the field is a string
    if fix := fix_for_misspelled_type(scheme, manifest):
        raise ManifestError(f"{subject}: {fix}")


def _read_namespace(where: str, api: Api, name: str, metadata: JSON) -> str:
    subject = f"{where}: {object_title(api.name, '', name)}"
    namespace = read_text(metadata, "namespace", f"{subject}: metadata")
    if api.namespaced:
        return namespace or DEFAULT_NAMESPACE
    if namespace:
        raise ManifestError(f"{subject}: metadata.namespace must be empty, a {api.name} is cluster-scoped")
    return ""


def _read_creation_time(subject: str, metadata: JSON) -> str:
    created = read_text(metadata, "creationTimestamp", f"{subject}: metadata")
    _check_time(subject, "metadata.creationTimestamp", created)
    return created


def _check_times_of_status(subject: str, status: object) -> None:
    if not isinstance(status, dict):
        return
    parts = {"status": status, "status.allocation": status.get("allocation")}
    conditions = status.get("conditions")
    if isinstance(conditions, list):
        parts |= {f"status.conditions[{index}]": condition for index, condition in enumerate(conditions)}
    for path, part in parts.items():
        if isinstance(part, dict):
            for field in _TIME_FIELDS:
                _check_time(subject, f"{path}.{field}", part.get(field))


def _check_time(subject: str, path: str, value: object) -> None:
    """Berth would take an unreadable time as unset, and so call a heartbeat stale. The decoder checks the type."""
    if value and isinstance(value, str) and parse_time(value) is None:
        problem = "is not an RFC 3339 time; write it like 2026-01-01T00:00:00Z"
        raise ManifestError(f"{subject}: {path} {shown(repr(value))} {problem}")


def _normalize(subject: str, manifest: JSON, namespace: str) -> JSON:
    """Return the object with its namespace, with "" for each null label or annotation, and with only JSON values."""
    metadata = manifest["metadata"]
    if namespace:
        metadata = {**metadata, "namespace": namespace}
    try:
        normalized: JSON = plain({**manifest, "metadata": with_nulls_as_empty_strings(metadata)})
    except InexactError as error:  # JSON cannot hold some value exactly
        raise ManifestError(f"{subject}: {shown(str(error))}") from None
    return normalized


def _decode_for_heartbeat(where: str, store_name: str, raw: JSON, scheme: Scheme) -> str:
    """Check that an object of a kind that Berth reads can be decoded. Return the time of its last heartbeat, or ""."""
    if store_name not in scheme.decoder:
        return ""
    try:
        resource = scheme.decoder.decode(store_name, msgspec.json.encode(raw))
    except DecodeError as error:
        raise ManifestError(f"{where}: {shown(str(error))}") from None
    return scheme.followed[store_name].heartbeat(resource) or ""


def read_text(mapping: JSON, field: str, path: str) -> str:
    """Return a string field, or an empty string if it is absent or null. Raises ManifestError for other types.

    `path` begins the error's message. It is a `where` or a `subject`, with `: metadata` appended for a field of the
    metadata. Such a field is then named as in `metadata.uid`.
    """
    value = mapping.get(field)
    if value is None or isinstance(value, str):
        return value or ""
    separator = "." if path.endswith("metadata") else ": "
    raise ManifestError(f"{path}{separator}{field} must be a string, not {describe_type(value)}")


def describe_type(value: Any) -> str:
    """Name the type of a parsed value for a message, as in "must be a string, not a list"."""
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
