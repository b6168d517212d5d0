"""The controller's interface to the API server: four verbs on typed objects. You can plug in your own client.

The tests implement it in memory, and `http_client` implements it over HTTP.
"""

from typing import Any, NamedTuple, Protocol, TypeAlias, TypeVar

from berth.workload import CompositePodGroup, PodGroup, Workload, normalise, read_part, write, write_part
from berth.workload.models import Pod

AnyObject: TypeAlias = Workload | PodGroup | CompositePodGroup | Pod
ObjT = TypeVar("ObjT", bound=AnyObject)


class ApiError(Exception):
    """The API server rejected a request. `code` is the HTTP status."""

    def __init__(self, code: int, message: str) -> None:
        self.code = code
        super().__init__(f"{code}: {message}")


class NotFound(ApiError):  # noqa: N818 - the name of the answer
    """There is no such object."""


class Conflict(ApiError):  # noqa: N818 - the name of the answer
    """The name is taken, or the object changed since it was read. Retry later."""


def error_of(code: int, message: str) -> ApiError:
    """Return the exception for an HTTP status."""
    return {404: NotFound, 409: Conflict}.get(code, ApiError)(code, message)


class Client(Protocol):
    """Reads and writes the objects of one cluster. Every call returns objects as the API server stored them."""

    def list(self, kind: type[ObjT], namespace: str) -> list[ObjT]:
        """List all objects of a kind in a namespace."""

    def get(self, kind: type[ObjT], namespace: str, name: str) -> ObjT:
        """Get one object.

        Raises:
            NotFound: the object does not exist.
        """

    def create(self, obj: ObjT) -> ObjT:
        """Create an object in the namespace that its metadata names.

        Raises:
            Conflict: the name is taken.
            ApiError: the API server rejected the object.
        """

    def replace(self, obj: ObjT) -> ObjT:
        """Update an object. Derive `obj` from the stored object, so that it has the stored resourceVersion.

        Raises:
            Conflict: the object changed since it was read.
            ApiError: the API server rejected the update.
        """


class Resource(NamedTuple):
    """The REST path of a kind, and the API version in which it is written."""

    prefix: str
    plural: str
    version: str


RESOURCES: dict[type[Any], Resource] = {
    Workload: Resource("/apis/scheduling.k8s.io/v1beta1", "workloads", "v1beta1"),
    PodGroup: Resource("/apis/scheduling.k8s.io/v1beta1", "podgroups", "v1beta1"),
    CompositePodGroup: Resource("/apis/scheduling.k8s.io/v1beta1", "compositepodgroups", "v1beta1"),
    Pod: Resource("/api/v1", "pods", "v1"),
}


def to_json(obj: AnyObject) -> dict[str, Any]:
    """Encode an object as a request body."""
    if isinstance(obj, Pod):
        return {"apiVersion": "v1", "kind": "Pod", **write_part(obj)}
    return write(obj, RESOURCES[type(obj)].version)


def from_json(kind: type[ObjT], body: dict[str, Any]) -> ObjT:
    """Decode an object from a response. `kind` is needed because the items of a list have no `kind` field."""
    bare = {name: value for name, value in body.items() if name not in ("apiVersion", "kind")}
    version = RESOURCES[kind].prefix.removeprefix("/apis/")
    named = {"apiVersion": version, "kind": kind.__name__, **bare}
    obj = read_part(Pod, bare, unknown="keep") if issubclass(kind, Pod) else normalise(named, unknown="keep")
    if not isinstance(obj, kind):
        raise TypeError(f"a {kind.__name__} was asked for, not a {type(obj).__name__}")
    return obj
