"""Builds the status patches for a Run: assign, report waiting, end, unassign and invalidate.

A patch lists only Berth's own conditions. The writer merges them into `status.conditions` and preserves the others.
"""

from typing import Final

from berth_server.objects.candidate import Candidate
from berth_server.objects.conditions import OwnCondition
from berth_server.objects.writes import NOW, StatusPatch

_MAX_MESSAGE_BYTES: Final = 1024


def assignment(candidate: Candidate) -> StatusPatch:
    """See Kind."""
    status = {"phase": "Scheduled", "assignedPod": candidate.name, "assignedPodUID": candidate.uid, "message": ""}
    return StatusPatch(status, [OwnCondition("Scheduled", "True", "Assigned", f"assigned to {candidate.name}")])


def waiting(message: str) -> StatusPatch:
    """See Kind."""
    return StatusPatch({"phase": "Pending", "message": _cut(message)})


def end(reason: str, message: str) -> StatusPatch:
    """See Kind. A cancelled Run ends as Cancelled, and any other Run as Failed."""
    message = _cut(message)
    phase = reason if reason == "Cancelled" else "Failed"
    over = [OwnCondition(kind, "False", reason, message) for kind in ("Running", "Completed")]
    return StatusPatch({"phase": phase, "message": message, "completionTime": NOW}, over)


def unassigned(reason: str, message: str) -> StatusPatch:
    """See Kind. The attempt number does not change, because the Run never started."""
    message = _cut(message)
    status = {"phase": "Pending", "assignedPod": None, "assignedPodUID": None, "message": message}
    return StatusPatch(status, [OwnCondition("Scheduled", "False", reason, message)])


def invalidate(sent: int) -> StatusPatch:
    """See Kind.

    The message includes the version, so it differs from any earlier invalidation message. This matters because a patch
    that changes nothing does not bump the version, and so would not block the in-flight assignment.
    """
    return StatusPatch({"message": f"the outcome of an assignment at version {sent} was unknown: scheduling again"})


def _cut(message: str) -> str:
    data = message.encode()
    return message if len(data) <= _MAX_MESSAGE_BYTES else data[:_MAX_MESSAGE_BYTES].decode(errors="ignore")
