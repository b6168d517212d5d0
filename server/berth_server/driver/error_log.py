"""Logs the errors that the driver gets from the calls of an attempt.

The errors are worded for an outside caller, and several are a normal part of scheduling. So the driver leaves some out,
and rewords others. A lost server fails all open attempts alike, which is logged once.
"""

from typing import Final

from berth_server.api.errors import POSTPONED, PlacementError, Reason
from berth_server.api.results import PoppedItem, ReservationState
from berth_server.observability.logging import Log

_LOG_MESSAGES: Final = {
    Reason.STALE_ITEM: "the item changed before it was bound",
    Reason.STALE_TARGET: "the candidate changed before the bind",
    Reason.UNKNOWN_CANDIDATE: "the candidate was removed before the bind",
    Reason.RESERVATION_CONFLICT: "the cluster changed before the bind",
    Reason.UNKNOWN_RESERVATION: "the reservation ended before the bind",
    Reason.BIND_IN_PROGRESS: "the bind is not confirmed yet",
    Reason.ATTEMPT_OVER: "the attempt outlasted its lease",
    Reason.NO_LEADER: "there is no leader",
    Reason.NOT_LEADER: "the replica is not the leader",
    Reason.NOT_SYNCED: "the server has not read the whole cluster yet",
    Reason.SHUTTING_DOWN: "the server is shutting down",
}
"""What to log in place of the messages that tell a caller to try again, because the queue retries by itself."""
_HANDOVER_REASONS: Final = frozenset({Reason.NO_LEADER, Reason.NOT_LEADER, Reason.SHUTTING_DOWN})
"""The errors that are normal while the leader changes."""
_STATE_REASONS: Final = _HANDOVER_REASONS | {Reason.NOT_SYNCED, Reason.ATTEMPT_OVER}
"""The errors that are about the server or this driver, and not about the item."""
_EXPECTED_REASONS: Final = frozenset({Reason.MEMBER_OF_GROUP, Reason.RESERVED_BY_OTHER, Reason.UNKNOWN_ITEM})
"""The item is a group member, is reserved by another owner, or was deleted."""


class ErrorLog:
    """Logs the errors of one driver's attempts."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self._logged_states: set[Reason] = set()

    def record_done(self) -> None:
        """Record that an attempt has ended in order, so that the next loss of the server is logged again."""
        self._logged_states.clear()

    def record_error(self, popped: PoppedItem, error: PlacementError) -> None:
        """Log the error of an attempt, unless it is expected, or repeats a state."""
        if _is_bind_continuing(error) or _is_expected(error) or error.reason in self._logged_states:
            return
        if error.reason in _STATE_REASONS:
            self._logged_states.add(error.reason)

        message = _LOG_MESSAGES.get(error.reason, error.message)
        write = self._log.info if error.reason in _HANDOVER_REASONS else self._log.warning
        write(message, **log_fields(popped), reason=error.reason.value)


def log_fields(popped: PoppedItem) -> dict[str, str]:
    """Return the fields that identify the item or group in a log line."""
    item = popped.item
    return {"item": f"{item.kind} {item.namespace}/{item.name}", "run_uid": item.uid, "namespace": item.namespace}


def _is_bind_continuing(error: PlacementError) -> bool:
    """Whether the item only waits for its claims, while the bind continues on the server."""
    return error.metadata.get("state") == ReservationState.PRE_BINDING.value


def _is_expected(error: PlacementError) -> bool:
    """Whether the error is a normal end of an attempt. The server has already recorded it on the attempt."""
    waits_for_higher_priority = error.metadata.get("why") == POSTPONED
    return error.reason in _EXPECTED_REASONS or waits_for_higher_priority
