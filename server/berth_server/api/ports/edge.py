"""The interfaces through which the scheduler uses Kubernetes, with their errors and records.

- `Store` lists, watches and changes objects. Each call goes straight to the API server.
- `Writer` is for the writes of items and groups. It sends those of one object to a Store one after another.
- `Lookup` reads objects that are not watched, for explanations.
- `Recorder` emits Events.

The package `kube` implements them, so the scheduler works alike on a real API server and on one in memory.

A *version* is a resourceVersion. A conditional write carries a version, and is applied only if the object still has
that version. The class of a failed write's error says whether the write may have been applied. Only after an
OutcomeUnknownError is that possible, and the write may even land later. For example:

1. The bind of a Pod carries version 7, and times out.
2. A read shows the Pod unbound at version 7. That proves nothing, because the bind may still be on its way.
3. `Writer.invalidate` patches the Pod, also at version 7. Only one of the two writes can be applied, so if the patch
   succeeds, the bind never will.
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from enum import Enum
from typing import Any, Protocol

from msgspec import Raw
from typing_extensions import override

from berth_server.objects.decode import Undecodable
from berth_server.objects.followed import Absence, Api, OlderApi
from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import Identity, Resource
from berth_server.objects.writes import ObjectWrite, StatusPatch, Write


class KubeError(Exception):
    """A failure of the API server or of the connection to it. The subclass determines how it is handled."""

    @property
    def is_unreachable(self) -> bool:
        """Whether no connection was made."""
        return isinstance(self, RefusedError) and self.code == 0


class NotFoundError(KubeError):
    """The object does not exist, or has a different UID (404)."""


class ConflictError(KubeError):
    """The write carried an outdated version (409). Nothing was written."""

    version: int = 0
    """The version that the write carried. The Writer sets it."""


class GoneError(KubeError):
    """The version to watch from is too old (410). The caller must list again."""


class RefusedError(KubeError):
    """The API server refused the request (400, 401, 403, 405, 413, 415 or 422). Nothing was written.

    `reason` comes from the response. Code 0 means that there was no connection, so nothing was sent.
    """

    def __init__(self, message: str, *, code: int, reason: str) -> None:
        super().__init__(message)
        self.code = code
        self.reason = reason


class FencedError(KubeError):
    """This process may not write, for example because it has lost leadership. Nothing was sent."""


class ThrottledError(KubeError):
    """The request was throttled (429), and nothing was written. Retry after `retry_after` seconds."""

    def __init__(self, message: str, *, retry_after: float) -> None:
        super().__init__(message)
        self.retry_after = retry_after


class OutcomeUnknownError(KubeError):
    """A 5xx response, a timeout or a lost connection. The write may have been applied, or may be applied later.

    `version` is the resourceVersion sent with the write. It can be newer than the version that the caller passed.
    `status`, such as `500 InternalError`, is set if the API server answered, and more time would not have helped.
    """

    timeout: float = 0.0
    """The seconds that the API server had for the write. The Store sets it."""
    may_land_later: bool = True
    """False if the API server itself has answered that it has given the write up."""

    def __init__(self, message: str, *, version: int = 0, status: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.version = version


class EventType(Enum):
    """Type of a watch event, as Kubernetes spells it."""

    ADDED = "ADDED"
    MODIFIED = "MODIFIED"
    DELETED = "DELETED"
    BOOKMARK = "BOOKMARK"


class WatchEvent(Frozen):
    """One watch event. Either `resource` or `undecodable` is set, except in a bookmark, which has neither."""

    type: EventType
    kind: str
    version: int
    resource: Resource | None = None
    undecodable: Undecodable | None = None


class Listing(Frozen):
    """One page of a list of all objects of a kind, at one version."""

    kind: str
    version: int
    resources: Sequence[Resource]
    undecodable: Sequence[Undecodable] = ()
    first: bool = True
    """Whether this page starts the list. If so, any earlier pages must be discarded."""
    last: bool = True
    """Whether this page completes the list."""
    absent: Absence | None = None
    """Why the resource could not be listed. The list is then a single empty page without a version."""
    older: OlderApi | None = None
    """Set on the last page if the cluster is too old to serve the resource as it is declared."""


class ObjectRef(Frozen):
    """Names one object for a write. An empty namespace means cluster-scoped."""

    kind: str
    namespace: str
    name: str
    uid: str = ""

    @property
    def title(self) -> str:
        """The object's name for messages."""
        return f"{self.kind} {self.namespace}/{self.name}" if self.namespace else f"{self.kind} {self.name}"


