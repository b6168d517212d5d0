"""One object as the loader has read it from a file, before it is merged with the other files and stored."""

from typing import Any, Final

import msgspec
from msgspec.structs import force_setattr

from berth.manifests.faults import shown
from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.scheme import Scheme
from berth_server.objects.decode import Decoder
from berth_server.objects.resources import Resource

JSON = dict[str, Any]
DEFAULT_NAMESPACE: Final = "default"


class Verbatim(msgspec.Struct, gc=False):
    """An object from a file that is known to decode, kept as a view of the file's bytes to save time and memory.

    Four steps change or use a `Verbatim`, in this order:

    1. `unpack` decodes the object to validate it, and keeps that struct in `decoded`.
    2. `manifests` fills in a missing `uid` and `created`.
    3. One store takes the object over, and sets `version`.
    4. `resource` hands out the struct, usually to the store's first list. So most objects are decoded only once.

    The first write to the object replaces the `Verbatim` in the store with encoded JSON.

    `source` is the JSON from the file. The namespace, UID, creation time and version here override the source's.
    """

    kind: str
    """The kind, as `Scheme.store_name` returns it."""
    type_meta: dict[str, Any]
    """The apiVersion and kind, which the items of a typed list omit."""
    source: msgspec.Raw
    namespace: str
    name: str
    uid: str
    created: str
    decoded: Resource | None = None
    """The struct from the validation, until `resource` hands it out."""
    version: int = 0

    @property
    def json(self) -> bytes:
        """The whole object, encoded."""
        return msgspec.json.encode(self.whole())

    def whole(self) -> dict[str, Any]:
        """Return the whole object."""
        raw = msgspec.json.decode(self.source)
        overrides = {
            "namespace": self.namespace,
            "uid": self.uid,
            "creationTimestamp": self.created,
            "resourceVersion": str(self.version or ""),  # the version is 0 until a store has the object
        }
        known_overrides = {field: value for field, value in overrides.items() if value}
        return {**raw, **self.type_meta, "metadata": raw["metadata"] | known_overrides}

    def resource(self, decoder: Decoder) -> Resource:
        """Return the object as a struct that no other caller has: `decoded` the first time, and then a new one."""
        resource = self.decoded or decoder.decode(self.kind, self.source)
        self.decoded = None
        metadata = resource.metadata
        # The struct is frozen, but nobody else has it yet, so it is changed in place.
        force_setattr(metadata, "namespace", self.namespace)
        force_setattr(metadata, "uid", self.uid)
        force_setattr(metadata, "creation_timestamp", self.created)
        force_setattr(metadata, "resource_version", str(self.version))
        return resource


class ManifestObject(msgspec.Struct, frozen=True, gc=False):
    """An object from a manifest."""

    location: str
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
    """The JSON, with the default namespace filled in. A `Verbatim` is still the bytes of its file."""
    heartbeat: str
    """The time of the last heartbeat, or empty."""

    def whole(self) -> JSON:
        """Return the object as decoded JSON."""
        return self.raw.whole() if isinstance(self.raw, Verbatim) else self.raw

    def source(self) -> bytes:
        """Return the JSON as it was read, which is cheap to search."""
        return bytes(self.raw.source) if isinstance(self.raw, Verbatim) else msgspec.json.encode(self.raw)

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
        return object_title(self.kind, self.namespace, self.name)

    def fault(self, problem: str) -> ManifestError:
        """Return an error about this object."""
        return ManifestError(f"{self.location}: {self.title}: {problem}")


def object_title(kind: str, namespace: str, name: str) -> str:
    """Format `Pod data/train` or `Node a` for messages."""
    return shown(f"{kind} {namespace}/{name}" if namespace else f"{kind} {name}")
