"""What is written on a Run: assignment, message, end, fence. Patches of its status, as plain values.

`status.conditions` of others stay as they are: a patch names ours alone, and the writer puts them in.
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
    """See Kind. A Run that was cancelled ends as Cancelled, every other as Failed."""
    message = _cut(message)
    phase = reason if reason == "Cancelled" else "Failed"
    over = [OwnCondition(kind, "False", reason, message) for kind in ("Running", "Completed")]
    return StatusPatch({"phase": phase, "message": message, "completionTime": NOW}, over)


def unassigned(reason: str, message: str) -> StatusPatch:
    """See Kind. The attempt stays what it was: nothing of it was executed."""
    message = _cut(message)
    status = {"phase": "Pending", "assignedPod": None, "assignedPodUID": None, "message": message}
    return StatusPatch(status, [OwnCondition("Scheduled", "False", reason, message)])


def invalidate(sent: int) -> StatusPatch:
    """See Kind.

    It names the version, so it differs from what is stored, also if that is the text of an earlier fence: a patch that
    changes nothing succeeds and keeps no other write out.
    """
    return StatusPatch({"message": f"the outcome of an assignment at version {sent} was unknown: it is decided again"})


def _cut(message: str) -> str:
    data = message.encode()
    return message if len(data) <= _MAX_MESSAGE_BYTES else data[:_MAX_MESSAGE_BYTES].decode(errors="ignore")
