"""An object from a file that is known to decode, kept as a view of the file's bytes to save time and memory.

Four steps change or use a `Verbatim`, in this order:

1. `unpack` decodes the object to validate it, and keeps that struct in `decoded`.
2. `completion` fills in a missing `uid` and `created`.
3. One store takes the object over, and sets `version`.
4. `resource` hands out the struct, usually to the store's first list. So most objects are decoded only once.

The first write to the object replaces the `Verbatim` in the store with encoded JSON.
"""

from typing import Any

import msgspec
from msgspec.structs import force_setattr

from berth_server.objects.decode import Decoder
from berth_server.objects.resources import Resource


class Verbatim(msgspec.Struct, gc=False):
    """`source` is the JSON from the file. The namespace, UID, creation time and version here override the source's.

    The loader fills in those fields, and one store then owns the object.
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
