"""What a kind asks the edge to follow: which objects, as which struct, and with which care.

A declaration, nothing more: the edge lists and watches, placement applies what comes.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from berth_server.objects.resources import Resource


@dataclass(frozen=True, slots=True)
class Api:
    """Where the API of one resource is. `group` is empty for the core API, `plural` if no server is asked for it."""

    name: str
    group: str = ""
    version: str = "v1"
    plural: str = ""
    namespaced: bool = True
    has_status: bool = True
    """Whether `status` is written through a subresource and through nothing else."""
    merges_conditions: bool = False
    """Whether a patch may name some conditions alone, which are merged by type: so with what Kubernetes itself has."""

    @property
    def resource(self) -> str:
        """Its name in RBAC rules and in sentences: `runs.kruntimes.io`, `pods`."""
        return f"{self.plural}.{self.group}" if self.group else self.plural

    @property
    def root(self) -> str:
        """The URL path of its group and version."""
        return f"/apis/{self.group}/{self.version}" if self.group else f"/api/{self.version}"

    def path(self, namespace: str = "", name: str = "") -> str:
        """Return the URL path of an object, or of the collection if `name` is empty (everywhere without namespace)."""
        inside = f"/namespaces/{namespace}" if namespace else ""
        return f"{self.root}{inside}/{self.plural}" + (f"/{name}" if name else "")


class Role(Enum):
    """What becomes of the objects of a resource."""

    ITEM = "item"
    CANDIDATE = "candidate"
    RELATED = "related"
    GROUP = "group"
    """It is of no kind of items: members of any kind may name it."""


class Absence(Enum):
    """Why a resource counts as empty although it could not be listed."""

    NOT_SERVED = "NotServed"
    """The cluster has no such API, so it has no such objects."""
    FORBIDDEN = "Forbidden"
    """Berth may not list it. Objects may exist, so answers that depend on them get a caveat."""


def no_heartbeat(_resource: Any) -> str | None:
    """Return the stamp of a resource that gives no heartbeats: none."""
    return None


@dataclass(frozen=True, slots=True)
class Followed:
    """One resource that a kind follows.

    `selector`: the labels that an object must have to be listed and watched; empty: all are. `metadata_only`: only its
    metadata is asked for: the rest would be sent, and skipped. `moderation`: seconds between two looks at a watch that
    brings more than one event in that time. `heartbeat`: the RFC 3339 stamp that tells when an object last gave a sign
    of life.

    `addon`: a cluster may not serve its API, which then counts as empty. `limitation`: what Berth cannot do without the
    right to list it; empty: Berth needs that right to start.
    """

    api: Api
    struct: type[Resource]
    role: Role
    selector: str = ""
    metadata_only: bool = False
    moderation: float = 0.01
    heartbeat: Callable[[Any], str | None] = no_heartbeat
    addon: bool = False
    limitation: str = ""

    @property
    def optional(self) -> bool:
        """Whether Berth works without the right to list it."""
        return bool(self.limitation)

    @property
    def kind(self) -> str:
        """The name under which a store keeps these objects."""
        return self.api.name


def merged(every: Iterable[Followed]) -> dict[str, Followed]:
    """Return how each resource is followed for all who follow it, by its kind: once, and so that everybody is served.

    Raises TypeError if two structs of one resource are such that neither has all that the other has.
    """
    found: dict[str, Followed] = {}
    for wanted in every:
        other = found.get(wanted.kind)
        found[wanted.kind] = wanted if other is None else _merged(other, wanted)
    return found


def _merged(one: Followed, other: Followed) -> Followed:
    if not issubclass(one.struct, other.struct):
        one, other = other, one
    if not issubclass(one.struct, other.struct):
        raise TypeError(f"{one.kind} is read as {one.struct.__name__} and as {other.struct.__name__}: derive one")
    return replace(
        one,
        selector=one.selector if one.selector == other.selector else "",
        metadata_only=one.metadata_only and other.metadata_only,
        moderation=max(one.moderation, other.moderation),
        heartbeat=one.heartbeat if other.heartbeat is no_heartbeat else other.heartbeat,
        addon=one.addon and other.addon,
        limitation=one.limitation if other.optional else "",
    )
