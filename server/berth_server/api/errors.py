"""The closed list of errors for callers. Only `rpc.errors` maps them to gRPC codes and details.

"Nothing fits" is a result, not an error.

Each error is either transient or final. After a transient error, such as NO_LEADER, the same call may succeed a moment
later, so a client repeats it. After a final error, such as UNKNOWN_ITEM, it does not. The SDKs' `try_later` says
which final errors, such as TOO_MANY_HELD, are worth a new hold later.
"""

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Final

from berth_server.objects.frozen import Frozen

POSTPONED: Final = "Postponed"
"""`metadata["why"]` of a RESERVATION_CONFLICT that only asks a driver to let an entry of higher priority go first."""
KEPT: Final = "kept"
"""The key in the metadata of a failed bind whose reservation stays, so that the caller can repeat the call."""
FROM_LEADER: Final = "from_leader"
"""The key that is "true" in the metadata of the leader's ACCESS_UNKNOWN. No other replica would serve better."""
PASSING: Final = "passing"
"""The key that is "true" in the metadata of every transient error that a client receives."""


class Reason(Enum):
    """The values of ErrorInfo.reason (AIP-193)."""

    INVALID_FIELD = "INVALID_FIELD"
    INLINE_NOT_ALLOWED = "INLINE_NOT_ALLOWED"
    UID_REQUIRED = "UID_REQUIRED"
    UNKNOWN_ITEM = "UNKNOWN_ITEM"
    UNKNOWN_CANDIDATE = "UNKNOWN_CANDIDATE"
    UNKNOWN_RESERVATION = "UNKNOWN_RESERVATION"
    RESERVATION_CONFLICT = "RESERVATION_CONFLICT"
    STALE_TARGET = "STALE_TARGET"
    STALE_ITEM = "STALE_ITEM"
    STALE_EPOCH = "STALE_EPOCH"
    NOT_LEADER = "NOT_LEADER"
    NOT_ELIGIBLE = "NOT_ELIGIBLE"
    MEMBER_OF_GROUP = "MEMBER_OF_GROUP"
    RESERVED_BY_OTHER = "RESERVED_BY_OTHER"
    BIND_IN_PROGRESS = "BIND_IN_PROGRESS"
    BIND_REFUSED = "BIND_REFUSED"
    ATTEMPT_OVER = "ATTEMPT_OVER"
    NO_LEADER = "NO_LEADER"
    NOT_SYNCED = "NOT_SYNCED"
    VIEW_TOO_OLD = "VIEW_TOO_OLD"
    VIEW_BEHIND = "VIEW_BEHIND"
    SHUTTING_DOWN = "SHUTTING_DOWN"
    OVER_LIMIT = "OVER_LIMIT"
    TOO_MANY_HELD = "TOO_MANY_HELD"
    UNAUTHENTICATED = "UNAUTHENTICATED"
    PERMISSION_DENIED = "PERMISSION_DENIED"
    ACCESS_UNKNOWN = "ACCESS_UNKNOWN"
    INTERNAL = "INTERNAL"


ALWAYS_PASSING: Final = frozenset(
    {
        Reason.NO_LEADER,
        Reason.NOT_SYNCED,
        Reason.VIEW_TOO_OLD,
        Reason.VIEW_BEHIND,
        Reason.SHUTTING_DOWN,
        Reason.OVER_LIMIT,
        Reason.ACCESS_UNKNOWN,
    }
)
"""The reasons whose errors are transient. TOO_MANY_HELD is final, because the caller has to bind or release first."""
_SIGNS_OF_PASSING: Final = (PASSING, KEPT, "leader_address")
"""An error whose metadata has one of these keys is transient, whatever its reason."""


def is_passing(reason: Reason, metadata: Mapping[str, str]) -> bool:
    """Whether the same call may succeed later.

    An error whose reason is not in ALWAYS_PASSING is transient in three cases: it was marked so, it is a failed bind
    whose reservation stays, or it names the leader at which to repeat the call.
    """
    return reason in ALWAYS_PASSING or any(key in metadata for key in _SIGNS_OF_PASSING)


class FieldViolation(Frozen):
    """An invalid request field: its path in the proto message, and a sentence that says how to fix it."""

    field: str
    description: str


class PlacementError(Exception):
    """An error for the caller, with a reason and a message that says what to do.

    `metadata` repeats every dynamic value in the message. `violations` is set only for INVALID_FIELD. `passing`
    marks one error of a reason that is otherwise final, as when a Pod's claim does not exist yet.
    """

    is_wait = False
    """True if the error only tells a driver that its entry goes on waiting. It does not fail a span of a trace."""

    def __init__(
        self,
        reason: Reason,
        message: str,
        *,
        metadata: Mapping[str, str] | None = None,
        violations: Sequence[FieldViolation] = (),
        retry_after: float | None = None,
        passing: bool = False,
    ) -> None:
        super().__init__(message)
        self.reason = reason
        self.message = message
        self.metadata = dict(metadata or {})
        self.violations = tuple(violations)
        self.retry_after = retry_after
        if passing:
            self.mark_passing()

    @property
    def passing(self) -> bool:
        """Whether the same call may succeed later."""
        return is_passing(self.reason, self.metadata)

    def mark_passing(self) -> None:
        """Tell clients to repeat the call, whatever the reason."""
        self.metadata[PASSING] = "true"


def invalid_field(field: str, description: str) -> PlacementError:
    """Return an INVALID_FIELD error for one field of a request."""
    violations = [FieldViolation(field, description)]
    return PlacementError(Reason.INVALID_FIELD, f"{field}: {description}.", violations=violations)


def not_watched(field: str, kind: str, description: str) -> PlacementError:
    """Return the INVALID_FIELD error for a request about a kind of object that this server does not watch."""
    error = invalid_field(field, description)
    error.metadata["not_watched"] = kind
    return error


def plugin_failed(plugin: str, message: str) -> PlacementError:
    """Return the error for a custom plugin that raised an exception or returned an invalid answer."""
    return PlacementError(Reason.INTERNAL, message, metadata={"plugin": plugin})
