"""Declares which resources Berth watches, which structs they decode into, and the options of each watch.

To *follow* a resource is to list it and then watch it. The adapter for each kind of item (`kinds.pod`, `kinds.run`)
declares the resources that it needs. `kube` follows them, and `placement` applies the events.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace
from enum import Enum
from typing import Any, NamedTuple

from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import Resource


class Api(Frozen):
    """The API endpoint of one resource.

    `group` is empty for the core API. `plural` is empty if the resource is never requested from an API server.
    """

    name: str
    """The name under which a store keeps the objects: their kind, in some cases followed by the API group."""
    group: str = ""
    version: str = "v1"
    plural: str = ""
    namespaced: bool = True
    has_status: bool = True
    """Whether `status` can be written only through the status subresource."""
    merges_conditions: bool = False
    """Whether a patch merges conditions by type instead of replacing the list. This is true of built-in resources."""

    @property
    def resource(self) -> str:
        """The resource's name in RBAC rules and messages: `runs.kruntimes.io`, `pods`."""
        return f"{self.plural}.{self.group}" if self.group else self.plural

    @property
    def root(self) -> str:
        """The URL path of its group and version."""
        return f"/apis/{self.group}/{self.version}" if self.group else f"/api/{self.version}"

    def path(self, namespace: str = "", name: str = "") -> str:
        """Return the URL path of an object, or of the collection if `name` is empty.

        Without `namespace`, the collection spans all namespaces.
        """
        scope = f"{self.root}/namespaces/{namespace}" if namespace else self.root
        collection = f"{scope}/{self.plural}"
        return f"{collection}/{name}" if name else collection


class Role(Enum):
    """The part that a resource's objects play in scheduling."""

    ITEM = "item"
    CANDIDATE = "candidate"
    RELATED = "related"
    GROUP = "group"
    """A PodGroup or CompositePodGroup. No adapter owns groups, because both Pods and Runs may be members."""


class Absence(Enum):
    """Why a resource counts as empty although it could not be listed."""

    NOT_SERVED = "NotServed"
    """The cluster has no such API, so it has no such objects."""
    FORBIDDEN = "Forbidden"
    """Berth may not list it. Objects may exist, so answers that depend on them get a caveat."""
    OTHER_VERSION = "OtherVersion"
    """The cluster serves it only in a version that Berth cannot read. Answers get the same caveats."""
    UNAVAILABLE = "Unavailable"
    """Its list fails or hangs. Answers get the same caveats."""
    UNDECODABLE = "Undecodable"
    """One of its objects cannot be decoded, and may hold anything. Answers get the same caveats."""

    @property
    def hides_objects(self) -> bool:
        """Whether the cluster may have such objects."""
        return self is not Absence.NOT_SERVED


class OlderApi(NamedTuple):
    """How an older cluster serves a resource."""

    version: str
    """The API version in which it is served. That may be the declared one."""
    minor: int
    """The minor version of Kubernetes, such as 33."""


def no_heartbeat(_resource: Any) -> str | None:
    """Return None. This is the default `Followed.heartbeat`, for resources without heartbeats."""
    return None


class Followed(Frozen):
    """One resource that a kind lists and watches."""

    api: Api
    struct: type[Resource]
    role: Role
    selector: str = ""
    """The label selector of the list and the watch. Empty selects all objects."""
    metadata_only: bool = False
    """Whether to request only the metadata, which saves transferring fields that Berth would skip."""
    heartbeat: Callable[[Any], str | None] = no_heartbeat
    """Returns the RFC 3339 timestamp of an object's last heartbeat."""
    addon: bool = False
    """Whether a cluster may lack this API. The resource then counts as empty."""
    limitation: str = ""
    """A description of what Berth cannot do if it may not list the resource.

    If this is empty, Berth does not start without the right to list the resource.
    """
    writes: tuple[tuple[str, str], ...] = ()
    """The rights that Berth needs to write the resource before a bind, as (verb, subresource) pairs.

    An empty subresource means the object itself. A new leader waits for the watch of such a resource to catch up, so
    that it sees what the previous leader has written.
    """
    write_limitation: str = ""
    """A description of what Berth cannot do without the rights in `writes`."""
    older_versions: tuple[str, ...] = ()
    """The other API versions that `struct` can decode, newest first. They are read, but never written."""
    complete_since: int = 0
    """The first minor version of Kubernetes in which all that Berth does with the resource is on by default."""

    def reads(self, version: str) -> bool:
        """Whether `struct` can decode an API version."""
        return version in (self.api.version, *self.older_versions)

    def served_as(self, older: OlderApi | None) -> Api:
        """Return the endpoint to read: `api`, in the version of `older` if the cluster serves the resource that way."""
        return self.api if older is None else replace(self.api, version=older.version)

    @property
    def optional(self) -> bool:
        """Whether Berth works without the right to list the resource."""
        return bool(self.limitation)

    @property
    def kind(self) -> str:
        """The name under which a store keeps these objects."""
        return self.api.name


def merged(every: Iterable[Followed]) -> dict[str, Followed]:
    """Merge the declarations of each resource into one that satisfies them all. Return the results by `kind`.

    For example, Pods are the items of one kind, and some Pods are the candidates of Runs. One watch serves both.
    Raises TypeError if a resource is declared with two structs and neither is a subclass of the other.
    """
    by_kind: dict[str, Followed] = {}
    for wanted in every:
        earlier = by_kind.get(wanted.kind)
        by_kind[wanted.kind] = wanted if earlier is None else _merge_pair(earlier, wanted)
    return by_kind


def _merge_pair(first: Followed, second: Followed) -> Followed:
    """Return a declaration that watches all that either one needs, with the struct that has more fields."""
    if not issubclass(first.struct, second.struct):
        first, second = second, first
    if not issubclass(first.struct, second.struct):
        structs = f"{first.struct.__name__} and as {second.struct.__name__}"
        raise TypeError(f"{first.kind} is read as {structs}: one must subclass the other")
    # With different selectors, the watch takes all objects.
    selector = first.selector if first.selector == second.selector else ""
    heartbeat = first.heartbeat if second.heartbeat is no_heartbeat else second.heartbeat
    # The resource stays optional only if both can do without it.
    limitation = ""
    if first.optional and second.optional:
        limitation = ", and ".join(dict.fromkeys([first.limitation, second.limitation]))
    is_metadata_only = first.metadata_only and second.metadata_only
    return replace(
        first,
        selector=selector,
        metadata_only=is_metadata_only,
        heartbeat=heartbeat,
        writes=first.writes or second.writes,
        write_limitation=first.write_limitation or second.write_limitation,
        addon=first.addon and second.addon,
        limitation=limitation,
    )
