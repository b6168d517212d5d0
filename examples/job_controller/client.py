"""Sends the typed objects of `berth.workload` through kubernetes-asyncio, whose models lack the newest fields."""

from typing import Any, NamedTuple, TypeAlias, TypeVar

from kubernetes_asyncio.client import ApiClient, ApiException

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


class Client:
    """Reads and writes the objects of one cluster. Each call returns them as stored, or raises ApiError."""

    def __init__(self, api: ApiClient) -> None:
        self._api = api

    async def list(self, kind: type[ObjT], namespace: str) -> list[ObjT]:
        """List all objects of a kind in a namespace."""
        found = await self._call("GET", kind, namespace)
        return [from_json(kind, item) for item in found["items"]]

    async def get(self, kind: type[ObjT], namespace: str, name: str) -> ObjT:
        """Get one object. Raises NotFound."""
        return from_json(kind, await self._call("GET", kind, namespace, name))

    async def create(self, obj: ObjT) -> ObjT:
        """Create an object in the namespace that its metadata names. Raises Conflict if the name is taken."""
        return from_json(type(obj), await self._call("POST", type(obj), obj.metadata.namespace, body=to_json(obj)))

    async def replace(self, obj: ObjT) -> ObjT:
        """Update an object that was derived from the stored one. Raises Conflict if that has changed since."""
        kind, metadata = type(obj), obj.metadata
        return from_json(kind, await self._call("PUT", kind, metadata.namespace, metadata.name, to_json(obj)))

    async def _call(self, method: str, kind: type[ObjT], namespace: str, name: str = "", body: Any = None) -> Any:
        resource = RESOURCES[kind]
        collection = f"{resource.prefix}/namespaces/{{namespace}}/{resource.plural}"
        try:
            answer = await self._api.call_api(
                collection + ("/{name}" if name else ""),
                method,
                path_params={"namespace": namespace or "default", "name": name},
                body=body,
                auth_settings=["BearerToken"],
                response_types_map={200: "object", 201: "object"},
                _return_http_data_only=True,
                _request_timeout=10,
            )
        except ApiException as error:
            raise error_of(error.status, error.body) from None
        if not isinstance(answer, dict):
            raise ApiError(502, "the answer is no JSON object")
        return answer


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
