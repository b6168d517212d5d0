"""What is written on a Pod: a binding, and its condition PodScheduled. Plain values.

Conditions are merged by their type, so those of others need not be known. A Pod is never ended: whatever is wrong with
it, it stays Pending and says why, as under kube-scheduler.
"""

from typing import Final

from berth_server.objects.candidate import Candidate
from berth_server.objects.conditions import OwnCondition
from berth_server.objects.writes import Binding, StatusPatch

POD_SCHEDULED: Final = "PodScheduled"
UNSCHEDULABLE: Final = "Unschedulable"
SCHEDULER_ERROR: Final = "SchedulerError"


def assignment(candidate: Candidate) -> Binding:
    """See Kind."""
    return Binding(candidate.ref)


def waiting(message: str) -> StatusPatch:
    """See Kind."""
    return _unscheduled(UNSCHEDULABLE, message)


def end(reason: str, message: str) -> StatusPatch:
    """See Kind: it stays Pending."""
    return _unscheduled(UNSCHEDULABLE, f"{reason}: {message}")


def invalidate(sent: int) -> StatusPatch:
    """See Kind.

    It names the version, so it differs from what is stored, also if that is the text of an earlier fence.
    """
    return _unscheduled(SCHEDULER_ERROR, f"the outcome of a binding at version {sent} was unknown: it is decided again")


def _unscheduled(reason: str, message: str) -> StatusPatch:
    return StatusPatch({}, [OwnCondition(POD_SCHEDULED, "False", reason, message)])
