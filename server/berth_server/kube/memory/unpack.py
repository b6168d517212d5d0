"""Converts documents to objects: flattens lists, validates metadata, and normalizes objects for the store.

There are two paths. On the fast path, `_verbatim` decodes raw JSON straight into the struct that Berth needs. An object
that fails there, or that is parsed already, takes the slow path: `_checked` validates it field by field, and an error
names the file, the object and the field. Specs are validated later, by the adapters in the `kinds` package.

Throughout, `where` is the file and document for messages, such as `pods.yaml: document 1, items[3]`.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec

from berth.manifests.documents import documents
from berth.manifests.exact import InexactError, plain
from berth.manifests.faults import Fault, shown
from berth.manifests.metadata import with_texts
from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.verbatim import Verbatim
from berth_server.kube.scheme import Scheme
from berth_server.objects.decode import DecodeError
from berth_server.objects.followed import Api
from berth_server.objects.resources import Resource
from berth_server.objects.timestamps import parse_time

JSON = dict[str, Any]
_KIND: Final = re.compile(r"[A-Za-z][A-Za-z0-9-]*")
_DEFAULT_NAMESPACE: Final = "default"
_TYPE_FIRST: Final = re.compile(rb'\{\s*"apiVersion": ?"([\w./-]+)",\s*"kind": ?"(\w+)"')
"""kubectl prints these fields first, which saves a pass over the object."""
_LARGE_FLOAT: Final = re.compile(rb":\s*-?(?:\d[\d.]*[eE]|\d{16,}\.)")
"""A number that a float may not hold exactly. Its object takes the slow path, which checks that."""


class _Type(msgspec.Struct, rename="camel", gc=False):
    api_version: str | None = None
    kind: str | None = None


_types: Final = msgspec.json.Decoder(_Type)
_resources: Final = msgspec.json.Decoder(Resource)


class ManifestObject(msgspec.Struct, frozen=True, gc=False):
    """An object from a manifest."""

    place: str
    """The file and document, for messages."""
    kind: str
    """The kind, as `Scheme.store_name` returns it."""
    namespace: str
    name: str
    uid: str
    created: str
    version: str
    """The UID, creationTimestamp and resourceVersion are empty if the manifest has none."""
    raw: JSON | Verbatim
    """The JSON, with the default namespace filled in."""
    heartbeat: str
    """The time of the last heartbeat, or empty."""

    def resource(self, scheme: Scheme) -> Resource | None:
        """Return the decoded object, or None for a kind that Berth does not decode."""
        if self.kind not in scheme.decoder:
            return None
        if isinstance(self.raw, Verbatim):
            return self.raw.resource(scheme.decoder)
        return scheme.decoder.decode(self.kind, msgspec.json.encode(self.raw))

    @property
    def title(self) -> str:
        """The kind, namespace and name, for messages."""
        return _title(self.kind, self.namespace, self.name)

    def fault(self, problem: str) -> ManifestError:
        """Return an error about this object."""
        return ManifestError(f"{self.place}: {self.title}: {problem}")


class Unpacker:
    """Finds the objects in the documents of one cluster."""

    def __init__(self, scheme: Scheme, skip: Callable[[str], None]) -> None:
        """`skip` is called with the problem of each damaged object that Berth does not need."""
        self.scheme = scheme
        self.listed: set[str] = set()
        """The kinds of which a typed list was read. If such a list is empty, the cluster has no such objects."""
        self._skip = skip
        self._kinds: dict[tuple[str, str], tuple[str, JSON, bool] | None] = {}
        """The results of `_kind_of`, by apiVersion and kind."""

    def unpack(self, where: str, value: Any, implied: JSON) -> Iterator[ManifestObject]:
        """Yield the object in a document, or the items of a List or an array. Raises ManifestError.

        `implied` has the apiVersion and kind of objects that omit them.
        """
        try:
            if isinstance(value, list) and all(isinstance(entry, dict) for entry in value):
                value = {"kind": "List", "items": value}
            yield from self._unpack(where, value, implied)
        except RecursionError:
            raise ManifestError(f"{where}: is nested too deeply, or contains itself") from None

    def _item_type(self, of_list: JSON, implied: JSON) -> JSON:
        """Return the apiVersion and kind that a list's items may omit, and record the kind in `listed`.

        For example, the items of a PodList from an API server do not say that they are Pods.
        """
        if of_list["kind"] != "List":
            implied = {"apiVersion": of_list.get("apiVersion"), "kind": of_list["kind"].removesuffix("List")}
        if implied:
            self.listed.add(self.scheme.store_name(implied))
        return implied

    def misspelling(self, value: JSON) -> str:
        """Return the fix if an object would be lost or misread because its type is almost a type that Berth reads.

        For `kind: pod`, the fix is "kind must be written Pod". The result is empty if nothing is wrong.
        """
        # The type is one that Berth watches, so only its version can be wrong.
        if (followed := self.scheme.followed.get(self.scheme.store_name(value))) is not None:
            _, slash, version = (value.get("apiVersion") or "").partition("/")
            if slash and followed.older_versions and not followed.reads(version):
                known = ", ".join((followed.api.version, *followed.older_versions))
                return f"Berth cannot read {value['apiVersion']}; export the object in one of the versions {known}"
            return ""
        kind = value["kind"].strip().lower()
        group = (value.get("apiVersion") or "").rpartition("/")[0]
        for api in (followed.api for followed in self.scheme.followed.values()):
            if kind in (api.name.lower(), api.plural):
                if group in ("", api.group):
                    return f"kind must be written {api.name}"
                # A group with a dot may be another project's, and old clusters have served kinds in `extensions`.
                if "." not in group and group != "extensions":
                    return f"apiVersion must be {api.group}{'/' if api.group else ''}{api.version}"
        return "" if _KIND.fullmatch(value["kind"]) else "kind must consist of ASCII letters and digits"

    def may_need(self, api_version: str, kind: str) -> bool:
        """Whether Berth reads objects or lists of this type, or the type may be a damaged spelling of such a type."""
        named = {"apiVersion": api_version, "kind": kind.removesuffix("List")}
        if self.scheme.is_needed(self.scheme.store_name(named)):
            return True
        # A file may end in the middle of the word, or have it in another case.
        lists = ("List", *(f"{name}List" for name in self.scheme.followed))
        is_cut = any(name.lower().startswith(kind.lower()) for name in lists) and kind not in self.scheme.followed
        return is_cut or bool(self.misspelling(named))

    def _unpack(self, where: str, value: Any, implied: JSON) -> Iterator[ManifestObject]:
        if isinstance(value, msgspec.Raw):
            if verbatim := self._verbatim(where, value, implied):
                yield verbatim
                return
            value = _parsed(where, value)
        if not isinstance(value, dict):
            raise ManifestError(f"{where}: {_type(value)} is not a Kubernetes object")
        value = _with_implied_type(value, implied)
        kind = _text(value, "kind", where)
        if not kind:
            raise ManifestError(f"{where}: kind is missing")
        if kind == "List" or (kind.endswith("List") and "items" in value):
            yield from self._unpack_list(where, kind, value, implied)
            return
        try:
            yield _checked(where, kind, value, self)
        except ManifestError as error:
            if self.may_need(str(value.get("apiVersion") or ""), kind):
                raise
            self._skip(str(error))

    def _unpack_list(self, where: str, kind: str, value: JSON, implied: JSON) -> Iterator[ManifestObject]:
        items = value.get("items")
        of_items = self._item_type(value, implied)
        if not isinstance(items, list | None):
            raise ManifestError(f"{where}: {kind}: items must be a list, not {_type(items)}")
        for index, item in enumerate(items or ()):
            yield from self._unpack(f"{where}, items[{index}]", item, of_items)

    def _verbatim(self, where: str, source: msgspec.Raw, implied: JSON) -> ManifestObject | None:
        """The fast path: decode an object without building its JSON. Return None if anything about it is unusual."""
        try:
            if (known := self._kind_of(source, implied)) is None:
                return None
            kind, type_meta, is_namespaced = known
            is_read = kind in self.scheme.decoder
            resource = self.scheme.decoder.decode(kind, source) if is_read else _resources.decode(source)
        except (ValueError, msgspec.DecodeError, RecursionError):
            return None
        metadata = resource.metadata
        created = metadata.creation_timestamp or ""
        version = metadata.resource_version
        if not metadata.name or (metadata.namespace and not is_namespaced):
            return None
        # An API server has checked an object that has a version.
        if not version and _needs_checks(source, created):
            return None
        namespace = metadata.namespace or (_DEFAULT_NAMESPACE if is_namespaced else "")
        name = metadata.name
        uid = metadata.uid
        heartbeat = self.scheme.followed[kind].heartbeat(resource) if is_read else None
        verbatim = Verbatim(kind, type_meta, source, namespace, name, uid, created, resource if is_read else None)
        return ManifestObject(where, kind, namespace, name, uid, created, version, verbatim, heartbeat or "")

    def _kind_of(self, source: msgspec.Raw, implied: JSON) -> tuple[str, JSON, bool] | None:
        """Return an object's store name, its apiVersion and kind, and whether it has a namespace.

        Return None if the object needs the slow path: it has no kind, is a list, or has a misspelled type.
        """
        if first := _TYPE_FIRST.match(source):
            key = first[1].decode(), first[2].decode()
        else:
            given = _types.decode(source)
            key = given.api_version or implied.get("apiVersion", ""), given.kind or implied.get("kind", "")
        if key not in self._kinds:
            api_version, kind = key
            type_meta = {"apiVersion": api_version, "kind": kind} if api_version else {"kind": kind}
            name = self.scheme.store_name(type_meta)
            is_usual = kind and not kind.endswith("List") and not self.misspelling(type_meta)
            self._kinds[key] = (name, type_meta, self.scheme.api(name).namespaced) if is_usual else None
        return self._kinds[key]


def _parsed(where: str, source: msgspec.Raw) -> Any:
    document = next(documents("", bytes(source), json_only=True, unique_keys=False), None)
    if isinstance(document, Fault):
        raise ManifestError(f"{where}: {document.problem}")
    return None if document is None else document.value


def _checked(where: str, kind: str, value: JSON, unpacker: Unpacker) -> ManifestObject:
    """The slow path: validate the type and metadata of a parsed object, and decode it. Raises ManifestError."""
    metadata = value.get("metadata")
    scheme = unpacker.scheme
    name = _text(metadata, "name", f"{where}: {kind}: metadata") if isinstance(metadata, dict) else ""
    if not name or not isinstance(metadata, dict):
        raise ManifestError(f"{where}: {kind}: metadata.name is missing")
    # This only checks that the field is a string.
    _text(value, "apiVersion", f"{where}: {_title(kind, '', name)}")
    if fix := unpacker.misspelling(value):
        raise ManifestError(f"{where}: {_title(kind, '', name)}: {fix}")
    kind = scheme.store_name(value)
    namespace = _namespace(where, scheme.api(kind), name, metadata)
    title = _title(kind, namespace, name)
    uid = _text(metadata, "uid", f"{where}: {title}: metadata")
    created = _text(metadata, "creationTimestamp", f"{where}: {title}: metadata")
    if created and parse_time(created) is None:
        raise ManifestError(f"{where}: {title}: metadata.creationTimestamp {created!r} is not an RFC 3339 time")
    try:
        # `plain` converts what the parser has produced to values that JSON can hold exactly.
        raw = plain({**value, "metadata": _completed(metadata, namespace)})
    except InexactError as error:
        raise ManifestError(f"{where}: {title}: {shown(str(error))}") from None
    version = str(metadata.get("resourceVersion") or "")
    resource = _decoded(where, kind, raw, scheme)
    heartbeat = "" if resource is None else scheme.followed[kind].heartbeat(resource) or ""
    return ManifestObject(where, kind, namespace, name, uid, created, version, raw, heartbeat)


def _completed(metadata: JSON, namespace: str) -> JSON:
    """Return the metadata with its namespace, and with "" in place of each null label or annotation."""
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


def _decoded(where: str, kind: str, raw: JSON, scheme: Scheme) -> Resource | None:
    if kind not in scheme.decoder:
        return None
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


def _with_implied_type(value: JSON, implied: JSON) -> JSON:
    """Fill in the kind and apiVersion that the enclosing list or the file's name implies."""
    # A document without a kind, but with items, is a list of the implied kind.
    if implied and not value.get("kind") and "items" in value:
        value = {**value, "kind": "List"}
    if value.get("kind") and value["kind"] != implied.get("kind"):
        return value
    return {**value, **{key: default for key, default in implied.items() if default and not value.get(key)}}


def _needs_checks(source: msgspec.Raw, created: str) -> bool:
    """Whether an object has a malformed creation time, or a number that may have lost digits."""
    if created and not parse_time(created):
        return True
    return _LARGE_FLOAT.search(source) is not None
