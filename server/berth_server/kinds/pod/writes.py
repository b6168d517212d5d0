"""Builds the writes for a Pod: the Binding and the PodScheduled condition.

The API server merges conditions by type, so a patch can omit the other conditions. As with kube-scheduler, a Pod is
never failed: it stays Pending, and the condition explains why.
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
    """See Kind. The Pod stays Pending."""
    return _unscheduled(UNSCHEDULABLE, f"{reason}: {message}")


def invalidate(sent: int) -> StatusPatch:
    """Return a patch that bumps the Pod's resourceVersion, so that a binding sent at version `sent` fails.

    Only a real change bumps the version. The message includes `sent`, so it differs from that of any earlier call.
    """
    return _unscheduled(SCHEDULER_ERROR, f"the outcome of a binding at version {sent} was unknown: scheduling again")


def _unscheduled(reason: str, message: str) -> StatusPatch:
    return StatusPatch({}, [OwnCondition(POD_SCHEDULED, "False", reason, message)])
