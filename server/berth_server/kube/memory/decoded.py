"""An object that was decoded straight from a large file. Its full JSON is built only if something asks for it."""

from typing import Any, Self

import msgspec
from msgspec.structs import replace

from berth_server.objects.resources import Resource


class Decoded(msgspec.Struct, frozen=True, gc=False):
    """`source` is the JSON from the file. The namespace, UID, creation time and version of `resource` override it."""

    kind: str
    """The kind, as `Scheme.store_name` returns it."""
    type_meta: dict[str, Any]
    """The apiVersion and kind, which the items of a typed list omit."""
    source: msgspec.Raw
    resource: Resource

    @property
    def uid(self) -> str:
        """The object's UID."""
        return self.resource.metadata.uid

    @property
    def version(self) -> int:
        """The object's resource version."""
        return self.resource.metadata.version

    @property
    def json(self) -> bytes:
        """The whole object, encoded."""
        return msgspec.json.encode(self.whole())

    def whole(self) -> dict[str, Any]:
        """Return the whole object."""
        raw, metadata = msgspec.json.decode(self.source), self.resource.metadata
        own = {
            "namespace": metadata.namespace,
            "uid": metadata.uid,
            "creationTimestamp": metadata.creation_timestamp,
            "resourceVersion": metadata.resource_version,
        }
        return {**raw, **self.type_meta, "metadata": raw["metadata"] | {key: each for key, each in own.items() if each}}

    def with_metadata(self, **fields: str) -> Self:
        """Return a copy with other values in these fields of the metadata."""
        return replace(self, resource=replace(self.resource, metadata=replace(self.resource.metadata, **fields)))
