"""The closed list of errors for callers. Only `rpc.errors` maps them to gRPC codes and details.

"Nothing fits" is a result, not an error.
"""

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Final

from berth_server.objects.frozen import Frozen

POSTPONED: Final = "Postponed"
"""The `why` of a RESERVATION_CONFLICT that only asks a driver to let a key of higher priority go first."""
KEPT: Final = "kept"
"""The key in the metadata of a failed bind whose reservation stays, so that the caller can repeat the call."""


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


class FieldViolation(Frozen):
    """An invalid request field: its path in the proto message, and a sentence that says how to fix it."""

    field: str
    description: str


class PlacementError(Exception):
    """An error for the caller, with a reason and a message that says what to do.

    `metadata` repeats every dynamic value in the message. `violations` is set only for INVALID_FIELD.
    """

    def __init__(
        self,
        reason: Reason,
        message: str,
        *,
        metadata: Mapping[str, str] | None = None,
        violations: Sequence[FieldViolation] = (),
        retry_after: float | None = None,
    ) -> None:
        super().__init__(message)
        self.reason = reason
        self.message = message
        self.metadata = dict(metadata or {})
        self.violations = tuple(violations)
        self.retry_after = retry_after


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