class Store(Protocol):
    """Lists, watches, patches and binds Kubernetes objects. One contract test suite covers all implementations."""

    def list(self, kind: str) -> AsyncIterator[Listing]:
        """Yield all objects of `kind` in small pages, with the version to watch from."""
        ...

    def watch(self, kind: str, since: int) -> AsyncIterator[WatchEvent]:
        """Yield the changes after version `since`, in order, until closed.

        Raises GoneError when the history no longer reaches back to `since`.
        """
        ...

    def age(self, kind: str) -> float:
        """Return the seconds since the watch of `kind` was last known to be up to date; 0 for an in-memory store."""
        ...

    async def version_to_reach(self, kind: str, since: int, namespace: str = "") -> int:  # noqa: ARG002 - a default
        """Return the version that a watch at `since` must reach to show all changes so far. Raises a KubeError.

        With a `namespace`, the watch need only show the objects that exist in that namespace. This default
        implementation suits a watch that never lags.
        """
        return since

    async def read(self, ref: ObjectRef) -> Resource:
        """Return the current object. Raises a KubeError, which is NotFoundError if no object has that name.

        A write of unknown outcome can still land after this read.
        """
        ...

    async def patch_status(self, ref: ObjectRef, status: Mapping[str, Any], *, version: int) -> Resource:
        """Apply a JSON merge patch (RFC 7386) to the status subresource, if `version` is still current.

        If the API merges conditions, a condition in the patch replaces the stored condition of the same type, and other
        conditions are kept. Returns the stored object.

        Raises a KubeError. After OutcomeUnknownError the write may have been applied; after any other error it was not.
        """
        ...

    async def minor_version(self) -> int:
        """Return the API server's minor version, such as 38 for 1.38. Raises a KubeError."""
        ...

    async def bind(self, ref: ObjectRef, target: str, *, version: int) -> None:
        """Bind an object to `target` through its binding subresource, if `version` is still current.

        The API server neither checks that the target exists nor returns the new version. Raises a KubeError.
        ConflictError means that `version` is outdated, that the UID differs, or that the object is already bound, gated
        or terminating.
        """
        ...

    async def dry_run_bind(self, ref: ObjectRef, target: str) -> None:
        """Raise the KubeError that `bind` would raise. Nothing is written."""
        ...

    async def apply(self, write: ObjectWrite) -> Identity:
        """Patch, create or delete an object, and return its UID and new version. A deletion returns version 0.

        Raises a KubeError. ConflictError means that the version is outdated or that the name is taken.
        """
        ...


class Found(Frozen):
    """The JSON of the objects on the first page of a list. `is_complete` is False if the list has more objects."""

    objects: Sequence[Raw | bytes]
    is_complete: bool = True


class Lookup(Protocol):
    """Reads resources that are not watched, for explanations. Both methods raise a KubeError."""

    async def serves(self, api: Api) -> bool:
        """Whether the cluster may have objects of that resource and version."""
        ...

    async def find(self, api: Api, namespace: str, selectors: Mapping[str, str]) -> Found:
        """Return the first page of a list. `selectors` are the list's query parameters.

        The result may include objects that the selectors do not match.
        """
        ...


class Outgoing(Frozen):
    """The input of a status write: the object, its newest known version, and its conditions as raw JSON."""

    ref: ObjectRef
    version: int
    conditions: bytes
    generation: int | None = None
    """The object's `metadata.generation`, which Berth's conditions may report as their `observedGeneration`."""


class Writer(Protocol):
    """Sends all of the scheduler's writes to Kubernetes, with one write in flight per item.

    Each call is one conditional write and returns the new version. Other controllers' conditions are preserved. Raises
    OutcomeUnknownError if the write may have landed. Any other exception, including a bug, means that nothing was
    written.
    """

    async def write(self, item: Outgoing, what: Write) -> int:
        """Write an assignment, an eviction or a terminal status. This supersedes any queued status message.

        The binding subresource returns no version, so after a binding this returns the sent version plus one. No other
        write of this item can have produced that version. The same holds for a deletion.
        """
        ...

    async def invalidate(self, item: Outgoing, sent: int, what: StatusPatch) -> int:
        """Change one byte of the item at version `sent`, so that any other write based on that version conflicts.

        This resolves an earlier write of unknown outcome, which carried the version `sent` and could still land. `what`
        is the patch that makes the change.

        Raises ConflictError or NotFoundError if another write was applied first. Read the item to find out which write
        that was.
        """
        ...

    async def write_status_message(self, item: Outgoing, what: StatusPatch) -> int | None:
        """Write why an item is pending.

        A message must not undo an assignment or another call of `write`. So it is dropped, and None is returned, if
        such a call arrives while the message waits to be sent, or has changed the item since `item.version`.
        """
        ...

    def record_watched_version(self, uid: str, version: int) -> None:
        """Record that the watch has shown `version` of an item. Pass 2**63 for a deleted item.

        The writer remembers the version that an item's last write returned, so that the next write can carry it while
        the watch lags. Once the watch has caught up, the writer can forget the item.
        """
        ...

    def forget_versions(self) -> None:
        """Forget the versions of all completed writes. Call it when versions go back, as after a restore of etcd."""
        ...


class Recorder(Protocol):
    """Emits Kubernetes Events. It never blocks or raises, and drops Events when there are too many."""

    def record(
        self, regarding: ObjectRef, reason: str, note: str, *, related: ObjectRef | None = None, decision_id: str = ""
    ) -> None:
        """Emit an Event about an object. `related` is the object's candidate.

        `reason` is, for example, Scheduled, FailedScheduling or GroupBelowMinCount.
        """
        ...

    async def drain(self) -> None:
        """Wait briefly for the Events that have not been sent yet."""
        ...


class NoEvents(Recorder):
    """A Recorder that discards all Events."""

    @override
    def record(
        self, regarding: ObjectRef, reason: str, note: str, *, related: ObjectRef | None = None, decision_id: str = ""
    ) -> None:
        pass

    @override
    async def drain(self) -> None:
        """Return at once."""
