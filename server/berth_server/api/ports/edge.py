"""What the service needs of Kubernetes: `Store`, `Writer`, `Recorder` and their errors. Nothing here has behaviour."""

from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any, Protocol

from berth_server.objects.decode import Undecodable
from berth_server.objects.followed import Absence
from berth_server.objects.resources import Resource
from berth_server.objects.writes import StatusPatch, Write


class KubeError(Exception):
    """A failure outside: the API server or the way to it. The subclass decides what happens next."""


class NotFoundError(KubeError):
    """The object is not there, or has another UID (404)."""


class ConflictError(KubeError):
    """The version that the write carried is not the newest (409). Nothing was written."""

    version: int = 0
    """What the write carried; set by the Writer."""


class GoneError(KubeError):
    """The version to watch from is older than the history kept (410): list again."""


class RefusedError(KubeError):
    """A definite refusal (400 401 403 405 413 415 422): nothing was written. `reason` is the API's.

    Code 0: there was no connection, so nothing was sent.
    """

    def __init__(self, message: str, *, code: int, reason: str) -> None:
        super().__init__(message)
        self.code = code
        self.reason = reason


class FencedError(KubeError):
    """This process may not write, or not any more: nothing was sent."""


class ThrottledError(KubeError):
    """429: nothing was written; not before `retry_after` seconds."""

    def __init__(self, message: str, *, retry_after: float) -> None:
        super().__init__(message)
        self.retry_after = retry_after


class OutcomeUnknownError(KubeError):
    """A 5xx, a time-out, a lost connection: the write may have landed, now or later.

    `version`: what the write carried, where that may be newer than what its sender gave.
    """

    def __init__(self, message: str, *, version: int = 0) -> None:
        super().__init__(message)
        self.version = version


class EventType(Enum):
    """Type of a watch event, as Kubernetes spells it."""

    ADDED = "ADDED"
    MODIFIED = "MODIFIED"
    DELETED = "DELETED"
    BOOKMARK = "BOOKMARK"


@dataclass(frozen=True, slots=True)
class WatchEvent:
    """One change, of a `resource` or of what is `undecodable`; a bookmark has neither."""

    type: EventType
    kind: str
    version: int
    resource: Resource | None = None
    undecodable: Undecodable | None = None


@dataclass(frozen=True, slots=True)
class Listing:
    """All objects of one kind at one version, those apart that can't be decoded; or a page of that.

    A page that is the `first` begins anew: what pages came before it are no part of the listing. With the `last` it is
    whole. `absent`: why the resource could not be listed; the listing is then a single empty page without a version.
    """

    kind: str
    version: int
    resources: Sequence[Resource]
    undecodable: Sequence[Undecodable] = ()
    first: bool = True
    last: bool = True
    absent: Absence | None = None


@dataclass(frozen=True, slots=True)
class ObjectRef:
    """Names one object for a write. An empty namespace means cluster-scoped."""

    kind: str
    namespace: str
    name: str
    uid: str = ""


class Store(Protocol):
    """Kubernetes objects: list, watch, conditional patch of the status, binding. One contract suite judges them all."""

    def list(self, kind: str) -> AsyncIterator[Listing]:
        """Yield all objects of `kind`, with the version to watch from, in pages that are short work each."""
        ...

    def watch(self, kind: str, since: int) -> AsyncIterator[WatchEvent]:
        """Yield the changes after version `since`, in order, until closed.

        Raises GoneError when the history no longer reaches back to `since`.
        """
        ...

    def age(self, kind: str) -> float:
        """Return how many seconds ago a watch of `kind` was last known to be complete; 0 within one process."""
        ...

    async def read(self, ref: ObjectRef) -> Resource:
        """Return one object as the store has it now. Raises a KubeError: NotFoundError if there is none of its name.

        It does not tell what a write of unknown outcome will still do.
        """
        ...

    async def patch_status(self, ref: ObjectRef, status: Mapping[str, Any], *, version: int) -> Resource:
        """Merge `status` (JSON merge patch, RFC 7386) into the status subresource if `version` is still the newest.

        Where the API merges conditions, those that are named replace those of their type, and the others stay.
        Returns the object as stored. Raises a KubeError; only OutcomeUnknownError leaves open what happened.
        """
        ...

    async def minor(self) -> int:
        """Return the minor version of Kubernetes that is spoken, as 38 of 1.38. Raises a KubeError."""
        ...

    async def bind(self, ref: ObjectRef, target: str, *, version: int) -> None:
        """Put an object on `target` through its binding subresource, if `version` is still the newest.

        Nobody checks that the target is there, and the version that this makes is not told. Raises a KubeError:
        ConflictError also for another UID, and for what is bound, gated or terminating.
        """
        ...


@dataclass(frozen=True, slots=True)
class Outgoing:
    """What a status write starts from: the object, the newest version known of it, its conditions as raw JSON."""

    ref: ObjectRef
    version: int
    conditions: bytes


class Writer(Protocol):
    """The only way by which Berth writes to Kubernetes. One write slot an item.

    Each call is one conditional write, and returns the version that it made. Foreign conditions are written back as
    they are. Raises OutcomeUnknownError for whatever leaves open what happened; any other exception, a bug among them,
    means that nothing was written.
    """

    async def write(self, item: Outgoing, what: Write) -> int:
        """Write an assignment or an end. Supersedes a message that waits.

        A binding does not tell its version: then it is the one above that which the write carried, which no other write
        of this item can have made.
        """
        ...

    async def invalidate(self, item: Outgoing, sent: int, what: StatusPatch) -> int:
        """Change a byte of the item at version `sent`: once that succeeds, no other write at `sent` can ever land.

        Raises ConflictError or NotFoundError if something landed already: then a read tells what.
        """
        ...

    async def note(self, item: Outgoing, what: StatusPatch) -> int | None:
        """Write the message of an item that waits; None: another write took its place."""
        ...

    def rewound(self) -> None:
        """The store was restored to an older version: forget the versions of writes that are done."""
        ...

    def seen(self, uid: str, version: int) -> None:
        """The view has the item at `version`; a deleted one at infinity: no later write needs what was kept of it."""
        ...


class Recorder(Protocol):
    """Kubernetes Events for people who look at one object. Never waits, never fails; what is too much is dropped."""

    def record(
        self, regarding: ObjectRef, reason: str, note: str, *, related: ObjectRef | None = None, decision_id: str = ""
    ) -> None:
        """Tell that `reason` happened to an object, `related` being its candidate.

        It is Scheduled, FailedScheduling or GroupBelowMinCount.
        """
        ...


class NoEvents:
    """The Recorder that tells nobody."""

    def record(
        self, regarding: ObjectRef, reason: str, note: str, *, related: ObjectRef | None = None, decision_id: str = ""
    ) -> None:
        """See Recorder."""
