"""One object as the loader has read it from a file, before it is merged with the other files and stored."""

from typing import Any, Final

import msgspec

from berth.manifests.faults import shown
from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.verbatim import Verbatim
from berth_server.kube.scheme import Scheme
from berth_server.objects.resources import Resource

JSON = dict[str, Any]
DEFAULT_NAMESPACE: Final = "default"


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
