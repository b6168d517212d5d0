"""The slow path of loading: checks a parsed object field by field, so that an error can name the field.

Only the type, the metadata and the shape of the object are checked. Specs are validated later, by the adapters in the
`kinds` package. Every function raises ManifestError.

`where` is the file and document for messages, such as `pods.yaml: document 1, items[3]`. `subject` adds the object to
that, as in `pods.yaml: document 1: Pod data/train`.
"""

from typing import Any

import msgspec

from berth.manifests.exact import InexactError, plain
from berth.manifests.faults import shown
from berth.manifests.metadata import with_nulls_as_empty_strings
from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.manifest_object import DEFAULT_NAMESPACE, JSON, ManifestObject, object_title
from berth_server.kube.memory.misspellings import fix_for_misspelled_type
from berth_server.kube.scheme import Scheme
from berth_server.objects.decode import DecodeError
from berth_server.objects.followed import Api
from berth_server.objects.timestamps import parse_time


def validate_object(where: str, kind: str, manifest: JSON, scheme: Scheme) -> ManifestObject:
    """Check a parsed object whose field `kind` has that value, and return it in the form that the store needs."""
    name = _read_name(f"{where}: {kind}", manifest)
    _check_type(f"{where}: {object_title(kind, '', name)}", manifest, scheme)

    store_name = scheme.store_name(manifest)
    metadata = manifest["metadata"]
    namespace = _read_namespace(where, scheme.api(store_name), name, metadata)
    subject = f"{where}: {object_title(store_name, namespace, name)}"
    uid = read_text(metadata, "uid", f"{subject}: metadata")
    created = _read_creation_time(subject, metadata)

    raw = _normalize(subject, manifest, namespace)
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
    if created and parse_time(created) is None:
        raise ManifestError(f"{subject}: metadata.creationTimestamp {created!r} is not an RFC 3339 time")
    return created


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
