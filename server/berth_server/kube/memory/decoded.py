"""An object that was decoded straight from a large file. Its full JSON is built only if something asks for it."""

from typing import Any

import msgspec
from msgspec.structs import force_setattr

from berth_server.objects.resources import Resource


class Decoded(msgspec.Struct, gc=False):
    """`source` is the JSON from the file. The namespace, UID, creation time and version here override it.

    The loader fills in those fields, and one store then owns the object.
    """

    kind: str
    """The kind, as `Scheme.store_name` returns it."""
    type_meta: dict[str, Any]
    """The apiVersion and kind, which the items of a typed list omit."""
    source: msgspec.Raw
    resource: Resource | None
    namespace: str
    name: str
    uid: str
    created: str
    version: int = 0

    @property
    def json(self) -> bytes:
        """The whole object, encoded."""
        return msgspec.json.encode(self.whole())

    def whole(self) -> dict[str, Any]:
        """Return the whole object."""
        raw = msgspec.json.decode(self.source)
        own = {
            "namespace": self.namespace,
            "uid": self.uid,
            "creationTimestamp": self.created,
            "resourceVersion": str(self.version or ""),
        }
        return {**raw, **self.type_meta, "metadata": raw["metadata"] | {key: each for key, each in own.items() if each}}

    def take(self) -> Resource | bytes:
        """Hand over the decoded object, so that its memory is freed after use. Later calls return the JSON."""
        resource, self.resource = self.resource, None
        if resource is None:
            return self.json
        metadata = resource.metadata
        force_setattr(metadata, "namespace", self.namespace)
        force_setattr(metadata, "uid", self.uid)
        force_setattr(metadata, "creation_timestamp", self.created)
        force_setattr(metadata, "resource_version", str(self.version))
        return resource
